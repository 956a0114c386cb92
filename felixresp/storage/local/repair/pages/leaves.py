"""Read the records of a leaf page, whose header or records may be damaged."""

from __future__ import annotations

from collections.abc import Callable
from struct import Struct

from felixresp.storage.formats import records
from felixresp.storage.local import lmdb_chunks
from felixresp.storage.local.lmdb_pages import (
    BIG,
    NODE_HEAD,
    NUMBER,
    PAGE_HEAD,
    Node,
    Pages,
    parse_node,
)
from felixresp.storage.local.lmdb_tables import PAYLOADS, SLICES
from felixresp.storage.local.repair.bits import corrected, each_bit, flipped
from felixresp.storage.local.repair.pages.shapes import is_slice, key_sizes

Row = tuple[bytes, bytes]  # A key, and a record with its checksum.

# Fields of the first overflow page: its number, flags, and the number of pages.
OVERFLOW_HEAD = Struct("=Q2xHI")
# A longer run of overflow pages is read only if its header confirms the length.
_UNCHECKED_PAGES = 256


class LeafReader:
    """Reads the leaves of one table. ``join`` adds its slices to a payload."""

    def __init__(
        self, pages: Pages, name: str, join: Callable[[bytes], bytes] = bytes
    ) -> None:
        self._pages = pages
        self._name = name
        self._key_sizes = key_sizes(name)
        self._join = join if name == PAYLOADS else bytes

    def unverified(self, page: bytes, node: Node) -> Row | None:
        """Return a node's row, if it can be one of this table."""
        if (
            node.flags & ~BIG
            or node.end > len(page)
            or len(node.key) not in self._key_sizes
        ):
            return None

        overflow = self._pages.overflow(page, node)
        if len(overflow) > _UNCHECKED_PAGES:
            count = OVERFLOW_HEAD.unpack_from(self._pages.page(overflow.start))[2]
            if count < len(overflow) and (count ^ len(overflow)).bit_count() > 1:
                return None
        return node.key, self._pages.data(page, node)

    def intact(self, page: bytes, node: Node) -> Row | None:
        row = self.unverified(page, node)
        return row if row and self._is_intact(*row) else None

    def _is_intact(self, key: bytes, data: bytes) -> bool:
        if self._name == SLICES:
            return is_slice(key, data)
        return len(data) > records.CHECK_BYTES and records.checksum_ok(
            key, self._join(data)
        )

    def corrected(self, page: bytes, at: int) -> Row | None:
        """Return the row of the node at this offset, if only one bit of it is wrong."""
        node = parse_node(page, at)
        # The checksum covers neither the node's header nor its overflow page's number,
        # so try each of their bits.
        bits = [*each_bit(at, at + NODE_HEAD.size)]
        if node.flags == BIG and node.end <= len(page):
            bits += each_bit(node.data_at, node.data_at + NUMBER.size)
        for bit in bits:
            other = flipped(page, *bit)
            if row := self.intact(other, parse_node(other, at)):
                return row

        # Otherwise the checksum locates the bit in the key or the data.
        if not (row := self.unverified(page, node)):
            return None
        key, data = row
        if self._name == PAYLOADS and (
            head := corrected(key, data[: lmdb_chunks.HEAD_BYTES])
        ):
            key, data = head[0], head[1] + data[lmdb_chunks.HEAD_BYTES :]
        if self._is_intact(key, data):
            return key, data
        return corrected(key, self._join(data))

    def search(self, page: bytes) -> list[Row]:
        """Find the rows of a page whose layout is damaged, by their checksums."""
        if not any(page):
            return []
        places = range(PAGE_HEAD.size, len(page) - NODE_HEAD.size, 2)
        found = {
            at: row for at in places if (row := self.intact(page, parse_node(page, at)))
        }

        _, _, lower, upper = PAGE_HEAD.unpack_from(page)
        offsets = memoryview(page)[PAGE_HEAD.size :].cast("H")
        listed = offsets[: max(lower - PAGE_HEAD.size, 0) // 2]
        for at in set(listed).difference(found):
            if at >= upper and at in places and (row := self.corrected(page, at)):
                found[at] = row

        # Deleted records may precede the live ones. Three fields that may be damaged
        # vote on where the live ones begin: ``upper``, the lowest listed offset, and
        # the offsets as a whole.
        def votes(start: int) -> int:
            live = {at for at in found if at >= start}
            are_listed = bool(live) and live == set(offsets[: len(live)])
            return sum([start == upper, start == min(listed, default=0), are_listed])

        starts = {*found, upper} if upper in places else found.keys()
        start = max(sorted(starts), key=votes, default=0)
        return sorted(dict(found[at] for at in sorted(found) if at >= start).items())
