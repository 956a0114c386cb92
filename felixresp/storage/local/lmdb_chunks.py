"""Split node payloads into slices, so that they fill LMDB's pages.

LMDB gives a value larger than half a page its own overflow pages. A node's payload
often takes only two, so the unused end of the last page could waste half of the
database. The payload's end is therefore split into slices that share pages. Slices are
numbered sequentially, because LMDB fills pages only when records are appended in key
order.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from itertools import count
from struct import Struct
from typing import Final

from felixresp.storage.formats.records import CHECK_BYTES, checksum_ok, seal

Slice = tuple[bytes, bytes]  # (key, value)

# A split payload begins with a marker, its number, its count of slices, and the
# checksum of its key and these fields. A slice's key is that number plus its index.
_MARK: Final = 0xFF  # An unsplit payload begins with its record version instead.
_NUMBER_BYTES: Final = 7
_HEAD: Final = Struct(f"B{_NUMBER_BYTES}sB")
HEAD_BYTES: Final = _HEAD.size + CHECK_BYTES

_PAGE_HEAD_BYTES: Final = 16  # Only the first of consecutive overflow pages has it.
_SLICE_HEAD_BYTES: Final = 18  # LMDB's overhead per slice.
_PAYLOAD_HEAD_BYTES: Final = 42  # LMDB's overhead for a payload that shares a page.
# Ways to split a payload, smallest capacity first: (number of slices, slices of that
# size per page).
_WAYS: Final = ((1, 2), (3, 5), (2, 3), (3, 4), (4, 5))
_SUFFIXES: Final = [b"\0", b"\1", b"\2", b"\3"]


def next_number(last: bytes) -> int:
    """Return the number after the slice with key ``last`` (empty if there is none)."""
    return int.from_bytes(last[:_NUMBER_BYTES], "big") + 1


class Splitter:
    """Splits payloads for one page size, numbering them from ``number``."""

    def __init__(self, page_bytes: int, number: int) -> None:
        self._page_bytes = page_bytes
        self._numbers = count(number)
        usable_bytes = page_bytes - _PAGE_HEAD_BYTES
        self._shared_bytes = page_bytes // 2 - _PAYLOAD_HEAD_BYTES
        self._limits = [  # Capacity of each way. LMDB rounds sizes to even.
            slice_count * (usable_bytes // per_page // 2 * 2 - _SLICE_HEAD_BYTES)
            for slice_count, per_page in _WAYS
        ]

    def split(self, key: bytes, payload: bytes) -> tuple[bytes, Sequence[Slice]]:
        """Return the value for the payload's own key, and slices if they save space."""
        size = len(payload)
        # The bytes that the payload would have on its last overflow page.
        overhang = (size + _PAGE_HEAD_BYTES) % self._page_bytes
        if size <= self._shared_bytes or not overhang:
            return payload, ()

        start = size - overhang - HEAD_BYTES
        # The payload fills whole pages, and only its end is sliced off. It must fit in
        # one slice: several would not save enough space for the time they cost.
        if start > 0:
            if size - start > self._limits[0]:
                return payload, ()
            number = next(self._numbers).to_bytes(_NUMBER_BYTES, "big")
            head = seal(key, _HEAD.pack(_MARK, number, 1))
            return head + payload[:start], ((number + b"\0", payload[start:]),)

        # The payload would fit on one page: all of it goes into equal slices.
        way = bisect_left(self._limits, size)
        if way == len(_WAYS):
            return payload, ()
        slice_count = _WAYS[way][0]
        slice_bytes = -(-size // slice_count)
        number = next(self._numbers).to_bytes(_NUMBER_BYTES, "big")
        return seal(key, _HEAD.pack(_MARK, number, slice_count)), [
            (number + _SUFFIXES[at], payload[at * slice_bytes : (at + 1) * slice_bytes])
            for at in range(slice_count)
        ]


def join[Data: bytes | memoryview](
    data: Data, fetch: Callable[[bytes], Data | None]
) -> Data | bytes:
    """Reassemble a payload. Its checksum reveals a missing or damaged slice."""
    if len(data) < HEAD_BYTES or data[0] != _MARK:
        return data
    parts: list[bytes | memoryview] = [data[HEAD_BYTES:]]
    for key in _keys(data):
        if (part := fetch(key)) is not None:
            parts.append(part)
    return b"".join(parts)


def keys_of(key: bytes, data: bytes) -> list[bytes]:
    """Return the keys of a payload's slices.

    A damaged header gives none, as it might point to another payload's slices.
    """
    if not data or data[0] != _MARK or not checksum_ok(key, data[:HEAD_BYTES]):
        return []
    return _keys(data)


def _keys(data: bytes | memoryview) -> list[bytes]:
    number: bytes
    slice_count: int
    _, number, slice_count = _HEAD.unpack_from(data)
    if slice_count == 1:  # By far the most common.
        return [number + _SUFFIXES[0]]
    return [number + suffix for suffix in _SUFFIXES[:slice_count]]
