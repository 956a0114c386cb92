"""Copies a stream: its entries with their IDs, then its groups.

Entries only ever come at the end, so a run goes on after the last one that the target
has. What the source deleted since is deleted there too.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from felixresp.cli.copy.group_copy import GroupCopy
from felixresp.cli.copy.stream_info import StreamFacts, digest, groups_in, idmp_settings
from felixresp.cli.output.progress import Report
from felixresp.client.connection import checked
from felixresp.client.endpoint import Endpoint, pairs
from felixresp.client.errors import ReplyError
from felixresp.engine.ids import parse_id

Entry = tuple[bytes, Sequence[bytes]]

_PAGE_MAX = 1000
_PAGE_FIRST = 8  # Nothing is known yet of how large entries are.
_PAGE_BYTES = 4 * 2**20
# A stream that takes less memory goes as a whole between two felixresp.
_WHOLE_BYTES = 4 * 2**20
# Only DUMP has the idempotent IDs, which are worth holding up the source for longer.
_WHOLE_WITH_IIDS_BYTES = 64 * 2**20
_IDMP_DEFAULT = 100, 100
_NO_IIDS = (
    "the idempotent IDs (XADD IDMP), which no command lists; a job that a producer"
    " sends again is stored twice"
)
_NO_IDMP = "IDMP-DURATION and IDMP-MAXSIZE, which the target does not have"
_NO_SETTINGS = "settings, pauses and delays of groups, which only felixresp has"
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
        if new is not None and not self._continues(key, old, new):
            self._target.ask("DEL", key)  # The source has begun another stream.
            new = None
        known = {*old.groups, *groups_in(mark)}
        whole = (new is None or known.issuperset(new.groups)) and self._copy_whole(
            key, old
        )
        if not whole:
            self._copy_entries(key, old, new)
            self._copy_settings(key, old)
        there = new.groups if new is not None and not whole else {}
        for name, group in old.groups.items():
            self._groups.copy(key, name, group, there.get(name), old.last, whole=whole)
        for name in groups_in(mark):
            if name in there and name not in old.groups:
                self._target.ask("XGROUP", "DESTROY", key, name)
        if old.expire_ms >= 0:
            self._target.ask("PEXPIREAT", key, old.expire_ms)
        elif new is not None and new.expire_ms >= 0:
            self._target.ask("PERSIST", key)

    def _continues(self, key: bytes, old: StreamFacts, new: StreamFacts) -> bool:
        """Whether the source's stream can have grown out of the target's."""
        if parse_id(new.last) > parse_id(old.last) or new.added > old.added:
            return False
        if not old.length or parse_id(old.first) > parse_id(new.last):
            return True
        found = self._target.ask("XRANGE", key, old.first, old.first)
        return bool(found) and digest(*found[0][1]) == old.first_digest

    def _copy_whole(self, key: bytes, old: StreamFacts) -> bool:
        """With all that only felixresp knows of it: dead letters, delays, settings."""
        if not (self._source.is_felixresp and self._target.is_felixresp):
            return False
        limit = _WHOLE_WITH_IIDS_BYTES if old.iids else _WHOLE_BYTES
        try:
            if (self._source.ask("MEMORY", "USAGE", key) or 0) > limit:
                return False
            payload = self._source.ask("DUMP", key)
            if payload is None or len(payload) > limit:
                return False
            self._target.ask("RESTORE", key, 0, payload, "REPLACE")
        except ReplyError:  # RESTORE, for one, is in @dangerous.
            return False
        return True

    def _copy_settings(self, key: bytes, old: StreamFacts) -> None:
        if old.iids:
            self._report.omit(key, _NO_IIDS)
        if old.groups and self._source.is_felixresp and not self._target.is_felixresp:
            self._report.omit(key, _NO_SETTINGS)
        if old.idmp is None:
            return
        there = idmp_settings(pairs(self._target.ask("XINFO", "STREAM", key)))
        if there is None:
            if old.idmp != _IDMP_DEFAULT:
                self._report.omit(key, _NO_IDMP)
        elif there != old.idmp:
            duration, size = old.idmp
            words = "IDMP-DURATION", duration, "IDMP-MAXSIZE", size
            self._target.ask("XCFGSET", key, *words)

    def _copy_entries(
        self, key: bytes, old: StreamFacts, new: StreamFacts | None
    ) -> None:
        after = new.last if new is not None else b"0-0"
        added = 0
        for page in _pages(self._source, key, after, old.last):
            self._add(key, page)
            added += len(page)
        if new is None and not added:
            self._target.ask("XGROUP", "CREATE", key, _MAKER, 0, "MKSTREAM")
            self._target.ask("XGROUP", "DESTROY", key, _MAKER)
        if new is not None and new.length:
            self._delete(key, old, new, old.length - added)
        # XSETID of Redis 7.0 can leave the last ID below a deleted one.
        deleted = min(old.deleted, old.last, key=parse_id)
        counters = "ENTRIESADDED", old.added, "MAXDELETEDID", deleted
        self._target.ask("XSETID", key, old.last, *counters)

    def _add(self, key: bytes, page: Sequence[Entry]) -> None:
        replies = self._target.ask_all(
            [("XADD", key, id_, *fields) for id_, fields in page]
        )
        refused = [isinstance(reply, ReplyError) for reply in replies]
        if refused != sorted(refused):
            # An entry was taken after a refused one, and no XADD can fill that gap.
            self._target.ask("DEL", key)
        checked(replies)
        self._report.count("entries added", len(page))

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
    while after != last:  # A range that begins above the highest ID is an error.
        page = endpoint.ask("XRANGE", key, b"(" + after, last, "COUNT", count)
        if not page:
            return
        yield page
        after = page[-1][0]
        size = sum(len(word) for _, fields in page for word in fields)
        fitting = len(page) * _PAGE_BYTES // max(size, 1)
        count = max(min(fitting, count * 8, _PAGE_MAX), 1)
