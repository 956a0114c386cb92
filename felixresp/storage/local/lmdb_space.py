"""The disk space that the LMDB file uses, needs for deletions, and can give back."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import lmdb

from felixresp.storage.local.lmdb_pages import META_PAGES, BadPage, Pages
from felixresp.storage.local.lmdb_tables import PAYLOADS, SLICES
from felixresp.system.files import punch_holes

# The free list is assumed to take 1/128 of the space that it lists: it has 8 bytes for
# each page, and LMDB may write it more than once.
FREE_LIST_PART: Final = 128
# To list a slice for later deletion takes its 8-byte key, on a page that may be half
# empty.
_DEFERRED_BYTES: Final = 16
_ONLY_IN_MEMORY_BYTES: Final = 260  # What a key takes in memory beyond its record.

Table = Mapping[str, int]  # LMDB's statistics.


def used_bytes(table: Table) -> int:
    pages = table["branch_pages"] + table["leaf_pages"] + table["overflow_pages"]
    return pages * table["psize"]


def copied_bytes(tables: Mapping[str, Table]) -> int:
    """Return the space that a checkpoint of deletions takes.

    It may copy every page, except those that hold the bulk of a backlog: a payload is
    freed whole, and the deletion of its slices can wait. The deltas count twice, since
    the members that leave a large set or sorted set are written to the journal as well.
    """
    total = sum(map(used_bytes, tables.values()))
    payloads, slices = tables[PAYLOADS], tables[SLICES]
    backlog = payloads["overflow_pages"] * payloads["psize"] + used_bytes(slices)
    lists = total // FREE_LIST_PART + slices["entries"] * _DEFERRED_BYTES
    # Count only a quarter of the large values: one is written again only if a part of
    # it is deleted, which is rare.
    large = tables["values"]["overflow_pages"] * tables["values"]["psize"]
    return total - backlog - large * 3 // 4 + lists + used_bytes(tables["deltas"])


def sparse_bytes(values: Table, data_bytes: int) -> int:
    """Estimate what a rewrite saves in the pages of ``values``, from the size of their
    keys in memory. Even appended pages may be a quarter empty."""
    records_bytes = max(data_bytes - values["entries"] * _ONLY_IN_MEMORY_BYTES, 0)
    return max(values["leaf_pages"] * values["psize"] - records_bytes * 4 // 3, 0)


def has_readers(env: lmdb.Environment) -> bool:
    """Tell whether any process has a read transaction open."""
    env.reader_check()
    return any(line.split()[-1].isdigit() for line in env.readers().splitlines())


def punch_free_pages(database: Path) -> None:
    """Turn the free pages into holes, unless their list is in doubt. Raises OSError."""
    with database.open("r+b") as file, suppress(BadPage):
        pages = Pages(file.fileno())
        size = pages.page_bytes
        runs = (run.span() for run in re.finditer(b"\1+", _free_map(pages)))
        holes = ((first * size, (end - first) * size) for first, end in runs)
        punch_holes(file.fileno(), holes)


def _free_map(pages: Pages) -> bytearray:
    """Return a byte for each page, which is 1 if it is free. Raises BadPage."""
    metas = pages.metas()
    if not all(meta.is_valid for meta in metas):
        raise BadPage(0)
    meta = max(metas, key=lambda meta: meta.commit)
    is_free = bytearray(meta.last_page + 1)
    for number in pages.free_pages(meta):
        if not META_PAGES <= number <= meta.last_page or is_free[number]:
            raise BadPage(number)
        is_free[number] = 1
    return is_free
