"""Fields that many encoded changes share: target, IDs, byte strings, times.

A change is its kind (one byte), fixed fields, then variable-length fields. Streams,
strings, groups and consumers are written as numbers. Integers are little-endian, IDs
are 16 bytes big-endian, and byte strings come last, in the order of their lengths. Any
change to the format needs a new ``FRAME_VERSION`` (in frames.py).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from struct import Struct
from typing import Any, Final

from felixresp.build_info import COMPILED
from felixresp.engine.changes import (
    Change,
    Deleted,
    Discarded,
    Dropped,
    Forced,
    GroupDestroyed,
    Redriven,
    Repeated,
    Thinned,
)
from felixresp.engine.errors import UnknownTag
from felixresp.engine.groups.consumers.handouts import Consumer, Member
from felixresp.engine.groups.group import Group
from felixresp.engine.ids import EntryID
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.payload.packing import ID_BYTES, pack_id, unpack_id
from felixresp.engine.streams.stream import Stream
from felixresp.engine.strings.string_value import String
from felixresp.engine.value import Value

if COMPILED:
    from felixresp import native


# Final lets mypyc access these names without a dict lookup.
TARGET: Final = Struct("<BQ")  # Fields: kind and the target's number.
IDS: Final = Struct("<BQI")  # Fields: kind, target's number, number of IDs.

_COUNT_MAX: Final = 2**64 - 1
_TIME_MIN: Final = -(2**63)
_TIME_MAX: Final = 2**63 - 1


class Targets:
    """The live objects of one keyspace, by number."""

    def __init__(self, keyspace: Keyspace) -> None:
        self.keyspace = keyspace
        self.values: dict[int, Value] = {}
        self.groups: dict[int, Group] = {}
        self.consumers: dict[tuple[int, int], Consumer] = {}
        for database in keyspace.databases:
            for value in database.values():
                self.learn(value)

    def learn(self, value: Value) -> None:
        self.values[value.number] = value
        if isinstance(value, Stream):
            for group in value.groups.values():
                self.groups[group.number] = group
                for consumer in group.consumers.values():
                    self.consumers[group.number, consumer.number] = consumer

    def forget_group(self, number: int) -> Group:
        group = self.groups.pop(number)
        for consumer in group.consumers.values():
            self.consumers.pop((number, consumer.number), None)
        return group

    def string(self, number: int) -> String:
        value = self.values[number]
        if not isinstance(value, String):
            raise TypeError(number)
        return value

    def stream(self, number: int) -> Stream:
        value = self.values[number]
        if not isinstance(value, Stream):
            raise TypeError(number)
        return value

    def member(self, group: int, consumer: int, user: bytes) -> Member:
        return self.consumers[group, consumer].member(user)


# Write encodes a change. Read decodes one at an offset and also returns its end.
Write = Callable[[Any], bytes]
Read = Callable[[Targets, bytes, int], tuple[Change, int]]
Formats = Mapping[type[Change], tuple[Write, Read]]


def write_target(c: Dropped | GroupDestroyed | Repeated) -> bytes:
    """Encode a change that has only a target."""
    return TARGET.pack(c.KIND, c.target.number)


def write_ids(c: Deleted | Thinned | Forced | Redriven | Discarded) -> bytes:
    """Encode a change that has only a target and entry IDs."""
    return pack_listed(c.KIND, c.target.number, c.ids)


def read_ids(data: bytes, at: int) -> tuple[int, list[EntryID], int]:
    """Return the target's number, the IDs, and the end offset."""
    _, number, count = IDS.unpack_from(data, at)
    ids, end = unpack_ids(data, at + IDS.size, count)
    return number, ids, end


def _pack_ids(ids: Sequence[EntryID]) -> bytes:
    return b"".join(map(pack_id, ids))


def _pack_listed(kind: int, target: int, ids: Sequence[EntryID]) -> bytes:
    return IDS.pack(kind, target, len(ids)) + _pack_ids(ids)


pack_ids: Final[Callable[[Sequence[EntryID]], bytes]] = (
    native.pack_ids if COMPILED else _pack_ids
)
pack_listed: Final[Callable[[int, int, Sequence[EntryID]], bytes]] = (
    native.pack_listed if COMPILED else _pack_listed
)


def unpack_ids(data: bytes, at: int, count: int) -> tuple[list[EntryID], int]:
    end = at + count * ID_BYTES
    return [unpack_id(data[i : i + ID_BYTES]) for i in range(at, end, ID_BYTES)], end


def read_texts(
    data: bytes, at: int, lengths: Iterable[int]
) -> tuple[Sequence[bytes], int]:
    """Return byte strings of these lengths from ``at`` on, and the end offset."""
    texts = []
    for length in lengths:
        texts.append(data[at : at + length])
        at += length
    return texts, at


def clamp_count(count: int) -> int:
    """Clamp a count to 64 bits; a client may set it to any integer."""
    return min(max(count, 0), _COUNT_MAX)


def clamp_time(unix_ms: int) -> int:
    """Clamp a time to 64 bits; a client may set any idle time or delay."""
    # Fast path: under mypyc the limits are big integers, which are slow to compare.
    if unix_ms >> 60 == 0:
        return unix_ms
    return min(max(unix_ms, _TIME_MIN), _TIME_MAX)


def describe_unknown(error: Exception) -> str:
    """Say why data with a right checksum could not be decoded."""
    if isinstance(error, UnknownTag):
        return str(error)
    return "its checksum is right, but its format is unknown to this felixresp"
