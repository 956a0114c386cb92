"""Read the pages of an LMDB 0.9 file without LMDB, which may crash on a damaged one.

The file begins with two meta pages, of which the one with the higher commit counts. It
points to two B-trees: the free list, and the main table, whose records describe the
named tables. The layout here is that of 64-bit systems.
"""

from __future__ import annotations

import mmap
import os
from collections.abc import Iterator
from struct import Struct
from typing import Final, NamedTuple

BRANCH, LEAF, OVERFLOW, META = 1, 2, 4, 8  # A page's flags.
BIG, TABLE = 1, 2  # A node's flags: its data is on overflow pages, or is a Tree.
META_PAGES: Final = 2
NO_PAGE: Final = 2**64 - 1  # The root of an empty tree.
DEPTH_MAX: Final = 32
NUMBER: Final = Struct("=Q")
# Fields: the page's number, flags, where its nodes' offsets end and its nodes begin.
PAGE_HEAD: Final = Struct("=Q2xHHH")
NODE_HEAD: Final = Struct("=IHH")  # Fields: size of the data, flags, size of the key.
TREE: Final = Struct("=IHHQQQQQ")
# Fields: magic, version, free list, main table, last page and commit.
_META: Final = Struct("=II16x48s48sQQ")
MAGIC, _VERSION = 0xBEEFC0DE, 1
_KEY_FLAGS, _INTEGER_KEYS = 0x7E, 0x08  # A tree's flags that decide on its layout.
PAGE_SIZES: Final = (4096, 8192, 16384, 32768)


class BadPage(Exception):
    """A page is missing, or is not what its tree needs. The argument is its number."""


class Tree(NamedTuple):
    page_bytes: int  # Set only in the free list's tree.
    flags: int
    depth: int
    branch_pages: int
    leaf_pages: int
    overflow_pages: int
    entries: int
    root: int

    @property
    def pages(self) -> int:
        return self.branch_pages + self.leaf_pages + self.overflow_pages


class Meta(NamedTuple):
    free: Tree
    main: Tree
    last_page: int
    commit: int
    is_valid: bool  # Whether LMDB accepts the page; it has no checksum.

    @property
    def has_integer_keys(self) -> bool:
        """Whether the free list has integer keys, as it must. Its other flags only say
        how the file was created, and are ignored."""
        return self.free.flags & _KEY_FLAGS == _INTEGER_KEYS


class Node(NamedTuple):
    """A record of a leaf, or a branch's pointer to a child."""

    size: int
    flags: int
    key: bytes
    data_at: int  # Offset in the page.

    @property
    def child(self) -> int:
        return self.size | self.flags << 32

    @property
    def end(self) -> int:
        """In a leaf: the offset of the next node."""
        end = self.data_at + (NUMBER.size if self.flags & BIG else self.size)
        return end + end % 2


def parse_meta(page: bytes) -> Meta:
    page = page.ljust(PAGE_HEAD.size + _META.size, b"\0")
    magic, version, free, main, last, commit = _META.unpack_from(page, PAGE_HEAD.size)
    is_meta = bool(PAGE_HEAD.unpack_from(page)[1] & META)
    is_valid = is_meta and (magic, version) == (MAGIC, _VERSION)
    return Meta(parse_tree(free), parse_tree(main), last, commit, is_valid)


def parse_tree(data: bytes) -> Tree:
    return Tree(*TREE.unpack(data))


def parse_node(page: bytes, at: int) -> Node:
    size, flags, key_bytes = NODE_HEAD.unpack_from(page, at)
    at += NODE_HEAD.size
    return Node(size, flags, page[at : at + key_bytes], at + key_bytes)


