"""Check the structure of the LMDB file before LMDB relies on it.

Records have checksums, but LMDB's pages have none. Damage there can hide records, crash
the process, or make a checkpoint overwrite pages that are in use. The check does not
read the pages that hold only payloads, which are most of a large file.
"""

from __future__ import annotations

import sys
from collections.abc import Collection
from itertools import pairwise
from operator import itemgetter
from pathlib import Path
from typing import Final

from felixresp.storage.base import Corrupt
from felixresp.storage.local.lmdb_pages import (
    BIG,
    BRANCH,
    DEPTH_MAX,
    LEAF,
    META_PAGES,
    NO_PAGE,
    NODE_HEAD,
    NUMBER,
    PAGE_HEAD,
    BadPage,
    Meta,
    Pages,
    Tree,
    parse_node,
    parse_page,
)
from felixresp.storage.local.lmdb_rollback import is_save_point
from felixresp.storage.local.lmdb_tables import PAYLOADS, SLICES, STATE

_KEY_FLAGS, _INTEGER_KEYS = 0x7E, 0x08  # A tree's flags that decide on its layout.
_FLAGS_AT: Final = 4  # In a record's header.
_ABOVE_ALL: Final = b"\xff" * 512  # Longer than any key.


class _Fault(Exception):
    """The text says what is wrong."""


def check_structure(database: Path, names: Collection[str], *, whole: bool) -> None:
    """Check the meta pages and the list of tables, and if ``whole``, all trees.

    Raises Corrupt, OSError.
    """
    if not database.exists():
        return
    with database.open("rb") as file:
        pages = Pages(file.fileno())
        metas = pages.metas()
        if not all(meta.is_valid for meta in metas):
            return  # LMDB refuses it, unless it is empty or has another layout.
        meta = max(metas, key=lambda each: each.commit)
        try:
            tables = _tables(database, pages, meta)
            _check_metas(pages, meta, tables)
            _check_names(tables, names)
            if whole:
                _Walk(pages, meta).check(tables)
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
    """Return the tables, if the first one that felixresp creates is among them."""
    flags = {
        node.key: node.flags for *_, nodes in pages.walk(meta.main) for node in nodes
    }
    if flags and not flags.get(STATE):
        raise not_ours(database, "it has no records of felixresp")
    return pages.tables(meta)


def _check_metas(pages: Pages, newer: Meta, tables: dict[bytes, Tree]) -> None:
    """Raise unless the meta pages have the last two commits. LMDB takes the higher
    number, and so would go back to the older commit without a word."""
    metas, at = pages.metas(), newer.commit % META_PAGES
    if (
        metas[at] != newer
        or newer.free.page_bytes != pages.page_bytes
        or metas[0].free.page_bytes != pages.page_bytes
        or newer.free.flags & _KEY_FLAGS != _INTEGER_KEYS
    ):
        raise BadPage(metas.index(newer))
    if metas[1 - at].commit >= newer.commit - 1:
        return
    # A rollback that was interrupted has written back only one of them.
    for _, page, nodes in pages.walk(tables.get(STATE, newer.main)):
        for record in (pages.data(page, node) for node in nodes):
            if is_save_point(STATE, record) and pages.page(1 - at) in record:
                return
    msg = "its meta pages disagree"
    raise _Fault(msg)


def _check_names(tables: Collection[bytes], names: Collection[str]) -> None:
    """Raise if a table was renamed, as it would be created again, empty. An earlier
    release has only fewer tables, and a later one only more."""
    found = {name.decode("latin-1") for name in tables}
    if found.difference(names) and (absent := set(names) - found):
        msg = f"it lacks the table {min(absent)}"
        raise _Fault(msg)


