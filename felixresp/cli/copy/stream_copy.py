"""Copy a stream: its entries with their IDs, then its groups.

Streams are append-only, so a run resumes after the target's last entry. Entries that
the source has deleted since the last run are deleted in the target too.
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
_PAGE_FIRST = 8  # Start small: the size of the entries is not yet known.
_PAGE_BYTES = 4 * 2**20
# Between two felixresp servers, a smaller stream is copied with DUMP and RESTORE.
_DUMP_MAX_BYTES = 4 * 2**20
# Only DUMP includes the idempotent IDs, which justify stalling the source for longer.
_DUMP_WITH_IIDS_MAX_BYTES = 64 * 2**20
_IDMP_DEFAULT = 100, 100
_NO_IIDS = (
    "without the idempotent IDs (XADD IDMP), which no command lists; a job that a"
    " producer resends is stored twice"
)
_NO_IDMP = "without IDMP-DURATION and IDMP-MAXSIZE, which the target does not support"
_NO_SETTINGS = "without group settings, pauses and delays, which only felixresp has"
_TEMPORARY_GROUP = b"felixresp-copy"  # Created only to make an empty stream.


class StreamCopy:
    def __init__(self, source: Endpoint, target: Endpoint, report: Report) -> None:
        self._source = source
        self._target = target
        self._report = report
        self._groups = GroupCopy(source, target, report)

    def copy(
        self, key: bytes, old: StreamFacts, new: StreamFacts | None, fingerprint: bytes
    ) -> None:
        """Make the target's stream (``new``) match the source's (``old``).

        ``fingerprint`` is the target's at the end of the last run. Raises ReplyError.
        """
        if new is not None and not self._continues(key, old, new):
            self._target.ask("DEL", key)  # The source's stream was recreated.
            new = None
        known = {*old.groups, *groups_in(fingerprint)}
        restored = (
            new is None or known.issuperset(new.groups)
        ) and self._dump_and_restore(key, old)
        if not restored:
            self._copy_entries(key, old, new)
            self._copy_settings(key, old)
        target_groups = new.groups if new is not None and not restored else {}
        for name, group in old.groups.items():
            self._groups.copy(
                key, name, group, target_groups.get(name), old.last, restored=restored
            )
        for name in groups_in(fingerprint):
            if name in target_groups and name not in old.groups:
                self._target.ask("XGROUP", "DESTROY", key, name)
        if old.expire_ms >= 0:
            self._target.ask("PEXPIREAT", key, old.expire_ms)
        elif new is not None and new.expire_ms >= 0:
            self._target.ask("PERSIST", key)

    def _continues(self, key: bytes, old: StreamFacts, new: StreamFacts) -> bool:
        """Whether the source's stream can be a continuation of the target's."""
        if parse_id(new.last) > parse_id(old.last) or new.added > old.added:
            return False
        if not old.length or parse_id(old.first) > parse_id(new.last):
            return True
        found = self._target.ask("XRANGE", key, old.first, old.first)
        return bool(found) and digest(*found[0][1]) == old.first_digest

    def _dump_and_restore(self, key: bytes, old: StreamFacts) -> bool:
        """Try DUMP and RESTORE, which keep dead letters, delays and settings. Return
        whether that worked."""
        if not (self._source.is_felixresp and self._target.is_felixresp):
            return False
        limit = _DUMP_WITH_IIDS_MAX_BYTES if old.iids else _DUMP_MAX_BYTES
        try:
            if (self._source.ask("MEMORY", "USAGE", key) or 0) > limit:
                return False
            payload = self._source.ask("DUMP", key)
            if payload is None or len(payload) > limit:
                return False
            self._target.ask("RESTORE", key, 0, payload, "REPLACE")
        except ReplyError:  # For example, the user lacks RESTORE (@dangerous).
            return False
        return True

    def _copy_settings(self, key: bytes, old: StreamFacts) -> None:
        if old.iids:
            self._report.omit(key, _NO_IIDS)
        if old.groups and self._source.is_felixresp and not self._target.is_felixresp:
            self._report.omit(key, _NO_SETTINGS)
        if old.idmp is None:
            return
        target_idmp = idmp_settings(pairs(self._target.ask("XINFO", "STREAM", key)))
        if target_idmp is None:
            if old.idmp != _IDMP_DEFAULT:
                self._report.omit(key, _NO_IDMP)
        elif target_idmp != old.idmp:
            duration, size = old.idmp
            args = "IDMP-DURATION", duration, "IDMP-MAXSIZE", size
            self._target.ask("XCFGSET", key, *args)

    def _copy_entries(
        self, key: bytes, old: StreamFacts, new: StreamFacts | None
    ) -> None:
        after = new.last if new is not None else b"0-0"
        added = 0
        for page in _pages(self._source, key, after, old.last):
            self._add(key, page)
            added += len(page)
        if new is None and not added:
            self._target.ask("XGROUP", "CREATE", key, _TEMPORARY_GROUP, 0, "MKSTREAM")
            self._target.ask("XGROUP", "DESTROY", key, _TEMPORARY_GROUP)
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
        failed = [isinstance(reply, ReplyError) for reply in replies]
        if failed != sorted(failed):
            # An XADD succeeded after one that failed, and the gap cannot be filled.
            self._target.ask("DEL", key)
        checked(replies)
        self._report.count("entries added", len(page))

    def _delete(
        self, key: bytes, old: StreamFacts, new: StreamFacts, expected: int
    ) -> None:
        """Delete the target's entries that the source no longer has; ``expected``
        entries should remain. Deleted entries are usually the oldest, so the search
        starts there and stops once it has found them all."""
        end = ("MINID", old.first) if old.length else ("MAXLEN", 0)
        trimmed = self._target.ask("XTRIM", key, end[0], "=", end[1])
        surplus = new.length - trimmed - expected
        self._report.count("entries deleted", trimmed)
        for page in _pages(self._target, key, b"0-0", new.last):
            if surplus <= 0:
                return
            limits = page[0][0], page[-1][0]
            in_source = {id_ for id_, _ in self._source.ask("XRANGE", key, *limits)}
            gone = [id_ for id_, _ in page if id_ not in in_source]
            if gone:
                self._target.ask("XDEL", key, *gone)
                self._report.count("entries deleted", len(gone))
                surplus -= len(gone)


def _pages(
    endpoint: Endpoint, key: bytes, after: bytes, last: bytes
) -> Iterator[Sequence[Entry]]:
    """Yield the entries after ``after`` and up to ``last``, a few MiB at a time."""
    count = _PAGE_FIRST
    while after != last:  # A range that begins above the highest ID is an error.
        page = endpoint.ask("XRANGE", key, b"(" + after, last, "COUNT", count)
        if not page:
            return
        yield page
        after = page[-1][0]
        size = sum(len(part) for _, fields in page for part in fields)
        fitting = len(page) * _PAGE_BYTES // max(size, 1)
        count = max(min(fitting, count * 8, _PAGE_MAX), 1)
