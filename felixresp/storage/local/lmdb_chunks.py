"""Where a payload is cut, so that it fills its pages in LMDB.

LMDB gives a value that is larger than half a page pages of its own. The payload of a
node rarely takes more than two: what it leaves empty of the last one could be half of
the database. So the end of it is cut into slices, which share pages with others. They
are numbered as they come, because LMDB fills a page only where each record is put
behind all that are there.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from itertools import count
from struct import Struct
from typing import Final, TypeVar

from felixresp.storage.formats.records import CHECK_BYTES, is_sound, seal

Slice = tuple[bytes, bytes]  # It has a key and a value.
_Data = TypeVar("_Data", bytes, memoryview)

# A payload that goes on in slices begins with a mark, its number and how many there
# are. The checksum of the key and of these follows. The key of a slice is the number,
# and which one it is.
_MARK: Final = 0xFF  # A whole payload begins with the version of its record.
_NUMBER_BYTES: Final = 7
_HEAD: Final = Struct(f"B{_NUMBER_BYTES}sB")
_HEAD_BYTES: Final = _HEAD.size + CHECK_BYTES

_PAGE_HEAD_BYTES: Final = 16  # Of pages in a row only the first has one.
_SLICE_HEAD_BYTES: Final = 18  # A slice takes so much of its page beside its bytes.
_PAYLOAD_HEAD_BYTES: Final = 42  # This is the same for a payload that shares a page.
# The ways to cut what is left of a payload, the one with the least room first: into how
# many slices, and how many of that size fill a page.
_WAYS: Final = ((1, 2), (3, 5), (2, 3), (3, 4), (4, 5))
_PLACES: Final = (b"\0", b"\1", b"\2", b"\3")


def next_number(last: bytes) -> int:
    """After the slice with this key, which is empty where there is none."""
    return int.from_bytes(last[:_NUMBER_BYTES], "big") + 1


class Cutter:
    """Cuts payloads for a database with pages of this size. They get numbers from
    ``number`` on."""

    def __init__(self, page_bytes: int, number: int) -> None:
        self._page_bytes = page_bytes
        self._numbers = count(number)
        room = page_bytes - _PAGE_HEAD_BYTES
        self._shared_bytes = page_bytes // 2 - _PAYLOAD_HEAD_BYTES
        self._limits = [  # So much fits. LMDB makes each size an even number.
            many * (room // in_a_page // 2 * 2 - _SLICE_HEAD_BYTES)
            for many, in_a_page in _WAYS
        ]

    def cut(self, key: bytes, payload: bytes) -> tuple[bytes, Sequence[Slice]]:
        """What stands under the payload's own key, and slices, if they save room."""
        size = len(payload)
        over = (size + _PAGE_HEAD_BYTES) % self._page_bytes  # It is on the last page.
        if size <= self._shared_bytes or not over:
            return payload, ()
        start = size - over - _HEAD_BYTES
        if start > 0:  # More than one slice would cost more time than it saves room.
            if size - start > self._limits[0]:
                return payload, ()
            number = next(self._numbers).to_bytes(_NUMBER_BYTES, "big")
            head = seal(key, _HEAD.pack(_MARK, number, 1))
            return head + payload[:start], ((number + b"\0", payload[start:]),)
        way = bisect_left(self._limits, size)
        if way == len(_WAYS):
            return payload, ()
        many = _WAYS[way][0]
        step = -(-size // many)
        number = next(self._numbers).to_bytes(_NUMBER_BYTES, "big")
        return seal(key, _HEAD.pack(_MARK, number, many)), [
            (number + _PLACES[at], payload[at * step : (at + 1) * step])
            for at in range(many)
        ]


def join(data: _Data, fetch: Callable[[bytes], _Data]) -> _Data | bytes:
    """The payload that begins so, or nothing that is sound: its checksum tells whether
    a slice is missing or damaged."""
    if len(data) < _HEAD_BYTES or data[0] != _MARK:
        return data
    parts = [data[_HEAD_BYTES:]]
    for key in _keys(data):
        parts.append(fetch(key))
    return b"".join(parts)


def keys_of(key: bytes, data: bytes) -> Sequence[bytes]:
    """Those of the payload's slices; none where it is damaged, for they might be those
    of another one."""
    if not data or data[0] != _MARK or not is_sound(key, data[:_HEAD_BYTES]):
        return ()
    return _keys(data)


def _keys(data: bytes | memoryview) -> Sequence[bytes]:
    _, number, many = _HEAD.unpack_from(data)
    if many == 1:  # This is by far the most common.
        return (number + _PLACES[0],)
    return [number + place for place in _PLACES[:many]]
