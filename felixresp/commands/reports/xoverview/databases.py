"""XOVERVIEW DATABASES: the queues outside the selected database.

The tools ask for this with every overview, so it reads indexes and scans no keys.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Iterator

from felixresp.commands.args import Args
from felixresp.commands.context import Context
from felixresp.commands.error_texts import SYNTAX, CommandError
from felixresp.commands.glob import Match, matcher
from felixresp.commands.groups.allowed import allowed
from felixresp.commands.incremental import Steps
from felixresp.commands.reports.streams import may_see, report
from felixresp.commands.reports.xoverview.lists import is_ignored
from felixresp.commands.reports.xoverview.totals import StreamRow
from felixresp.engine.collections.list_value import ListValue
from felixresp.engine.groups.stats.job_history import is_history
from felixresp.engine.groups.stats.overview import GroupStatus
from felixresp.engine.keys.list_index import QUEUE_NAME
from felixresp.engine.streams.stream import Stream
from felixresp.job_format import queue_of
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Entries, Reply

DATABASES = b"DATABASES"
ROWS_MAX = 500  # The limit for each database's streams, and again for its lists.
_NAME_BYTES = 200
_COMMAND = b"xoverview"
# In the key of a list, Celery puts this between the queue's name and the priority.
_CELERY_PRIORITY = b"\x06\x16"

# Steps that return (waiting jobs, dead letters), or None if the key is not a queue.
_Counting = Generator[int, None, tuple[int, int] | None]


def other_databases(ctx: Context, args: Args) -> Steps:
    """Parse what follows DATABASES, and return the report's steps."""
    pattern = b"*"
    while args:
        if args.token() != b"MATCH":
            raise CommandError(SYNTAX)
        pattern = args.bytes()
    return _Report(ctx, matcher(pattern)).run()


class _Report:
    def __init__(self, ctx: Context, matches: Match) -> None:
        self._ctx, self._matches = ctx, matches
        self._rows: list[bytes] = []
        self._truncated: list[Reply] = []

    def run(self) -> Steps:
        ctx = self._ctx
        awaited = yield from self._awaited_lists()
        for db, database in enumerate(ctx.keyspace.databases):
            if db != ctx.client.db and self._may_select(db):
                yield from self._add(db, (one.key for one in list(database.streams)))
                lists = awaited.get(db, {}) | database.list_queues.keys
                yield from self._add(db, lists)
        rows = Entries(len(self._rows), self._rows)
        return report(ctx, (b"queues", rows), (b"truncated", self._truncated))

    def _awaited_lists(self) -> Generator[int, None, dict[int, dict[bytes, None]]]:
        """Collect, by database, the lists on which workers are blocked. They are empty,
        so the keyspace does not have them."""
        waiters = self._ctx.server.waiters
        found: dict[int, dict[bytes, None]] = {}
        for db, key in list(waiters.keys):
            if waiters.poppers(db, key):
                found.setdefault(db, {})[key] = None
            yield 1
        return found

    def _may_select(self, db: int) -> bool:
        select = b"select", b"SELECT %d" % db
        return db == 0 or bool(allowed(self._ctx, b"", b"", [select]))

    def _add(self, db: int, keys: Iterable[bytes]) -> Iterator[int]:
        """Add a row for each queue among the keys, up to ROWS_MAX."""
        ctx, rows_max = self._ctx, len(self._rows) + ROWS_MAX
        for key in keys:
            yield 1
            name = queue_of(key).partition(_CELERY_PRIORITY)[0]
            is_wanted = self._matches(name) or self._matches(key)
            if not (is_wanted and may_see(ctx, _COMMAND, key)):
                continue

            counts = yield from self._count_jobs(db, key)
            if counts is None:
                continue
            if len(self._rows) == rows_max:
                self._truncated.append(db)
                return
            row: Reply = [db, name[:_NAME_BYTES], *counts]
            self._rows.append(encode(row, ctx.client.resp))

    def _count_jobs(self, db: int, key: bytes) -> _Counting:
        value = self._ctx.keyspace.get(db, key)
        if isinstance(value, Stream):
            return (yield from self._count_stream(value))

        if is_ignored(self._ctx, key):
            return None
        if not isinstance(value, ListValue):
            return (0, 0) if self._ctx.server.waiters.poppers(db, key) else None

        # waiting_since_ms is 0 for a list that is capped like a log, or holds running
        # jobs. Such a list counts only if it is named like a framework's queue.
        if value.waiting_since_ms or QUEUE_NAME.fullmatch(key):
            return value.peek_length(), 0
        return None

    def _count_stream(self, stream: Stream) -> _Counting:
        ctx = self._ctx
        row, wall_ahead_ms = StreamRow(stream, ctx.now_ms), ctx.wall_ms - ctx.now_ms
        if not stream.groups:
            if row.is_expiring or is_history(stream):
                return None
            row.add_unread(ctx.now_ms, wall_ahead_ms, holds_tasks=False)

        for group in list(stream.groups.values()):
            if may_see(ctx, _COMMAND, stream.key, group.name):
                row.add(GroupStatus(group, ctx.now_ms, wall_ahead_ms))
            yield 1 + len(group.consumers) // 50
        return row.waiting, row.dead_letters
