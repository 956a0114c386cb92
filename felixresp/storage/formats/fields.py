"""What changes of many kinds have in their bytes: a target, ids, texts, times.

A change is its kind (one byte) and fixed fields, then what varies in length.
Streams, strings, groups and consumers are written as numbers. Integers are
little-endian, ids 16 bytes big-endian, texts last and in the order of their
lengths. Any difference in what is written needs a new ``FRAME_VERSION`` (in
frames.py).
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
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.handouts import Consumer, Member
from felixresp.engine.ids import EntryID
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.keys.packing import ID_BYTES, pack_id, unpack_id
from felixresp.engine.keys.string_value import String
from felixresp.engine.streams.stream import Stream
from felixresp.engine.value import Value

if COMPILED:
    from felixresp import native


# These are Final, because a compiled function finds such a name without a look-up.
TARGET: Final = Struct("<BQ")  # The fields are the kind and the target's number.
IDS: Final = Struct("<BQI")  # The third field is the number of ids.

_COUNT_MAX: Final = 2**64 - 1
_TIME_MIN: Final = -(2**63)
_TIME_MAX: Final = 2**63 - 1


class Targets:
    """The live objects of one keyspace, by the numbers that stand for them."""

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


# Write makes bytes of a change; Read finds one at a place in a batch, and its end.
Write = Callable[[Any], bytes]
Read = Callable[[Targets, bytes, int], tuple[Change, int]]
Forms = Mapping[type[Change], tuple[Write, Read]]


def write_target(c: Dropped | GroupDestroyed | Repeated) -> bytes:
    """All of a change that says no more than to what it happened."""
    return TARGET.pack(c.KIND, c.target.number)


def write_ids(
    c: Deleted | Thinned | Forced | Redriven | Discarded,
) -> bytes:
    """All of a change that happened to these entries."""
    return pack_listed(c.KIND, c.target.number, c.ids)


def read_ids(data: bytes, at: int) -> tuple[int, list[EntryID], int]:
    """The target's number, the ids, and where they end."""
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
    """Texts of these lengths from ``at`` on, and where the last one ends."""
    texts = []
    for length in lengths:
        texts.append(data[at : at + length])
        at += length
    return texts, at


def within(count: int) -> int:
    """A client may set an entry's counts to any integer."""
    return min(max(count, 0), _COUNT_MAX)


def within_time(unix_ms: int) -> int:
    """A client may set an idle time or a delay to any integer."""
    return min(max(unix_ms, _TIME_MIN), _TIME_MAX)
