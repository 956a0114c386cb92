"""Check the structure of the LMDB file before LMDB relies on it.

Records have checksums, but LMDB's pages have none. Damage there can hide records, crash
the process, or make a checkpoint overwrite pages that are in use. A small file is
checked in full. In a large one that would slow the start, so the check skips the pages
that hold only payloads, and leaves the single records to their checksums. After a
crash it skips nothing: see crash_report.py.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Collection, Iterable, Iterator
from itertools import starmap
from operator import itemgetter, lt
from pathlib import Path
from struct import Struct
from typing import Final

from felixresp.storage.base import Corrupt
from felixresp.storage.checkpoint.image import refuse_unknown_tables
from felixresp.storage.formats import records
from felixresp.storage.local.damage.crash_report import CrashReport
from felixresp.storage.local.lmdb_pages import (
    BIG,
    BRANCH,
    DEPTH_MAX,
    LEAF,
    META_PAGES,
    NO_PAGE,
    NODE_HEAD,
    NUMBER,
    OVERFLOW,
    PAGE_HEAD,
    BadPage,
    Meta,
    Pages,
    Tree,
    parse_page,
)
from felixresp.storage.local.lmdb_rollback import is_save_point
from felixresp.storage.local.lmdb_tables import PAYLOADS, SLICES, STATE
from felixresp.system.paths import exists

# A file with at most this many pages and records is checked in full, which takes about
# a tenth of a second.
_SMALL: Final = 50_000
_OVERFLOW_HEAD: Final = Struct("=Q2xHI")  # Fields: number, flags, count of pages.
_FLAGS_AT: Final = 4 if sys.byteorder == "little" else 5  # Offset in a node header.
_ABOVE_ALL: Final = b"\xff" * 512  # Longer than any key.

# A page's number, and the range of keys that its parent gives it.
_Place = tuple[int, bytes, bytes]


class _Fault(Exception):
    """Damage that is not that of one page. The message says what is wrong."""


def check_structure(database: Path, names: Collection[str], *, whole: bool) -> None:
    """Check the meta pages and the list of tables, and if ``whole``, all trees.

    Raises Corrupt, LaterRelease, OSError.
    """
    if not exists(database):
        return

    with database.open("rb") as file:
        pages = Pages(file.fileno())
        metas = pages.metas()
        if not any(meta.is_valid for meta in metas):
            return  # LMDB refuses it, unless it is empty or has another layout.

        meta = max(metas, key=lambda each: each.commit)
        try:
            if not all(each.is_valid for each in metas):
                raise BadPage(int(metas[0].is_valid))  # The first invalid one.
            tables = _tables(database, pages, meta)
            _check_metas(pages, meta, tables)
            _check_version(database, pages, tables)
            _check_names(database, tables, names)
            if whole:
                size = sum(tree.pages + tree.entries for tree in tables.values())
                in_full = size <= _SMALL or CrashReport(database).has_crash
                _Walk(pages, meta, tables, in_full=in_full).check()
        except BadPage as bad:
            raise _refusal(database, pages, meta, f"at page {bad}") from None
        except _Fault as fault:
            raise _refusal(database, pages, meta, str(fault)) from None


def not_ours(database: Path, why: str) -> Corrupt:
    return Corrupt(
        f"{database} is damaged or another program's ({why}): restore a backup,"
        " or pass another --dir"
    )


def damaged(database: Path, why: str) -> Corrupt:
    return Corrupt(f"{database} is damaged ({why}): restore a backup")


def _refusal(database: Path, pages: Pages, meta: Meta, why: str) -> Corrupt:
    full_bytes = (meta.last_page + 1) * pages.page_bytes
    if pages.size_bytes >= full_bytes:
        return damaged(database, why)
    return Corrupt(
        f"{database} is cut off: it has {pages.size_bytes} bytes of {full_bytes}:"
        " restore a backup"
    )


def _tables(database: Path, pages: Pages, meta: Meta) -> dict[bytes, Tree]:
    """Return the tables. Raises Corrupt if the file has some, but lacks ``state``,
    which felixresp creates first."""
    flags = {
        node.key: node.flags for *_, nodes in pages.walk(meta.main) for node in nodes
    }
    if flags and not flags.get(STATE):
        raise not_ours(database, "it has no records of felixresp")
    return pages.tables(meta)


def _check_metas(pages: Pages, newer: Meta, tables: dict[bytes, Tree]) -> None:
    """Raise unless the two meta pages have the last two commits.

    LMDB uses the page with the higher commit number, so damage to a number could make
    it silently go back to the older commit.
    """
    metas, at = pages.metas(), newer.commit % META_PAGES
    if (
        metas[at] != newer
        or newer.free.page_bytes != pages.page_bytes
        or metas[0].free.page_bytes != pages.page_bytes
        or not newer.has_integer_keys
    ):
        raise BadPage(metas.index(newer))

    if metas[1 - at].commit >= newer.commit - 1:
        return

    # The commits may also be further apart if a rollback was interrupted, and has
    # written back only one meta page. The save point then contains that page.
    for record in _records(pages, tables.get(STATE, newer.main)):
        if is_save_point(STATE, record) and pages.page(1 - at) in record:
            return
    msg = "its meta pages disagree"
    raise _Fault(msg)


def _check_version(database: Path, pages: Pages, tables: dict[bytes, Tree]) -> None:
    """Refuse a later version before its tables are judged by this one's rules."""
    for record in _records(pages, tables[STATE]) if STATE in tables else ():
        if records.checksum_ok(STATE, record) and not is_save_point(STATE, record):
            records.require_known(record[0], str(database))