def parse_page(page: bytes, number: int) -> tuple[int, list[Node]]:
    """Return the flags and nodes of a branch or a leaf. Raises BadPage unless the nodes
    fill the end of the page exactly, as LMDB keeps them."""
    own, flags, lower, upper = PAGE_HEAD.unpack_from(page)
    is_bounded = PAGE_HEAD.size < lower <= upper <= len(page) and lower % 2 == 0
    if own != number or flags not in (BRANCH, LEAF) or not is_bounded:
        raise BadPage(number)

    offsets = memoryview(page)[PAGE_HEAD.size : lower].cast("H")
    nodes: dict[int, Node] = {}
    for at in sorted(offsets):
        if at != upper or at + NODE_HEAD.size > len(page):
            raise BadPage(number)
        node = nodes[at] = parse_node(page, at)
        upper = node.end if flags == LEAF else node.data_at + node.data_at % 2

    if upper != len(page):
        raise BadPage(number)
    return flags, [nodes[at] for at in offsets]


class Pages:
    """The pages of an open file. Reading raises OSError."""

    def __init__(self, file: int) -> None:
        self._file = file
        self.size_bytes = os.fstat(file).st_size
        self.page_bytes = self._find_page_bytes()
        self.count = -(-self.size_bytes // self.page_bytes)

    def _find_page_bytes(self) -> int:
        """Find the page size by the offset of the second meta page, or else take it
        from the first meta page."""
        for size in PAGE_SIZES:
            if parse_meta(self.read(size, PAGE_SIZES[0])).is_valid:
                return size
        size = parse_meta(self.read(0, PAGE_SIZES[0])).free.page_bytes
        return size if size in PAGE_SIZES else min(mmap.PAGESIZE, PAGE_SIZES[-1])

    def read(self, offset: int, size: int) -> bytes:
        """Return as many of these bytes as the file has."""
        size = min(size, self.size_bytes - offset)
        return os.pread(self._file, size, offset) if size > 0 else b""

    def page(self, number: int) -> bytes:
        """Return a page, with zeros for what the file lacks."""
        size = self.page_bytes
        return self.read(number * size, size).ljust(size, b"\0")

    def metas(self) -> list[Meta]:
        return [parse_meta(self.page(number)) for number in range(META_PAGES)]

    def overflow(self, page: bytes, node: Node) -> range:
        """Return the overflow pages that the data of a leaf's node needs."""
        if not node.flags & BIG:
            return range(0)
        (first,) = NUMBER.unpack_from(page, node.data_at)
        return range(first, first - (PAGE_HEAD.size + node.size) // -self.page_bytes)

    def data(self, page: bytes, node: Node) -> bytes:
        """Return the data of a leaf's node."""
        if pages := self.overflow(page, node):
            return self.read(pages.start * self.page_bytes + PAGE_HEAD.size, node.size)
        return page[node.data_at : node.data_at + node.size]

    def walk(self, tree: Tree) -> Iterator[tuple[int, bytes, list[Node]]]:
        """Yield each page of a tree in key order: its number, its bytes and, of a leaf,
        its nodes. Raises BadPage."""
        stack = [] if tree.root == NO_PAGE else [(tree.root, 1)]
        budget = self.count  # A limit, because damage may have made a cycle.
        while stack:
            number, depth = stack.pop()
            page = self.page(number)
            flags, nodes = parse_page(page, number)
            budget -= 1
            if (
                (flags == LEAF) != (depth == tree.depth)
                or depth > DEPTH_MAX
                or not budget
            ):
                raise BadPage(number)

            if flags == BRANCH:
                stack += [(node.child, depth + 1) for node in reversed(nodes)]
            yield number, page, nodes if flags == LEAF else []

    def tables(self, meta: Meta) -> dict[bytes, Tree]:
        """Return the named tables. Raises BadPage."""
        found = {}
        for number, page, nodes in self.walk(meta.main):
            for node in nodes:
                if (node.flags, node.size) != (TABLE, TREE.size):
                    raise BadPage(number)
                found[node.key] = parse_tree(self.data(page, node))
        return found

    def free_pages(self, meta: Meta) -> Iterator[int]:
        """Yield the pages in the free list. Raises BadPage."""
        for number, page, nodes in self.walk(meta.free):
            for node in nodes:
                data = self.data(page, node)
                if not data or len(data) % NUMBER.size or node.flags & ~BIG:
                    raise BadPage(number)
                numbers = memoryview(data).cast("Q")  # The first is their count.
                if numbers[0] >= len(numbers):
                    raise BadPage(number)
                yield from numbers[1 : numbers[0] + 1]
