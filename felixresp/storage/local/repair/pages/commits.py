"""Find the last commits of an LMDB file, also without its meta pages."""

from __future__ import annotations

import errno
import sys
from collections.abc import Iterator
from contextlib import suppress
from itertools import pairwise

from felixresp.storage.local.lmdb_pages import (
    BRANCH,
    LEAF,
    META_PAGES,
    NUMBER,
    OVERFLOW,
    PAGE_SIZES,
    TABLE,
    BadPage,
    Meta,
    Node,
    Pages,
    Tree,
    parse_meta,
    parse_page,
)
from felixresp.storage.local.lmdb_rollback import is_save_point
from felixresp.storage.local.lmdb_tables import STATE
from felixresp.storage.local.repair.pages.leaves import OVERFLOW_HEAD, LeafReader
from felixresp.storage.local.repair.report import DAMAGED, Report

_INTEGER_KEYS = 8  # The flags of the free list. No other tree has any.
_SEARCHED_MAX = 16  # So many free lists are tried, newest first.


class ReadablePages(Pages):
    """A file in which the blocks that the disk cannot read are zeros."""

    def read(self, offset: int, size: int) -> bytes:
        try:
            return super().read(offset, size)
        except OSError as error:
            if error.errno != errno.EIO:
                raise
        block, end = PAGE_SIZES[0], min(offset + size, self.size_bytes)
        edges = [offset, *range(offset - offset % block + block, end, block), end]
        if len(edges) == 2:
            return bytes(end - offset)
        return b"".join(self.read(at, stop - at) for at, stop in pairwise(edges))


def nodes_of(page: bytes, number: int, flags: int) -> list[Node]:
    """Return the nodes of a well-formed page with these flags; else none."""
    with suppress(BadPage):
        if OVERFLOW_HEAD.unpack_from(page)[1] == flags:
            return parse_page(page, number)[1]
    return []


def overflow_of(pages: Pages, page: bytes, node: Node) -> range:
    """Return a node's overflow pages, maybe more than it needs. Raises BadPage."""
    if not (needed := pages.overflow(page, node)):
        return needed
    first, flags, count = OVERFLOW_HEAD.unpack_from(pages.page(needed.start))
    has_header = (first, flags) == (needed.start, OVERFLOW)
    if not (has_header and len(needed) <= count <= pages.count - first):
        raise BadPage(needed.start)
    return range(first, first + count)


class Commit:
    """One version of the database. ``tables`` and ``free`` are None if unreadable."""

    def __init__(self, pages: Pages, meta: Meta) -> None:
        self.pages = pages
        self.meta = meta
        self.tables: dict[bytes, Tree] | None = None
        self.free: dict[int, memoryview] | None = None  # By the commit that freed them.
        with suppress(BadPage):
            self.tables = pages.tables(meta)
        with suppress(BadPage):
            self.free = dict(_free_records(pages, meta.free))

    def free_map(self) -> bytearray:
        """Return a byte for each page: 1 if it is free, 2 if this commit freed it."""
        found = bytearray(self.pages.count)
        for commit, numbers in (self.free or {}).items():
            for number in numbers:
                if number < len(found):
                    found[number] = 1 + (commit == self.meta.commit)
        return found

    def state(self) -> bytes:
        """Return the state's record or the save point, sealed; empty if unreadable."""
        if not self.tables or STATE not in self.tables:
            return b""
        page = self.pages.page(self.tables[STATE].root)
        return dict(LeafReader(self.pages, "state").search(page)).get(STATE, b"")

    def is_whole(self) -> bool:
        """Whether all trees are well-formed, and each page has exactly one use."""
        meta = self.meta
        if self.tables is None or self.free is None:
            return False

        trees = [meta.main, *self.tables.values()]
        if (
            any(tree.flags for tree in trees)
            or meta.free.page_bytes != self.pages.page_bytes
            or not meta.has_integer_keys
            or meta.last_page != self.counted_pages() - 1
            or meta.last_page >= self.pages.count + sum(map(len, self.free.values()))
            or list(self.free) != sorted(self.free)
            or max(self.free, default=0) > meta.commit
        ):
            return False
        return self._uses_each_page_once(self.free, [meta.free, *trees])

    def _uses_each_page_once(
        self, free: dict[int, memoryview], trees: list[Tree]
    ) -> bool:
        used = bytearray(self.meta.last_page + 1)
        try:
            for numbers in (*free.values(), *map(self.pages_of, trees)):
                for number in numbers:
                    if not META_PAGES <= number < len(used) or used[number]:
                        return False
                    used[number] = 1
        except BadPage:
            return False
        return used.count(0) == META_PAGES

    def counted_pages(self) -> int:
        trees = [self.meta.free, self.meta.main, *(self.tables or {}).values()]
        free = sum(map(len, (self.free or {}).values()))
        return META_PAGES + free + sum(tree.pages for tree in trees)

    def pages_of(self, tree: Tree) -> Iterator[int]:
        """Yield a tree's pages. Raises BadPage, also if its counts are wrong."""
        entries = 0
        for number, page, nodes in self.pages.walk(tree):
            yield number
            entries += len(nodes)
            for node in nodes:
                if node.flags:
                    yield from overflow_of(self.pages, page, node)
        if entries != tree.entries or bool(entries) != bool(tree.depth):
            raise BadPage(tree.root)


