"""Copies a stream: its entries with their IDs, then its groups.

Entries only ever come at the end, so a run goes on after the last one that the target
has. What the source deleted since is deleted there too.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from felixresp.engine.ids import parse_id
from felixresp.tools.client import Refused
from felixresp.tools.endpoint import Endpoint
from felixresp.tools.group_copy import GroupCopy
from felixresp.tools.report import Report
from felixresp.tools.stream_facts import StreamFacts, groups_in

Entry = tuple[bytes, Sequence[bytes]]

_PAGE_MAX = 1000
_PAGE_FIRST = 8  # Nothing is known yet of how large entries are.
_PAGE_BYTES = 4 * 2**20
# A stream that takes less memory goes as a whole between two felixresp.
_WHOLE_BYTES = 4 * 2**20
_MAKER = b"felixresp-copy"  # A group that exists only to make an empty stream.


class StreamCopy:
    def __init__(self, source: Endpoint, target: Endpoint, report: Report) -> None:
        self._source = source
        self._target = target
        self._report = report
        self._groups = GroupCopy(source, target, report)

    def copy(
        self, key: bytes, old: StreamFacts, new: StreamFacts | None, mark: bytes
    ) -> None:
        """Make the target's stream as the source's is; ``new`` is what it is like, and
        ``mark`` what it was like after the last run. Raises Refused."""
        if new is not None and parse_id(new.last) > parse_id(old.last):
            self._target.ask("DEL", key)  # The source has begun another stream.
            new = None
        known = {*old.groups, *groups_in(mark)}
        whole = (new is None or known.issuperset(new.groups)) and self._copy_whole(key)
        if not whole:
            self._copy_entries(key, old, new)
        there = new.groups if new is not None and not whole else {}
        for name, group in old.groups.items():
            self._groups.copy(key, name, group, there.get(name), whole=whole)
        for name in groups_in(mark):
            if name in there and name not in old.groups:
                self._target.ask("XGROUP", "DESTROY", key, name)
        if old.expire_ms >= 0:
            self._target.ask("PEXPIREAT", key, old.expire_ms)
        elif new is not None and new.expire_ms >= 0:
            self._target.ask("PERSIST", key)

    def _copy_whole(self, key: bytes) -> bool:
        """With all that only felixresp knows of it: dead letters, delays, settings."""
        if not (self._source.is_felixresp and self._target.is_felixresp):
            return False
        if (self._source.ask("MEMORY", "USAGE", key) or 0) > _WHOLE_BYTES:
            return False
        payload = self._source.ask("DUMP", key)
        if payload is None:
            return False
        self._target.ask("RESTORE", key, 0, payload, "REPLACE")
        return True

    def _copy_entries(
        self, key: bytes, old: StreamFacts, new: StreamFacts | None
    ) -> None:
        if new is None and not old.length:
            self._target.ask("XGROUP", "CREATE", key, _MAKER, 0, "MKSTREAM")
            self._target.ask("XGROUP", "DESTROY", key, _MAKER)
        after = new.last if new is not None else b"0-0"
        added = 0
        for page in _pages(self._source, key, after, old.last):
            replies = self._target.ask_all(
                [("XADD", key, id_, *fields) for id_, fields in page]
            )
            _raise_refused(replies)
            added += len(page)
            self._report.count("entries added", len(page))
        if new is not None and new.length:
            self._delete(key, old, new, old.length - added)
        counters = "ENTRIESADDED", old.added, "MAXDELETEDID", old.deleted
        self._target.ask("XSETID", key, old.last, *counters)

    def _delete(
        self, key: bytes, old: StreamFacts, new: StreamFacts, expected: int
    ) -> None:
        """What the source has no more of ``new``, of which ``expected`` are left there.
        Mostly the oldest entries are gone: so the search begins there, and ends when it
        has found all."""
        end = ("MINID", old.first) if old.length else ("MAXLEN", 0)
        trimmed = self._target.ask("XTRIM", key, end[0], "=", end[1])
        surplus = new.length - trimmed - expected
        self._report.count("entries deleted", trimmed)
        for page in _pages(self._target, key, b"0-0", new.last):
            if surplus <= 0:
                return
            limits = page[0][0], page[-1][0]
            kept = {id_ for id_, _ in self._source.ask("XRANGE", key, *limits)}
            gone = [id_ for id_, _ in page if id_ not in kept]
            if gone:
                self._target.ask("XDEL", key, *gone)
                self._report.count("entries deleted", len(gone))
                surplus -= len(gone)


def _pages(
    endpoint: Endpoint, key: bytes, after: bytes, last: bytes
) -> Iterator[Sequence[Entry]]:
    """The entries above ``after`` up to ``last``, a few MiB at a time."""
    count = _PAGE_FIRST
    while True:
        page = endpoint.ask("XRANGE", key, b"(" + after, last, "COUNT", count)
        if not page:
            return
        yield page
        after = page[-1][0]
        size = sum(len(word) for _, fields in page for word in fields)
        fitting = len(page) * _PAGE_BYTES // max(size, 1)
        count = max(min(fitting, count * 8, _PAGE_MAX), 1)


def _raise_refused(replies: Sequence[object]) -> None:
    for reply in replies:
        if isinstance(reply, Refused):
            raise reply
