"""Read hashes, lists, sets and sorted sets in pages, and fingerprint their content.

Only ordinary commands are used, since Redis and felixresp cannot restore each other's
DUMP. A collection that changes between two pages is not read as of one moment.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any

from felixresp.cli.copy.expiry import compared_expiry_ms
from felixresp.cli.copy.paging import PAGE_BYTES, PAGE_FIRST, PAGE_MAX, next_count
from felixresp.tools.queries.connection import Request, checked, packed
from felixresp.tools.queries.endpoint import Endpoint, is_deleted

HASH, LIST, SET, ZSET = COLLECTIONS = b"hash", b"list", b"set", b"zset"
_SCANS = {HASH: "HSCAN", SET: "SSCAN", ZSET: "ZSCAN"}
_EXPIRY_READS = {HASH: ("HPEXPIRETIME", "FIELDS"), SET: ("SPEXPIRETIME", "MEMBERS")}
_PREFIX = b"#"
_MISSING = -2  # The expiry time of a key or field that does not exist.
_SUM_MASK = 2**128 - 1

# The arguments that add one member: (element,), (field, value) or (score, member).
Member = tuple[bytes, ...]


@dataclass(slots=True)
class Page:
    members: Sequence[Member]
    cursor: int  # Where the next page begins; 0 after the last.
    # When the fields of a hash or the members of a set expire, if they do.
    expiries: Mapping[bytes, int] = field(default_factory=dict)


@dataclass(slots=True)
class Collection:
    """A key with its first page, which for most keys is the only one."""

    endpoint: Endpoint
    key: bytes
    kind: bytes
    expire_ms: int
    first: Page

    def pages(self) -> Iterator[Page]:
        """Yield all pages. Raises ReplyError."""
        page = self.first
        yield page
        if not page.cursor:
            return

        # Stop at a list's present length, or a fast producer would keep the copy going.
        end = self.endpoint.ask("LLEN", self.key) if self.kind == LIST else 2**64
        while 0 < page.cursor < end:
            size = sum(len(part) for member in page.members for part in member)
            count = next_count(len(page.members), size)
            reply = self.endpoint.ask(
                *_request(self.key, self.kind, page.cursor, count)
            )
            page = _page(self.kind, page.cursor, count, reply)
            _read_expiries(self.endpoint, self.kind, {self.key: page})
            yield page

    def fingerprint(self) -> bytes:
        return self.content(self.pages()).fingerprint()

    def content(self, pages: Iterable[Page]) -> Content:
        content = Content(self)
        for page in pages:
            content.add(page)
        return content


class Content:
    """Builds a collection's fingerprint from its pages, as a sum of the members'
    hashes. The order of members counts only in a list."""

    def __init__(self, collection: Collection) -> None:
        self.count = 0
        self._kind = collection.kind
        expire_ms = compared_expiry_ms(collection.key, collection.expire_ms)
        self._persistent_sum = _hashed(collection.kind, expire_ms)
        # For members that expire: the sum of their hashes, their number and the
        # latest expiry.
        self._expiring_sum = self._expiring_count = self._latest_ms = 0

    def add(self, page: Page) -> None:
        for member in page.members:
            self.count += 1
            if self._kind == LIST:
                self._persistent_sum += _hashed(self.count, *member)
            elif self._kind == ZSET:
                # Normalize the score: servers format numbers differently, and -0 must
                # equal 0.
                self._persistent_sum += _hashed(repr(float(member[0]) + 0.0), member[1])
            elif expire_ms := page.expiries.get(member[0]):
                self._expiring_sum += _hashed(expire_ms, *member)
                self._expiring_count += 1
                self._latest_ms = max(self._latest_ms, expire_ms)
            else:
                self._persistent_sum += _hashed(*member)

    def fingerprint(self) -> bytes:
        sums = self._persistent_sum & _SUM_MASK, self._expiring_sum & _SUM_MASK
        numbers = *sums, self._expiring_count, self._latest_ms
        return _PREFIX + b"%x %x %d %d" % numbers


def is_collection_fingerprint(fingerprint: bytes) -> bool:
    return fingerprint.startswith(_PREFIX)


def is_as_noted(now: bytes, noted: bytes) -> bool:
    """Whether a collection is unchanged, except for members that have expired."""
    if now == noted or not is_collection_fingerprint(noted):
        return now == noted
    persistent, _, count, latest_ms = now.split()
    old_persistent, _, old_count, old_latest_ms = noted.split()
    return (
        persistent == old_persistent
        and int(count) < int(old_count)
        and int(latest_ms) <= int(old_latest_ms)
    )


def read_collections(
    endpoint: Endpoint,
    types: Mapping[bytes, bytes],
    sizes: Mapping[bytes, int],
) -> dict[bytes, Collection]:
    """Read the first page of those keys that exist, in one pipeline. ``sizes`` has
    their memory usage, where it is known. Raises ReplyError."""
    counts = {
        key: PAGE_MAX if 0 < sizes.get(key, 0) <= PAGE_BYTES else PAGE_FIRST
        for key, kind in types.items()
        if kind in COLLECTIONS
    }
    requests: list[Request] = []
    for key, count in counts.items():
        requests += _request(key, types[key], 0, count), ("PEXPIRETIME", key)
    replies = endpoint.ask_all(requests)

    found = {}
    for key, reply, expire_ms in zip(counts, replies[::2], replies[1::2], strict=True):
        if not is_deleted(reply) and checked([reply, expire_ms])[1] != _MISSING:
            page = _page(types[key], 0, counts[key], reply)
            found[key] = Collection(endpoint, key, types[key], expire_ms, page)

    for kind in _EXPIRY_READS:
        pages = {key: each.first for key, each in found.items() if each.kind == kind}
        _read_expiries(endpoint, kind, pages)
    return found


def _has_member_expiry(endpoint: Endpoint, kind: bytes) -> bool:
    """Whether single members of such a collection can expire on this server."""
    if kind == SET:
        return endpoint.has_set_member_expiry
    return kind == HASH and endpoint.has_field_expiry


def _request(key: bytes, kind: bytes, cursor: int, count: int) -> Request:
    if kind == LIST:
        return "LRANGE", key, cursor, cursor + count - 1
    return _SCANS[kind], key, cursor, "COUNT", count


def _page(kind: bytes, cursor: int, count: int, reply: Any) -> Page:
    if kind == LIST:
        return Page(list(zip(reply)), cursor + count if len(reply) == count else 0)
    following, words = int(reply[0]), reply[1]
    if kind == SET:
        return Page(list(zip(words)), following)
    names, values = words[::2], words[1::2]
    columns = (names, values) if kind == HASH else (values, names)
    return Page(list(zip(*columns, strict=True)), following)


def _read_expiries(
    endpoint: Endpoint, kind: bytes, pages: Mapping[bytes, Page]
) -> None:
    """Add the expiries to pages of hashes or sets, and remove what has expired."""
    if not (pages and _has_member_expiry(endpoint, kind)):
        return

    command, keyword = _EXPIRY_READS[kind]
    names = {key: [m[0] for m in page.members] for key, page in pages.items()}
    requests: list[Request] = [
        (command, key, keyword, len(fields), *fields)
        for key, fields in names.items()
        if fields
    ]

    keys = [key for key, fields in names.items() if fields]
    for key, times in zip(keys, checked(endpoint.ask_all(requests)), strict=True):
        page, expiries = pages[key], dict(zip(names[key], times, strict=True))
        page.members = [each for each in page.members if expiries[each[0]] != _MISSING]
        page.expiries = {name: ms for name, ms in expiries.items() if ms > 0}


def _hashed(*parts: bytes | str | int) -> int:
    return int.from_bytes(blake2b(packed(parts), digest_size=16).digest())