class _Walk:
    """Checks that each tree is in order and whole, and that no page has two uses."""

    def __init__(self, pages: Pages, meta: Meta) -> None:
        self._pages = pages
        self._meta = meta
        written = pages.size_bytes // pages.page_bytes
        self._used = bytearray(min(written, meta.last_page + 1))

    def check(self, tables: dict[bytes, Tree]) -> None:
        self._use(0, META_PAGES)
        for name, tree in {b"": self._meta.main, **tables}.items():
            self._check_tree(name.decode("latin-1"), tree)
        self._check_free_list()

    def _use(self, first: int, count: int = 1) -> None:
        used, end = self._used, first + count
        if end > len(used) or used.find(1, first, end) >= 0:
            raise BadPage(first)
        used[first:end] = b"\1" * count

    def _check_tree(self, name: str, tree: Tree) -> None:
        if (
            tree.flags
            or tree.depth > DEPTH_MAX
            or (tree.root == NO_PAGE) != (tree.depth == 0)
        ):
            msg = f"in the header of the table {name!r}"
            raise _Fault(msg)
        found = 0
        # Each page with its depth, and the range of keys that its parent gives it.
        stack = [(tree.root, 1, b"", _ABOVE_ALL)] if tree.depth else []
        while stack:
            number, depth, low, high = stack.pop()
            self._use(number)
            if depth < tree.depth:
                flags, nodes = parse_page(self._pages.page(number), number)
                keys = [low, *(node.key for node in nodes[1:]), high]
                for node, (first, end) in zip(nodes, pairwise(keys), strict=True):
                    if flags != BRANCH or first >= end:
                        raise BadPage(number)
                    stack.append((node.child, depth + 1, first, end))
            elif name != SLICES or high is _ABOVE_ALL:  # New slices follow the last.
                found += self._check_leaf(name, number, low, high)
        if found != tree.entries and name != SLICES:
            msg = f"the table {name!r} has {found} records instead of {tree.entries}"
            raise _Fault(msg)

    def _check_leaf(self, name: str, number: int, low: bytes, high: bytes) -> int:
        """Check a leaf and note its overflow pages; return its number of records."""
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
        places = sorted(offsets)
        if places[0] != upper or places[-1] + NODE_HEAD.size > len(page):
            raise BadPage(number)
        # Loading verifies the other tables' keys and sizes, with each checksum.
        if name in (PAYLOADS, SLICES) or (name and _has_flags(page, offsets)):
            keys = self._check_records(number, page, offsets)
        else:
            keys = [parse_node(page, at).key for at in (offsets[0], offsets[-1])]
        if not low <= keys[0] <= keys[-1] < high or len(set(offsets)) < len(offsets):
            raise BadPage(number)
        return len(offsets)

    def _check_records(
        self, number: int, page: bytes, offsets: list[int]
    ) -> list[bytes]:
        """Check each record of a leaf, and return their keys. This is parse_page() for
        millions of records."""
        keys, ends, last = [], [], b""
        unpack, page_bytes = NODE_HEAD.unpack_from, len(page)
        for at in offsets:
            size, flags, key_bytes = unpack(page, at)
            data_at = at + NODE_HEAD.size + key_bytes
            key = page[data_at - key_bytes : data_at]
            end = data_at + (NUMBER.size if flags else size)
            if flags > BIG or key <= last or end > page_bytes:
                raise BadPage(number)
            if flags:
                (first,) = NUMBER.unpack_from(page, data_at)
                self._use(first, -((PAGE_HEAD.size + size) // -page_bytes))
            keys.append(last := key)
            ends.append(end + end % 2)
        if sorted(ends) != [*sorted(offsets)[1:], page_bytes]:
            raise BadPage(number)
        return keys

    def _check_free_list(self) -> None:
        pages, meta, commit = self._pages, self._meta, -1
        for number, page, nodes in pages.walk(meta.free):
            self._use(number)
            for node in nodes:
                if overflow := pages.overflow(page, node):
                    self._use(overflow.start, len(overflow))
                before, commit = commit, int.from_bytes(node.key, sys.byteorder)
                if len(node.key) != NUMBER.size or not before < commit <= meta.commit:
                    raise BadPage(number)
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
    """Whether a record of a leaf has flags, as a large one has, without a loop."""
    pick = itemgetter(offsets[0], *offsets)  # With two, it always returns a tuple.
    return any(pick(page[_FLAGS_AT:])) or any(pick(page[_FLAGS_AT + 1 :]))
