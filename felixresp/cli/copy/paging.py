"""Size the pages and batches of a copy, so that no request stalls a server."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from felixresp.commands.glob import matches
from felixresp.tools.queries.endpoint import Endpoint

Entry = tuple[bytes, Sequence[bytes]]

PAGE_MAX = 1000
PAGE_FIRST = 8  # Start small: the size of the items is not yet known.
PAGE_BYTES = 4 * 2**20
_BATCH_BYTES = 8 * 2**20
_SCAN_COUNT = 1000


def next_count(count: int, size_bytes: int) -> int:
    """Return how many items to ask for, after a page of this count and size."""
    fitting = count * PAGE_BYTES // max(size_bytes, 1)
    return max(min(fitting, count * 8, PAGE_MAX), 1)


def matches_any(patterns: Sequence[bytes], key: bytes) -> bool:
    return any(matches(pattern, key) for pattern in patterns)


def key_pages(
    endpoint: Endpoint, patterns: Sequence[bytes]
) -> Iterator[Sequence[bytes]]:
    """Yield the keys that match any of the patterns. SCAN may put a key in two pages.
    Raises ReplyError."""
    for at, pattern in enumerate(patterns):
        earlier = patterns[:at]
        for page in _scan(endpoint, pattern):
            yield [key for key in page if not matches_any(earlier, key)]


def _scan(endpoint: Endpoint, pattern: bytes) -> Iterator[Sequence[bytes]]:
    cursor = b""
    while cursor != b"0":
        request = "SCAN", cursor or 0, "MATCH", pattern, "COUNT", _SCAN_COUNT
        cursor, keys = endpoint.ask(*request)
        yield list(dict.fromkeys(keys))


def entry_pages(
    endpoint: Endpoint, key: bytes, after: bytes, last: bytes
) -> Iterator[Sequence[Entry]]:
    """Yield the entries after ``after`` and up to ``last``, a few MiB at a time."""
    count = PAGE_FIRST
    while after != last:  # A range that begins above the highest ID is an error.
        page = endpoint.ask("XRANGE", key, b"(" + after, last, "COUNT", count)
        if not page:
            return
        yield page
        after = page[-1][0]
        size = sum(len(part) for _, fields in page for part in fields)
        count = next_count(len(page), size)


def key_batches(
    keys: Sequence[bytes], sizes: Mapping[bytes, int]
) -> Iterator[Sequence[bytes]]:
    """Yield batches of at most _BATCH_BYTES. A larger value is a batch of its own."""
    batch: list[bytes] = []
    bytes_left = _BATCH_BYTES
    for key in keys:
        if batch and sizes[key] > bytes_left:
            yield batch
            batch, bytes_left = [], _BATCH_BYTES
        batch.append(key)
        bytes_left -= sizes[key]
    if batch:
        yield batch
