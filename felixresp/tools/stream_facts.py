"""What a server tells of a stream and its groups, in the least commands."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from felixresp.tools.client import Refused
from felixresp.tools.endpoint import Endpoint, ask_each, pairs

_MARK = b"["  # No mark of another type begins so.


@dataclass(slots=True)
class GroupFacts:
    head: bytes  # The newest entry that was handed out as new.
    entries_read: int | None
    pending: int
    letters: int = 0


@dataclass(slots=True)
class StreamFacts:
    length: int
    first: bytes  # The oldest entry's ID, or nothing.
    last: bytes
    added: int
    deleted: bytes
    expire_ms: int  # It is -1 where it does not expire.
    groups: Mapping[bytes, GroupFacts] = field(default_factory=dict)

    def mark(self) -> bytes:
        """Other bytes when the stream is another. What is pending may change hands
        without it."""
        groups = {
            name.decode("latin-1"): (group.head.decode(), group.pending + group.letters)
            for name, group in self.groups.items()
        }
        counters = self.length, self.last.decode(), self.added, self.expire_ms
        return json.dumps((counters, groups)).encode()

    def is_as(self, mark: bytes) -> bool:
        """Whether what had this mark is as it was, but for groups that came since."""
        if not of_stream(mark):
            return False  # It was a value of another type.
        counters, groups = json.loads(mark)
        now_counters, now_groups = json.loads(self.mark())
        return bool(
            counters == now_counters
            and groups.items()
            <= {name: now_groups.get(name) for name in groups}.items()
        )

    @property
    def is_idle(self) -> bool:
        """Nobody holds anything."""
        return not any(group.pending for group in self.groups.values())


def of_stream(mark: bytes) -> bool:
    return mark.startswith(_MARK)


def groups_in(mark: bytes) -> Sequence[bytes]:
    """Their names."""
    if not of_stream(mark):
        return []
    return [name.encode("latin-1") for name in json.loads(mark)[1]]


def read_facts(
    keys: Sequence[bytes], *endpoints: Endpoint
) -> Sequence[Mapping[bytes, StreamFacts]]:
    """Of those keys that are streams, for each server. Groups come first: the last ID,
    which is read after them, is not below what they have handed out."""
    commands = ("XINFO", "GROUPS"), ("XINFO", "STREAM"), ("PEXPIRETIME",)
    requests = [(*words, key) for key in keys for words in commands]
    found = [_facts(keys, replies) for replies in ask_each(endpoints, requests)]
    for endpoint, streams in zip(endpoints, found, strict=True):
        if endpoint.is_felixresp:
            _add_letters(endpoint, streams)
    return found


def _facts(keys: Sequence[bytes], replies: Sequence[Any]) -> dict[bytes, StreamFacts]:
    found = {}
    for place, key in enumerate(keys):
        groups, stream, expire_ms = replies[place * 3 : place * 3 + 3]
        if not isinstance(groups, Refused) and not isinstance(stream, Refused):
            found[key] = _stream(pairs(stream), expire_ms, groups)
    return found


def _stream(
    facts: Mapping[bytes, Any], expire_ms: int, groups: Sequence[Any]
) -> StreamFacts:
    first = facts[b"first-entry"]
    return StreamFacts(
        length=facts[b"length"],
        first=first[0] if first else b"",
        last=facts[b"last-generated-id"],
        added=facts[b"entries-added"],
        deleted=facts[b"max-deleted-entry-id"],
        expire_ms=expire_ms,
        groups={
            group[b"name"]: GroupFacts(
                group[b"last-delivered-id"], group[b"entries-read"], group[b"pending"]
            )
            for group in map(pairs, groups)
        },
    )


def _add_letters(endpoint: Endpoint, found: Mapping[bytes, StreamFacts]) -> None:
    names = [(key, name) for key, stream in found.items() for name in stream.groups]
    counts = endpoint.ask_all([("XDLQ", "LEN", key, name) for key, name in names])
    for (key, name), count in zip(names, counts, strict=True):
        if not isinstance(count, Refused):
            found[key].groups[name].letters = count