def _records(pages: Pages, tree: Tree) -> Iterator[bytes]:
    for _, page, nodes in pages.walk(tree):
        yield from (pages.data(page, node) for node in nodes)


def _check_names(
    database: Path, tables: dict[bytes, Tree], names: Collection[str]
) -> None:
    """Raise if damage has changed a table's name, since opening the file would create
    that table again, empty.

    The sign is an unknown table together with an absent one: an earlier release only
    has fewer tables, and a later one only more.
    """
    found = {name.decode("latin-1"): tree for name, tree in tables.items()}
    unknown = found.keys() - names
    if unknown and (absent := set(names) - found.keys()):
        msg = f"it lacks the table {min(absent)}"
        raise _Fault(msg)
    refuse_unknown_tables(str(database), (n for n in unknown if found[n].entries))


class _Walk:
    """Checks that each tree is in order and whole, and that no page has two uses."""

    def __init__(
        self, pages: Pages, meta: Meta, tables: dict[bytes, Tree], *, in_full: bool
    ) -> None:
        self._pages = pages
        self._tables = tables
        self._in_full = in_full
        self._meta = meta
        written = pages.size_bytes // pages.page_bytes
        self._used = bytearray(min(written, meta.last_page + 1))

    def check(self) -> None:
        self._mark_used(0, META_PAGES)
        for name, tree in {b"": self._meta.main, **self._tables}.items():
            self._check_tree(name.decode("latin-1"), tree)
        self._check_free_list()
        self._check_free_pages()

    def _mark_used(self, first: int, count: int = 1) -> None:
        used, end = self._used, first + count
        if end > len(used) or used.find(1, first, end) >= 0:
            raise BadPage(first)
        used[first:end] = b"\1" * count

    def _mark_each_used(self, numbers: Iterable[int]) -> None:
        used, end = self._used, len(self._used)
        for number in numbers:
            if number >= end or used[number]:
                raise BadPage(number)
            used[number] = 1

    def _check_overflow(self, first: int, count: int) -> None:
        """Check and mark a large record's overflow pages.

        The count in their header is what gets marked, because LMDB frees that many.
        """
        own, flags, stated = _OVERFLOW_HEAD.unpack_from(self._pages.page(first))
        if own != first or flags != OVERFLOW or stated < count:
            raise BadPage(first)
        self._mark_used(first, stated)

    def _check_tree(self, name: str, tree: Tree) -> None:
        if (
            tree.flags
            or tree.page_bytes
            or tree.depth > DEPTH_MAX
            or (tree.root == NO_PAGE) != (tree.depth == 0)
        ):
            msg = f"in the header of the table {name!r}"
            raise _Fault(msg)

        if not tree.depth:
            leaves: Iterable[_Place] = ()
        else:
            leaves = self._leaves((tree.root, b"", _ABOVE_ALL), tree.depth)

        if self._in_full or tree is self._meta.main:
            found = sum(starmap(self._check_leaf, leaves))
        elif name == SLICES:
            # Check only the last leaf, since new slices are numbered after its last
            # key.
            for last in deque(leaves, maxlen=1):
                self._check_leaf(*last)
            return
        else:
            found = sum(self._skim_leaf(name, *leaf) for leaf in leaves)

        if found != tree.entries:
            msg = f"the table {name!r} has {found} records instead of {tree.entries}"
            raise _Fault(msg)

    def _leaves(self, place: _Place, depth: int) -> Iterator[_Place]:
        """Check the branches of a subtree, and yield its leaves."""
        number, low, high = place
        self._mark_used(number)
        if depth == 1:
            yield place
            return

        flags, nodes = parse_page(self._pages.page(number), number)
        keys = [low, *[node.key for node in nodes[1:]], high]
        if flags != BRANCH or not _is_ascending(keys):
            raise BadPage(number)

        children = [node.child for node in nodes]
        places = zip(children, keys, keys[1:], strict=False)
        if depth == 2:
            self._mark_each_used(children)
            yield from places
        else:
            for child in places:
                yield from self._leaves(child, depth - 1)

    def _check_leaf(self, number: int, low: bytes, high: bytes) -> int:
        """Check all of a leaf and its overflow pages; return its number of records."""
        page = self._pages.page(number)
        flags, nodes = parse_page(page, number)
        keys = [node.key for node in nodes]
        if flags != LEAF or keys[0] < low or not _is_ascending([*keys, high]):
            raise BadPage(number)

        for node in nodes:
            if node.flags == BIG:
                overflow = self._pages.overflow(page, node)
                self._check_overflow(overflow.start, len(overflow))
            elif node.flags and node.key not in self._tables:
                raise BadPage(number)
        return len(nodes)

    def _skim_leaf(self, name: str, number: int, low: bytes, high: bytes) -> int:
        """Check a leaf's header and outer keys; return its number of records."""
        page = self._pages.page(number)
        own, flags, lower, upper = PAGE_HEAD.unpack_from(page)
        if (
            own != number
            or flags != LEAF
            or lower % 2
            or not PAGE_HEAD.size < lower <= upper
        ):
            raise BadPage(number)

        offsets = memoryview(page)[PAGE_HEAD.size : lower].cast("H").tolist()
        distinct = set(offsets)
        if min(distinct) != upper or max(distinct) + NODE_HEAD.size > len(page):
            raise BadPage(number)
        if not low <= _key(page, offsets[0]) <= _key(page, offsets[-1]) < high:
            raise BadPage(number)

        # Loading verifies the keys of all tables but the payloads. So scan only the
        # leaves of the payloads, and those with overflow pages to mark.
        if name == PAYLOADS or _has_flags(page, offsets):
            self._scan_leaf(number, page, offsets)
        return len(distinct)

    def _scan_leaf(self, number: int, page: bytes, offsets: list[int]) -> None:
        """Check the order of a leaf's keys, and note its overflow pages."""
        first_pages, page_bytes, last = [], len(page), b""
        unpack, head_bytes = NODE_HEAD.unpack_from, NODE_HEAD.size

        for at in offsets:
            size, flags, key_bytes = unpack(page, at)
            data_at = at + head_bytes + key_bytes
            if (key := page[at + head_bytes : data_at]) <= last:
                raise BadPage(number)
            last = key

            if flags:
                if flags != BIG or data_at + NUMBER.size > page_bytes:
                    raise BadPage(number)
                (first,) = NUMBER.unpack_from(page, data_at)
                first_pages.append(first)
                if more := (PAGE_HEAD.size + size - 1) // page_bytes:
                    self._mark_used(first + 1, more)

        self._mark_each_used(first_pages)

    def _check_free_list(self) -> None:
        """Check the tree of the free list, whose keys are ascending commit numbers."""
        pages, meta, commit = self._pages, self._meta, -1
        for number, page, nodes in pages.walk(meta.free):
            self._mark_used(number)
            for node in nodes:
                if overflow := pages.overflow(page, node):
                    self._check_overflow(overflow.start, len(overflow))
                before, commit = commit, int.from_bytes(node.key, sys.byteorder)
                if len(node.key) != NUMBER.size or not before < commit <= meta.commit:
                    raise BadPage(number)

    def _check_free_pages(self) -> None:
        """Check that no free page is in use or listed twice, and that all pages which
        the file lacks at its end are free."""
        pages, meta = self._pages, self._meta
        used, unwritten = self._used, set()
        for number in pages.free_pages(meta):
            if number < len(used) and not used[number]:
                used[number] = 1
            elif len(used) <= number <= meta.last_page and number not in unwritten:
                unwritten.add(number)  # LMDB may omit free pages at the end.
            else:
                msg = f"its list of free pages has page {number}, which is not free"
                raise _Fault(msg)

        if len(used) + len(unwritten) <= meta.last_page:
            raise BadPage(len(used))


def _has_flags(page: bytes, offsets: list[int]) -> bool:
    """Whether any record of a leaf has flags, as one with overflow pages has."""
    # The first offset is repeated because itemgetter returns a tuple only for two or
    # more items.
    pick = itemgetter(offsets[0], *offsets)
    return any(pick(page[_FLAGS_AT:]))


def _key(page: bytes, at: int) -> bytes:
    start = at + NODE_HEAD.size
    return page[start : start + NODE_HEAD.unpack_from(page, at)[2]]


def _is_ascending(keys: list[bytes]) -> bool:
    return all(map(lt, keys, keys[1:], strict=False))
