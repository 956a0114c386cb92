"""Read the metadata of streams and their groups, in as few commands as possible."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any

from felixresp.client.connection import checked
from felixresp.client.endpoint import Endpoint, ask_each, is_gone, pairs

_STREAM_PREFIX = b"["  # A stream's fingerprint is JSON; that of other types is hex.


@dataclass(slots=True)
class GroupFacts:
    head: bytes  # last-delivered-id.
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
    first: bytes  # The oldest entry's ID, or empty.
    first_digest: bytes
    last: bytes
    added: int
    deleted: bytes
    expire_ms: int  # -1 if the key has no expiry.
    # IDMP-DURATION and IDMP-MAXSIZE; None where the server has no idempotent IDs.
    idmp: tuple[int, int] | None
    iids: int  # The number of idempotent IDs that the stream tracks.
    groups: Mapping[bytes, GroupFacts] = field(default_factory=dict)

    def fingerprint(self) -> bytes:
        """Return bytes that change when the stream does. A pending entry that moves to
        another consumer does not change them."""
        groups = {
            name.decode("latin-1"): (group.head.decode(), group.pending + group.letters)
            for name, group in self.groups.items()
        }
        counters = self.length, self.last.decode(), self.added, self.expire_ms
        return json.dumps((counters, groups)).encode()

    def source_fingerprint(self) -> bytes:
        """Return a fingerprint that also covers what users may freely change in the
        target, such as settings. It hashes the repr, so a rename here makes the next
        run copy each stream again."""
        return self.fingerprint() + digest(repr(self).encode())

    def matches(self, fingerprint: bytes) -> bool:
        """Whether the stream still has this fingerprint, ignoring newer groups."""
        if not is_stream_fingerprint(fingerprint):
            return False  # The key held another type.
        counters, groups = json.loads(fingerprint)
        now_counters, now_groups = json.loads(self.fingerprint())
        return bool(
            counters == now_counters
            and groups.items()
            <= {name: now_groups.get(name) for name in groups}.items()
        )

    @property
    def is_idle(self) -> bool:
        """Whether no group has pending entries."""
        return not any(group.pending for group in self.groups.values())


def digest(*parts: bytes) -> bytes:
    hasher = blake2b(digest_size=16)
    for part in parts:
        hasher.update(b"%d " % len(part))
        hasher.update(part)
    return hasher.hexdigest().encode()


def is_stream_fingerprint(fingerprint: bytes) -> bool:
    return fingerprint.startswith(_STREAM_PREFIX)


def groups_in(fingerprint: bytes) -> Sequence[bytes]:
    """Return the names of the groups that a fingerprint records."""
    if not is_stream_fingerprint(fingerprint):
        return []
    return [name.encode("latin-1") for name in json.loads(fingerprint)[1]]


def read_facts(
    keys: Sequence[bytes], *endpoints: Endpoint
) -> Sequence[Mapping[bytes, StreamFacts]]:
    """Return, for each server, the metadata of those keys that are streams. Groups are
    read first, so the last ID is never below a group's position. Raises ReplyError."""
    commands = ("XINFO", "GROUPS"), ("XINFO", "STREAM"), ("PEXPIRETIME",)
    requests = [(*args, key) for key in keys for args in commands]
    found = [_facts(keys, replies) for replies in ask_each(endpoints, requests)]
    for endpoint, streams in zip(endpoints, found, strict=True):
        if endpoint.is_felixresp:
            _describe_groups(endpoint, streams)
    return found


def _facts(keys: Sequence[bytes], replies: list[Any]) -> dict[bytes, StreamFacts]:
    found = {}
    for index, key in enumerate(keys):
        key_replies = replies[index * 3 : index * 3 + 3]
        if not any(map(is_gone, key_replies)):
            groups, stream, expire_ms = checked(key_replies)
            found[key] = _stream(pairs(stream), expire_ms, groups)
    return found


def idmp_settings(facts: Mapping[bytes, Any]) -> tuple[int, int] | None:
    """Extract IDMP-DURATION and IDMP-MAXSIZE from the reply of XINFO STREAM."""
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
    replies = endpoint.ask_all([("XGROUP", "DESCRIBE", *pair) for pair in names])
    for (key, name), reply in zip(names, replies, strict=True):
        if is_gone(reply):
            continue
        description, facts = pairs(checked([reply])[0]), found[key].groups[name]
        facts.letters, facts.is_paused = (
            description[b"dead-letters"],
            bool(description[b"paused"]),
        )
        facts.settings = pairs(description[b"settings"])
