"""What a server tells of a stream and its groups, in the least commands."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any

from felixresp.client.connection import checked
from felixresp.client.endpoint import Endpoint, ask_each, is_gone, pairs

_MARK = b"["  # No mark of another type begins so.


@dataclass(slots=True)
class GroupFacts:
    head: bytes  # The newest entry that was handed out as new.
    entries_read: int | None
    pending: int
    consumers: int
    letters: int = 0
    # Only felixresp has these.
    settings: Mapping[bytes, bytes] = field(default_factory=dict)
    is_paused: bool = False


@dataclass(slots=True)
class StreamFacts:
    length: int
    first: bytes  # The oldest entry's ID, or nothing.
    first_digest: bytes
    last: bytes
    added: int
    deleted: bytes
    expire_ms: int  # It is -1 where it does not expire.
    # IDMP-DURATION and IDMP-MAXSIZE; None where the server has no idempotent IDs.
    idmp: tuple[int, int] | None
    iids: int  # The number of idempotent IDs that it remembers.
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

    def source_mark(self) -> bytes:
        """Also covers what the target's owner may change there, such as settings."""
        return self.mark() + digest(repr(self).encode())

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


def digest(*words: bytes) -> bytes:
    made = blake2b(digest_size=16)
    for word in words:
        made.update(b"%d " % len(word))
        made.update(word)
    return made.hexdigest().encode()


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
    which is read after them, is not below what they have handed out. Raises Refused."""
    commands = ("XINFO", "GROUPS"), ("XINFO", "STREAM"), ("PEXPIRETIME",)
    requests = [(*words, key) for key in keys for words in commands]
    found = [_facts(keys, replies) for replies in ask_each(endpoints, requests)]
    for endpoint, streams in zip(endpoints, found, strict=True):
        if endpoint.is_felixresp:
            _describe_groups(endpoint, streams)
    return found


def _facts(keys: Sequence[bytes], replies: list[Any]) -> dict[bytes, StreamFacts]:
    found = {}
    for place, key in enumerate(keys):
        three = replies[place * 3 : place * 3 + 3]
        if not any(map(is_gone, three)):
            groups, stream, expire_ms = checked(three)
            found[key] = _stream(pairs(stream), expire_ms, groups)
    return found


def idmp_settings(facts: Mapping[bytes, Any]) -> tuple[int, int] | None:
    """From the reply to XINFO STREAM."""
    if b"idmp-duration" not in facts:
        return None
    return facts[b"idmp-duration"], facts[b"idmp-maxsize"]


def _stream(
    facts: Mapping[bytes, Any], expire_ms: int, groups: Sequence[Any]
) -> StreamFacts:
    first = facts[b"first-entry"]
    return StreamFacts(
        length=facts[b"length"],
        first=first[0] if first else b"",
        first_digest=digest(*first[1]) if first else b"",
        last=facts[b"last-generated-id"],
        added=facts[b"entries-added"],
        deleted=facts[b"max-deleted-entry-id"],
        expire_ms=expire_ms,
        idmp=idmp_settings(facts),
        iids=facts.get(b"iids-tracked", 0),
        groups={
            group[b"name"]: GroupFacts(
                group[b"last-delivered-id"],
                group[b"entries-read"],
                group[b"pending"],
                group[b"consumers"],
            )
            for group in map(pairs, groups)
        },
    )


def _describe_groups(endpoint: Endpoint, found: Mapping[bytes, StreamFacts]) -> None:
    names = [(key, name) for key, stream in found.items() for name in stream.groups]
    replies = endpoint.ask_all([("XGROUP", "DESCRIBE", *place) for place in names])
    for (key, name), reply in zip(names, replies, strict=True):
        if is_gone(reply):
            continue
        told, facts = pairs(checked([reply])[0]), found[key].groups[name]
        facts.letters, facts.is_paused = told[b"dead-letters"], bool(told[b"paused"])
        facts.settings = pairs(told[b"settings"])
