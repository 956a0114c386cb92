"""Copy the readable records of one commit, and note where records are missing.

A leaf to which no tree leads is an *orphan*. If the free list is intact, the orphans
are exactly the live pages below a damaged one. Otherwise they may be outdated.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, pairwise
from typing import NamedTuple

from felixresp.storage.formats import records
from felixresp.storage.local.lmdb_pages import (
    BRANCH,
    LEAF,
    META_PAGES,
    NO_PAGE,
    NODE_HEAD,
    NUMBER,
    BadPage,
    Node,
    Tree,
)
from felixresp.storage.local.lmdb_rollback import is_save_point
from felixresp.storage.local.lmdb_tables import PAYLOADS, SLICES
from felixresp.storage.local.repair.pages.commits import Commit, nodes_of, overflow_of
from felixresp.storage.local.repair.pages.leaves import LeafReader, Row
from felixresp.storage.local.repair.pages.payloads import (
    drop_unused_slices,
    find_payloads,
)
from felixresp.storage.local.repair.pages.shapes import table_of
from felixresp.storage.local.repair.report import DAMAGED, Progress, Report
from felixresp.storage.local.repair.tables import NAMES, Tables

_END = b"\xff" * 64  # Above every key.
_SAMPLES = 5  # Records of a page that decide about its table.


class Span(NamedTuple):
    """The keys from ``low`` on, and below ``high``."""

    low: bytes = b""
    high: bytes = _END

    def has(self, key: bytes) -> bool:
        return self.low <= key < self.high


class Salvage:
    """Copies a commit's records into ``tables``. Raises StoreError for records of
    another release."""

    def __init__(
        self, commit: Commit, tables: Tables, report: Report, progress: Progress
    ) -> None:
        self.tables = tables
        # By table, in order: where records may be missing or outdated.
        self.holes: dict[str, list[Span]] = {name: [] for name in NAMES}
        self.remains: dict[bytes, bytes] = {}  # Damaged records of values, unverified.
        self.outdated: set[bytes] = set()  # Values with records that may be outdated.

        # The values with records from pages that have lost their header, in the table
        # that is being copied.
        self._headerless: set[bytes] = set()
        # By table and key: the key before it on the same orphan page, which proves that
        # no record is lost between the two.
        self._previous: dict[tuple[str, bytes], bytes] = {}

        self._commit = commit
        self._pages = commit.pages
        self._report = report
        self._progress = progress
        named = (commit.tables or {}).items()
        self._trees = {name.decode("latin-1"): tree for name, tree in named}
        if self._trees.keys() > set(NAMES):  # A later release has left empty tables.
            self._trees = {name: self._trees[name] for name in NAMES}

        self._is_read = bytearray(self._pages.count)
        self._is_free = commit.free_map()
        self._is_disputed = bytearray(self._pages.count)

    def missing(self, name: str) -> int | None:
        """Return how many records the table lacks, if that is known."""
        tree = self._trees.get(name)
        return (
            tree.entries - self.tables.count(name)
            if tree and not self.outdated
            else None
        )

    def holes_under(self, name: str, prefix: bytes) -> Iterator[Span]:
        holes = self.holes[name]
        first = bisect_right(holes, prefix, key=lambda hole: hole.high)
        for at in range(first, len(holes)):
            if holes[at].low[: len(prefix)] > prefix:
                return
            yield holes[at]

    def may_lack(self, name: str, key: bytes) -> bool:
        return any(hole.has(key) for hole in self.holes_under(name, key))

    def may_lack_between(self, name: str, span: Span, *, by_orphans: bool) -> bool:
        """Whether a record in the span may be missing or outdated.

        The span must end at a record's key. With ``by_orphans``, keys that are
        neighbours on an orphan page rule that out. This holds only if records are added
        in the order of their keys.
        """
        holes = self.holes[name]
        at = bisect_right(holes, span.low, key=lambda hole: hole.high)
        if at == len(holes) or holes[at].low >= span.high:
            return False
        key = span.high
        while by_orphans and key > span.low and (name, key) in self._previous:
            key = self._previous[name, key]
        return key > span.low

    def earlier(self, name: str) -> Iterator[Row]:
        """Yield earlier versions of the table's missing records, from unused pages."""
        reader = LeafReader(self._pages, name)
        for number in range(self._pages.count) if self.holes[name] else ():
            if not self._is_read[number] and self._table_at(number) == name:
                page = self._pages.page(number)
                for node in nodes_of(page, number, LEAF):
                    in_hole = self.may_lack(name, node.key)
                    is_missing = in_hole and not self.tables.get(name, node.key)
                    if is_missing and (row := reader.intact(page, node)):
                        yield node.key, row[1][: -records.CHECK_BYTES]

    def copy(self, before: Commit) -> None:
        """Copy all tables. The commit ``before`` helps to judge the free list."""
        orphans: dict[str, list[int]] = {}
        is_whole = self._commit.is_whole() and self._trees.keys() <= set(NAMES)
        if not is_whole:
            self._report.add(DAMAGED, "data.mdb: the structure of its pages")
            orphans = self._find_orphans(before)

        for name in NAMES:
            if name in self._trees:
                self._copy_tree(name, orphans.setdefault(name, []))
            elif not is_whole and (name in orphans or not self._trees):
                self.holes[name].append(Span())
            self._adopt_orphans(name, orphans.get(name, []))

        # If no page but the list of tables is damaged, every record was found. Then a
        # table without a tree need not count as one large hole.
        if not is_whole and self._is_all_read():
            for name in set(NAMES).difference(self._trees):
                self.holes[name] = [hole for hole in self.holes[name] if hole != Span()]
        for name, holes in self.holes.items():
            self.holes[name] = _merged(holes)

        if self.holes[PAYLOADS]:
            numbers = range(self._pages.count)
            unused = (n for n in numbers if not (self._is_read[n] or self._is_free[n]))
            find_payloads(self._pages, unused, self.tables, self._progress)
        if not self._report.is_empty:
            drop_unused_slices(self.tables)

    def _leaves(self, tree: Tree) -> Iterator[tuple[int, Span, int]]:
        """Yield the number, the span of keys and the depth of each page in the tree
        that is not an intact branch."""
        stack = [] if tree.root == NO_PAGE else [(tree.root, Span(), 1)]
        branches = set()
        while stack:
            number, span, depth = stack.pop()
            nodes = nodes_of(self._pages.page(number), number, BRANCH)
            if not nodes or number in branches or self._is_disputed[number]:
                yield number, span, depth
                continue

            branches.add(number)
            edges = [span.low, *(node.key for node in nodes[1:]), span.high]
            for at in reversed(range(len(nodes))):
                stack.append((nodes[at].child, Span(*edges[at : at + 2]), depth + 1))

    def _find_orphans(self, before: Commit) -> dict[str, list[int]]:
        """Return the orphans by table.

        A page is *disputed* if it has two uses: the trees lead to it twice, or they
        lead to it although it is surely free. Such a page counts as an orphan too.
        """
        commit, count = self._commit, self._pages.count
        # A page is surely free if the two commits' free lists agree: the last commit
        # freed it (2) and it was in use before, or found it free (1) and it was free
        # before. Mark each such page, since no tree should lead to it.
        was_free = before.free_map()
        for number, free in enumerate(self._is_free):
            lists_agree = (free == 1) == bool(was_free[number])
            self._is_disputed[number] = bool(free) and lists_agree

        root = commit.meta.main.root
        is_root_disputed = root < count and self._is_disputed[root]
        if is_root_disputed or self._trees.keys() - set(NAMES):
            self._trees = {}

        is_reached = bytearray(count)
        leaves = chain.from_iterable(map(self._leaves, self._trees.values()))
        for number, _, _ in leaves:
            if number < count:
                self._is_disputed[number] |= is_reached[number]
                is_reached[number] = 1

        end = min(count, commit.meta.last_page + 1) if commit.free else count
        orphans: dict[str, list[int]] = {}
        for number in reversed(range(META_PAGES, end)):
            is_orphan = (
                self._is_disputed[number]
                if is_reached[number]
                else not self._is_free[number]
            )
            if is_orphan and (name := self._table_at(number)):
                orphans.setdefault(name, []).append(number)
        return orphans

    def _table_at(self, number: int) -> str:
        self._progress("pages searched")
        page = self._pages.page(number)
        nodes = nodes_of(page, number, LEAF)[:_SAMPLES]
        return table_of((node.key, self._pages.data(page, node)) for node in nodes)

    def _copy_tree(self, name: str, orphans: list[int]) -> None:
        tree = self._trees[name]
        for number, span, depth in self._leaves(tree):
            page = self._pages.page(number)
            nodes = nodes_of(page, number, LEAF)

            if number >= self._pages.count or self._is_disputed[number]:
                self._note_hole(name, span)
            elif not nodes:
                self._note_hole(name, span)
                if depth == tree.depth:
                    self._search_leaf(name, number, span)
            elif span.has(nodes[0].key) and span.has(nodes[-1].key):
                self._copy_leaf(name, number, span, nodes)
            else:  # A key is damaged, here or in a branch, or the page is misplaced.
                self._note_hole(name, span)
                if self._table_at(number) in (name, ""):
                    orphans.append(number)

    def _note_hole(self, name: str, span: Span) -> None:
        self._report.add(DAMAGED, f"data.mdb: a page of the table {name}")
        self.holes[name].append(span)

    def _search_leaf(self, name: str, number: int, span: Span) -> None:
        page = self._pages.page(number)
        (stated,) = NUMBER.unpack_from(page)
        if stated and (stated ^ number).bit_count() > 1 and stated < self._pages.count:
            return  # Another page was written in its place.
        rows = LeafReader(self._pages, name, self.tables.joined).search(page)
        for key, data in rows:
            # The unused middle of a page may have old records, also of other tables.
            if span.has(key) and table_of([(key, data)]) == name:
                self._add(name, key, data)
                if stated != number and name != SLICES:
                    self._headerless.add(key[:8])

    def _copy_leaf(self, name: str, number: int, span: Span, nodes: list[Node]) -> None:
        reader = LeafReader(self._pages, name, self.tables.joined)
        page, low, is_lost = self._pages.page(number), span.low, False
        self._is_read[number] = 1

        for node in nodes:
            if not (row := reader.intact(page, node)):
                node_at = node.data_at - len(node.key) - NODE_HEAD.size
                row = reader.corrected(page, node_at)
                what = "a flipped bit, which is corrected, in " if row else ""
                self._report.add(
                    DAMAGED, f"data.mdb: {what}a record of the table {name}"
                )
            elif node.flags:
                self._is_read[self._pages.overflow(page, node).start] = 1

            if row:
                if is_lost:
                    self.holes[name].append(Span(low, row[0]))
                self._add(name, *row)
                low = row[0] + b"\0"
            elif name == "values" and (remains := reader.unverified(page, node)):
                self.remains[node.key] = remains[1][: len(page)]
            is_lost = not row
        if is_lost:
            self.holes[name].append(Span(low, span.high))

    def _add(self, name: str, key: bytes, data: bytes) -> bool:
        self._progress("records read")
        if name == "state" and is_save_point(key, data):
            return False
        if name != SLICES:
            record = self.tables.joined(data) if name == PAYLOADS else data
            records.require_known(record[0], "data.mdb")
        return self.tables.add(name, key, data)

    def _adopt_orphans(self, name: str, orphans: list[int]) -> None:
        """Fill the table's holes from orphans, and close them if nothing is missing."""
        tree, holes = self._trees.get(name), self.holes[name]
        # A table without holes must have as many records as its tree says. But if there
        # are no orphans and only one bit differs, the count itself is taken to be
        # damaged.
        wrong_bits = (tree.entries ^ self.tables.count(name)).bit_count() if tree else 0
        if not holes and wrong_bits > (0 if orphans else 1):
            self._note_hole(name, Span())

        is_current = True
        for number in sorted(orphans, key=self._is_free.__getitem__) if holes else ():
            if is_current and tree and tree.entries == self.tables.count(name):
                break
            nodes = nodes_of(self._pages.page(number), number, LEAF)
            if self._commit.free and not self._is_free[number]:
                self._copy_leaf(name, number, Span(b"\0"), nodes)
            elif name != "state":
                # An outdated state is never copied: the journal would be replayed from
                # too early, and repeat changes.
                is_current = False
                self._copy_outdated(name, number, nodes)
            if name in ("nodes", PAYLOADS):
                self._note_neighbours(name, number, nodes)

        if is_current and tree and tree.entries == self.tables.count(name):
            holes.clear()
        else:
            self.outdated |= self._headerless
        self._headerless.clear()

    def _note_neighbours(self, name: str, number: int, nodes: list[Node]) -> None:
        page = self._pages.page(number)
        for node, following in pairwise(nodes):
            stored = self.tables.raw(name, node.key)
            with suppress(BadPage):
                is_stored = stored and stored == self._pages.data(page, node)
                if is_stored and node.key < following.key:
                    self._previous[name, following.key] = node.key

    def _copy_outdated(self, name: str, number: int, nodes: list[Node]) -> None:
        reader = LeafReader(self._pages, name, self.tables.joined)
        page = self._pages.page(number)
        for node in nodes:
            if self.may_lack(name, node.key) and (row := reader.intact(page, node)):
                if name == PAYLOADS:  # Keep the longer version: a node only grows.
                    size = len(self.tables.joined(row[1])) - records.CHECK_BYTES
                    if size > len(self.tables.get(name, node.key)):
                        self.tables.delete(name, node.key)
                if self._add(name, *row) and name != SLICES:
                    self.outdated.add(node.key[:8])

    def _is_all_read(self) -> bool:
        """Whether the main table's page is the only live one that may be damaged."""
        meta = self._commit.meta
        if not self._commit.free or meta.last_page >= self._pages.count:
            return False

        is_known = self._is_free[: meta.last_page + 1]
        for number in range(META_PAGES, len(is_known)):
            if is_known[number]:
                continue
            page = self._pages.page(number)
            nodes = nodes_of(page, number, LEAF)
            is_known[number] = bool(
                nodes or nodes_of(page, number, BRANCH) or number == meta.main.root
            )
            with suppress(BadPage, IndexError):
                for node in nodes:
                    for other in overflow_of(self._pages, page, node):
                        is_known[other] = 1
        return all(is_known[META_PAGES:])


def _merged(spans: list[Span]) -> list[Span]:
    merged: list[Span] = []
    for span in sorted(spans):
        if merged and span.low <= merged[-1].high:
            merged[-1] = Span(merged[-1].low, max(span.high, merged[-1].high))
        else:
            merged.append(span)
    return merged
