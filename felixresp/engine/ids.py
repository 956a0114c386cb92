"""Entry IDs: 128-bit integers, ``ms << 64 | seq``.

One integer compares, hashes and steps (``id + 1``) in C, and takes half the
memory of a tuple. On the wire an ID is ``ms-seq``.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable
from itertools import islice
from operator import eq
from typing import Any, Final

from felixresp.build_info import COMPILED
from felixresp.engine.errors import IDsExhausted, IDTooSmall

if COMPILED:
    from felixresp import native

    _parse_ids_fast: Final = native.parse_ids

EntryID = int
# (ID, ms, seq, b"<ms>-"). Splitting and formatting an ID is slow, so the next ID in the
# same millisecond reuses ms and its text.
IDParts = tuple[EntryID, int, int, bytes]

MIN_ID: Final = 0
MAX_ID: Final = 2**128 - 1
SEQ_MAX: Final = 2**64 - 1
MS_MAX: Final = 2**64 - 1
# The start of 2010. An ID with a time up to this is not taken for a timestamp.
EARLIEST_TIME_MS: Final = 1_262_304_000_000
_TEXT_BYTES_MAX: Final = 127
_SHORT_BYTES: Final = 21
_DIGITS: Final = [b"%d" % seq for seq in range(1024)]


class InvalidID(ValueError):
    """Not an entry ID of the form ``ms`` or ``ms-seq``."""


def parse_id(text: bytes, default_seq: int = 0) -> EntryID:
    """Parse ``ms`` or ``ms-seq``. Raises InvalidID."""
    ms, dash, seq = text.partition(b"-")
    if (  # Fast path: too short for either part to be out of range.
        len(text) <= _SHORT_BYTES and ms.isdigit() and seq.isdigit()
    ):
        return int(ms) << 64 | int(seq)
    if not dash:
        return _parse_part(ms) << 64 | default_seq
    return _parse_part(ms) << 64 | _parse_part(seq)


def parse_ids(args: list[bytes]) -> list[EntryID]:
    """Parse each argument as parse_id() does."""
    if COMPILED and (ids := _parse_ids_fast(args)) is not None:
        return ids
    return [parse_id(word) for word in args]


def format_id(id_: EntryID) -> bytes:
    return b"%d-%d" % (id_ >> 64, id_ & SEQ_MAX)


def parts_of(id_: EntryID) -> IDParts:
    ms = id_ >> 64
    return id_, ms, id_ & SEQ_MAX, b"%d-" % ms


NO_ID: Final = parts_of(MIN_ID)


def digits_of(seq: int) -> bytes:
    return _DIGITS[seq] if seq < 1024 else b"%d" % seq


def next_parts(last: IDParts, wall_ms: int) -> IDParts:
    """Return the ID that ``*`` generates after ``last``. Raises IDsExhausted."""
    last_id, ms, seq, ms_text = last
    if wall_ms > ms:
        return wall_ms << 64, wall_ms, 0, b"%d-" % wall_ms
    if seq == SEQ_MAX:
        if last_id == MAX_ID:
            raise IDsExhausted
        return parts_of(last_id + 1)
    return last_id + 1, ms, seq + 1, ms_text


def next_at(last_id: EntryID, ms: int) -> EntryID:
    """Return the ID that ``ms-*`` generates after ``last_id``. Raises IDTooSmall."""
    last_ms = last_id >> 64
    if ms > last_ms:
        return ms << 64
    if ms < last_ms or last_id & SEQ_MAX == SEQ_MAX:
        raise IDTooSmall
    return last_id + 1


def insert_ids(order: list[EntryID], ids: Iterable[EntryID]) -> int:
    """Merge IDs into the sorted, duplicate-free ``order``; return the lowest's index.

    The elements above that index move only once, however many IDs are inserted.
    """
    new = sorted(ids)
    if any(map(eq, new, islice(new, 1, None), strict=False)):
        new = sorted(set(new))
    return merge_ids(order, new)


def merge_ids(order: list[EntryID], new: list[EntryID]) -> int:
    """Like insert_ids(), for IDs that strictly ascend."""
    first = at = bisect_left(order, new[0])
    if first == len(order):
        order += new
        return first

    merged: list[EntryID] = []
    for id_ in new:
        index = bisect_left(order, id_, at)
        if index > at:
            merged += order[at:index]
            at = index
        if at == len(order) or order[at] != id_:
            merged.append(id_)

    order[first:at] = merged
    return first


def _set_each(mapping: dict[EntryID, Any], ids: list[EntryID], value: object) -> None:
    for id_ in ids:
        mapping[id_] = value


def _delete_each(mapping: dict[EntryID, Any], ids: list[EntryID]) -> None:
    """Delete the IDs, which must all be present."""
    for id_ in ids:
        del mapping[id_]


# The compiled core does these loops in C, because mypyc's code would try in vain to
# convert each 128-bit ID to a machine integer.
set_each: Final[Callable[[dict[EntryID, Any], list[EntryID], object], None]] = (
    native.set_each if COMPILED else _set_each
)
delete_each: Final[Callable[[dict[EntryID, Any], list[EntryID]], None]] = (
    native.delete_each if COMPILED else _delete_each
)


def _parse_part(digits: bytes) -> int:
    # isdigit() alone would accept a number of any length.
    if not digits.isdigit() or len(digits) > _TEXT_BYTES_MAX:
        raise InvalidID
    value = int(digits)
    if value > MS_MAX:
        raise InvalidID
    return value
