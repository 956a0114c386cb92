"""Find the payloads of a lost leaf, which held little more than their keys.

Most lie on overflow pages or in slices. A payload's index tells its size, and then its
checksum tells which key it had.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from zlib import crc32

from felixresp.engine.collections.list_chunks import CHUNK_ELEMENTS
from felixresp.engine.payload.packing import ID_BYTES
from felixresp.engine.streams.nodes import INDEX_BYTES
from felixresp.storage.formats.records import CHECK_BYTES, CRC_RESIDUE
from felixresp.storage.local import lmdb_chunks
from felixresp.storage.local.lmdb_pages import OVERFLOW, Pages
from felixresp.storage.local.lmdb_tables import PAYLOADS, SLICES
from felixresp.storage.local.repair.bits import unwind
from felixresp.storage.local.repair.pages.leaves import OVERFLOW_HEAD
from felixresp.storage.local.repair.report import Progress
from felixresp.storage.local.repair.tables import Tables

_ENTRY_START = b"*2\r\n$"
_SIZE_BYTES = 4


def entry_count(payload: bytes) -> int:
    """Return the number of entries in a node's payload; 0 if it is not a node's."""
    at = payload.find(_ENTRY_START)
    while at >= 0 and at % INDEX_BYTES != 1:
        at = payload.find(_ENTRY_START, at + 1)
    return max(at, 0) // INDEX_BYTES


def node_bytes(payload: bytes, count: int) -> int:
    """Return a payload's size by its index, if that has so many entries."""
    split = 1 + count * INDEX_BYTES
    return split + int.from_bytes(payload[split - _SIZE_BYTES : split], "little")


def element_sizes(payload: bytes) -> list[int]:
    """Return the element sizes in a chunk's payload; empty if it is not a chunk's."""
    sizes = []
    for at in range(1, CHUNK_ELEMENTS * _SIZE_BYTES, _SIZE_BYTES):
        sizes.append(int.from_bytes(payload[at : at + _SIZE_BYTES], "little"))
        if payload.startswith(b"$%d\r\n" % sizes[0], at + _SIZE_BYTES):
            return sizes
    return []


def _chunk_bytes(payload: bytes) -> int:
    sizes = element_sizes(payload)
    return 1 + sum(_SIZE_BYTES + len(b"$%d\r\n\r\n" % size) + size for size in sizes)


def find_payloads(
    pages: Pages, unused: Iterable[int], tables: Tables, progress: Progress
) -> None:
    """Add the missing payloads that begin on these pages, or in a slice."""
    wanted = {
        crc32(key): key
        for name in ("nodes", "schedule", "chunks")
        for key in tables.under(name)
        if tables.key_from(PAYLOADS, key) != key
    }
    # A node's payload begins with its first ID, which tells it from a list's chunk
    # without computing a checksum.
    firsts = {key[8:][::-1] for key in wanted.values()}

    for data in _unused_data(pages, unused, tables) if wanted else ():
        progress("payloads searched")
        is_node = data[1 : 1 + ID_BYTES] in firsts
        end = node_bytes(data, entry_count(data)) if is_node else _chunk_bytes(data)
        if data.startswith(b"\r\n", end - 2):
            sealed = data[: end + CHECK_BYTES]
            key = wanted.get(unwind(crc32(sealed) ^ CRC_RESIDUE, len(sealed)))
            # Of two versions the longer is the newer: a node only grows.
            if key and end > len(tables.get(PAYLOADS, key)):
                tables.put(PAYLOADS, key, data[:end])


def _unused_data(
    pages: Pages, unused: Iterable[int], tables: Tables
) -> Iterator[bytes]:
    for number in unused:
        own, flags, count = OVERFLOW_HEAD.unpack_from(pages.page(number))
        if (own, flags) == (number, OVERFLOW) and number + count <= pages.count:
            data = pages.read(number * pages.page_bytes, count * pages.page_bytes)
            yield tables.joined(data[OVERFLOW_HEAD.size :])
    for key in _unused_slices(tables):
        if key[-1] == 0:
            yield b"".join(
                tables.raw(SLICES, own) for own in tables.under(SLICES, key[:-1])
            )


def drop_unused_slices(tables: Tables) -> None:
    """Delete the slices that belong to no payload, and the lists of slices whose
    deletion was deferred. If such a list names a lost slice, a server would later
    delete a new slice with the same number."""
    for key in _unused_slices(tables):
        tables.delete(SLICES, key)


def _unused_slices(tables: Tables) -> Iterator[bytes]:
    used = {
        own[:-1]
        for key in tables.under(PAYLOADS)
        for own in lmdb_chunks.keys_of(key, tables.raw(PAYLOADS, key))
    }
    return (key for key in tables.under(SLICES) if key[:-1] not in used)