def _free_records(pages: Pages, tree: Tree) -> Iterator[tuple[int, memoryview]]:
    for number, page, nodes in pages.walk(tree):
        for node in nodes:
            overflow_of(pages, page, node)
            if (
                len(node.key) != NUMBER.size
                or node.size % NUMBER.size
                or node.flags > 1
            ):
                raise BadPage(number)

            data = pages.data(page, node).ljust(node.size or NUMBER.size, b"\0")
            words = memoryview(data).cast("Q")
            numbers = words[1 : words[0] + 1]
            if len(numbers) != words[0] or any(a <= b for a, b in pairwise(numbers)):
                raise BadPage(number)
            yield NUMBER.unpack(node.key)[0], numbers


def last_commits(pages: Pages, report: Report) -> tuple[Commit, Commit]:
    """Return the commit of the last checkpoint, and the commit before it."""
    last, before = _in_order(pages, pages.metas())
    if pages.count and not _are_consecutive(last, before):
        # A rollback writes both meta pages. If it was interrupted between the two, they
        # differ without any damage.
        if not (before.meta.is_valid and is_save_point(STATE, last.state())):
            report.add(DAMAGED, "data.mdb: a meta page")
        last = _search_commit(pages, last) or last

    # A save point marks an incomplete checkpoint. It holds the two meta pages from
    # before that checkpoint began.
    if is_save_point(STATE, state := last.state()):
        if not last.is_whole() or state not in _stored_states(last):
            report.add(DAMAGED, "data.mdb: an incomplete checkpoint")
        saved = [parse_meta(state[at:]) for at in (1, 1 + pages.page_bytes)]
        return _in_order(pages, saved)
    return last, before


def _stored_states(whole: Commit) -> list[bytes]:
    walk = whole.pages.walk((whole.tables or {})[STATE])
    return [
        whole.pages.data(page, node)
        for _, page, nodes in walk
        for node in nodes
        if node.key == STATE
    ]


def _in_order(pages: Pages, metas: list[Meta]) -> tuple[Commit, Commit]:
    before, last = sorted(metas, key=lambda meta: (meta.is_valid, meta.commit))
    return Commit(pages, last), Commit(pages, before)


def _are_consecutive(last: Commit, before: Commit) -> bool:
    number = last.meta.commit
    return (
        before.meta.is_valid
        and before.meta.commit == max(number - 1, 0)
        and before.meta.free[:2] == last.meta.free[:2]
        and number + 1 not in (before.free or ())
        and bool(last.tables or last.free or not number)
    )


def _search_commit(pages: Pages, known: Commit) -> Commit | None:
    """Find the newest whole commit that is not older than the ``known`` one.

    A free list's last key is the number of its commit. The pages of all earlier main
    tables are free in it, so a main table that is not free belongs to the same commit.
    """
    mains, lists = _find_roots(pages)
    for commit, root, depth in sorted(lists, reverse=True)[:_SEARCHED_MAX]:
        with suppress(BadPage):
            free = _free_tree(pages, root, depth)
            is_free = Commit(pages, known.meta._replace(free=free)).free_map()
            for main in [main for main in mains if not is_free[main.root]]:
                found = Commit(pages, Meta(free, main, 0, commit, is_valid=True))
                found.meta = found.meta._replace(last_page=found.counted_pages() - 1)

                # If the known commit has no readable tables, accept the found one even
                # if it is damaged, as long as its pages add up to the file's size.
                fits = not known.tables and found.counted_pages() == pages.count
                if commit >= max(known.free or [0]) and (fits or found.is_whole()):
                    return found
    return None


def _find_roots(pages: Pages) -> tuple[list[Tree], list[tuple[int, int, int]]]:
    """Scan all pages for what may be a main table, or the root of a free list."""
    mains: list[Tree] = []
    lists: list[tuple[int, int, int]] = []  # Commit, root and depth.
    parents: dict[int, list[int]] = {}  # The branch pages, by their last child.
    for number in range(META_PAGES, pages.count):
        page = pages.page(number)
        if nodes := nodes_of(page, number, BRANCH):
            parents.setdefault(nodes[-1].child, []).append(number)
        elif nodes := nodes_of(page, number, LEAF):
            commit = int.from_bytes(nodes[-1].key, sys.byteorder)
            if nodes[0].flags == TABLE:
                mains.append(Tree(0, 0, 1, 0, 1, 0, len(nodes), number))
            elif commit < 2**32:  # Our own keys are big-endian, and so read as huge.
                lists.append((commit, number, 1))

    # Each branch above such a leaf may be the root too. The loop also visits the items
    # that it appends.
    for commit, root, depth in lists:
        if depth < 4:
            lists.extend((commit, up, depth + 1) for up in parents.get(root, ()))
    return mains, lists


def _free_tree(pages: Pages, root: int, depth: int) -> Tree:
    """Describe the free list with this root. Raises BadPage."""
    tree = Tree(pages.page_bytes, _INTEGER_KEYS, depth, 0, 0, 0, 0, root)
    count = entries = 0
    for _, page, nodes in pages.walk(tree):
        count += 1 + sum(len(overflow_of(pages, page, node)) for node in nodes)
        entries += len(nodes)
    return tree._replace(leaf_pages=count, entries=entries)
