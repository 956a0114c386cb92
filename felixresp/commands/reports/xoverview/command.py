"""XOVERVIEW: every stream with its groups, worst first, and on request every list.

There may be many of them, so the command runs incrementally and other clients are
served between steps. The first pass keeps only each stream's sort key; the rows of the
requested page are computed again.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Generator, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from felixresp.commands.args import Args
from felixresp.commands.context import Answer, Context, Unfinished
from felixresp.commands.error_texts import SYNTAX, CommandError
from felixresp.commands.glob import Match, matcher, only_match
from felixresp.commands.groups.held_by import held_by
from felixresp.commands.groups.paging import read_count, read_skip
from felixresp.commands.groups.top_k import TopK
from felixresp.commands.incremental import Steps, run_incrementally
from felixresp.commands.reports.xoverview.databases import DATABASES, other_databases
from felixresp.commands.reports.xoverview.full import checkpoint_errors, shortages
from felixresp.commands.reports.xoverview.groups import age_ms, group_row
from felixresp.commands.reports.xoverview.lists import (
    ListRow,
    is_no_queue,
    keys_in_use,
    list_order,
    list_row,
)
from felixresp.commands.reports.xoverview.queues import (
    ANY_PAUSED,
    ATTENTION,
    DEAD,
    LOSING,
    ORDERS,
    STREAMS_MAX,
    TOO_MANY,
    Figures,
    Queues,
    Ranking,
    as_line,
)
from felixresp.commands.reports.xoverview.totals import Hours, StreamRow, Sums
from felixresp.commands.row import Row
from felixresp.engine.collections.list_value import ListValue
from felixresp.engine.due import NEVER
from felixresp.engine.errors import NotResident
from felixresp.engine.groups.lanes.reports import (
    SAMPLED_LANES,
    count_lanes,
)
from felixresp.engine.groups.stats.holds import hold_of
from felixresp.engine.groups.stats.job_history import is_history
from felixresp.engine.groups.stats.overview import (
    STATES,
    GroupStatus,
)
from felixresp.engine.groups.stats.task_queues import holds_tasks
from felixresp.engine.groups.stats.trouble import LOOKS_MAX
from felixresp.engine.ids import format_id
from felixresp.engine.partitions import long_delay
from felixresp.engine.rates import DIGITS, MINUTES
from felixresp.engine.streams.stream import Stream
from felixresp.job_format import queue_of
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Entries, Map, Reply

_NAME = b"xoverview"
_DEFAULT_COUNT, COUNT_MAX = 20, 10_000
# Options that a router sends to its shards for BYQUEUE. FIGURES asks for the numbers by
# which all streams are ranked, and ROWSOF then for the rows of the given keys.
FIGURES, ROWS_OF = b"FIGURES", b"ROWSOF"
_ONE_SHARD = b"ERR BYQUEUE needs all shards: send it to the plain port, outside MULTI"

# Work is counted in units, each the cost of examining one group. One step scans this
# many keys, which costs ten units.
_KEYS = 100
# A short list is stored packed, so finding its length means counting its elements. At
# most this many are charged as work.
_PACKED_MAX = 1000
_PAUSED_KEYS_PER_UNIT = 10  # Counting the jobs of this many paused keys costs one unit.
_CHECKS_PER_UNIT = 50  # Checking this many consumers, retries or lanes costs one unit.
_LOADS_MAX = 20  # The most entries that one call reads from disk.

_Pair = tuple[bytes, Reply]


@dataclass(slots=True)
class Options:
    matches: Match | None = None
    key: bytes | None = None  # Set if the pattern matches only this key.
    state: bytes = b""
    sort: bytes = b"state"
    skip: int = 0
    count: int = _DEFAULT_COUNT
    worst: int = 0
    hour: bool = False
    lists: bool = False
    by_queue: bool = False
    full: bool = False
    slow: bool = False
    no_expiring: bool = False
    figures: bool = False
    rows_of: list[bytes] | None = None

    def read(self, option: bytes, args: Args) -> None:
        if option == b"HOUR":
            self.hour = True
        elif option == b"LISTS":
            self.lists = True
        elif option == b"BYQUEUE":
            self.by_queue = True
        elif option == b"FULL":
            self.full = True
        elif option == b"SLOW":
            self.slow = True
        elif option == b"NOEXPIRING":
            self.no_expiring = True
        elif option == FIGURES:
            self.figures = True
        elif option == ROWS_OF:
            self.rows_of = args.rest()
        else:
            self._read_selection(option, args)

    def _read_selection(self, option: bytes, args: Args) -> None:
        if option == b"MATCH":
            pattern = args.bytes()
            self.matches, self.key = matcher(pattern), only_match(pattern)
        elif option == b"STATE":
            filters = *STATES.values(), ATTENTION, DEAD, ANY_PAUSED, LOSING
            self.state = _one_of(filters, args)
        elif option == b"SORT":
            self.sort = _one_of(ORDERS, args)
        elif option == b"SKIP":
            self.skip = read_skip(args)
        elif option == b"COUNT":
            self.count = read_count(args, COUNT_MAX)
        elif option == b"WORST":
            self.worst = read_count(args, COUNT_MAX)
        else:
            raise CommandError(SYNTAX)

    def name_of(self, key: bytes) -> bytes | None:
        """Return the name under which a stream is listed: its key, or with BYQUEUE its
        queue's name. Return None if MATCH excludes the stream."""
        name, matches = queue_of(key) if self.by_queue else key, self.matches
        if matches is None or matches(name):
            return name
        return key if name != key and matches(key) else None

    def rank(self, queues: Queues) -> Generator[int, None, Ranking]:
        page = range(self.skip, self.skip + self.count)
        return queues.rank(self.state, self.sort, page, self.worst, slow=self.slow)


def queue_counts(options: Options, ranking: Ranking) -> dict[bytes, Reply]:
    """The fields that count queues under BYQUEUE."""
    states = ranking.states
    return {
        b"states": _state_counts(states),
        b"matching": states[options.state] if options.state else ranking.queues,
        b"queues": ranking.queues,
        ANY_PAUSED: states[ANY_PAUSED],
        b"unexpected-expired": ranking.unexpected_expired,
    }


def _state_counts(counts: Counter[bytes]) -> Map:
    names = *STATES.values(), ATTENTION, DEAD
    return Map(tuple((name, counts[name]) for name in names))


def _one_of(choices: Container[bytes], args: Args) -> bytes:
    choice = args.bytes().lower()
    if choice not in choices:
        raise CommandError(SYNTAX)
    return choice


def xoverview(ctx: Context, args: Args) -> Answer | Unfinished:
    if ctx.unfinished is not None:
        return ctx.unfinished.resume(ctx)
    if args and args.peek().upper() == DATABASES:
        args.token()
        return run_incrementally(other_databases(ctx, args))
    return run_incrementally(overview_steps(ctx, args))


def overview_steps(ctx: Context, args: Args) -> Steps:
    options = Options()
    while args:
        options.read(args.token(), args)

    overview = _Overview(ctx, options)
    if options.rows_of is not None:
        return overview.rows_of(options.rows_of)
    # A shard has only some of a queue's partitions, so it cannot answer BYQUEUE alone.
    if options.by_queue and ctx.client.shard is not None and not options.figures:
        raise CommandError(_ONE_SHARD)
    return overview.run()


class _Overview:
    """One XOVERVIEW call across all its steps. Times are as of the first step."""

    def __init__(self, ctx: Context, options: Options) -> None:
        self._options = options
        self._keyspace, self._db = ctx.keyspace, ctx.client.db
        self._now_ms, self._wall_ahead_ms = ctx.now_ms, ctx.wall_ms - ctx.now_ms
        self._ctx = ctx

        self._loads, self._states = 0, Counter[bytes]()
        self._page = TopK[None](options.skip + options.count)
        self._worst = TopK[None](options.worst)
        self._queues, self._figures = Queues(), list[bytes]()
        self._sums, self._added, self._finished = Sums(), Hours(), Hours()

        self._lists = TopK[ListRow](options.skip + options.count)
        self._worst_lists = TopK[ListRow](options.worst)
        self._list_count, self._unconsumed, self._list_sums = 0, 0, ListRow()
        self._expiring = 0

    def run(self) -> Steps:
        if self._options.lists:
            yield from self._add_all_lists()

        for keys in self._candidates():
            yield _KEYS // 10
            for stream in self._visible_streams(keys):
                row = StreamRow(stream, self._now_ms)
                yield from self._add_groups(row)
                if self._options.no_expiring and row.is_expiring:
                    self._expiring += 1
                else:
                    self._count_and_rank(row)
            yield from self._page.compact()
            yield from self._worst.compact()
        return (yield from self._reply())

    def _reply(self) -> Steps:
        options, reply = self._options, dict(self._summary())
        page: Sequence[bytes]
        worst: Sequence[bytes]
        counts: dict[bytes, Reply] = {}
        if options.by_queue:
            ranking = yield from options.rank(self._queues)
            counts = queue_counts(options, ranking)
            reply[b"queues"] = ranking.queues
            reply[b"retrying"] = self._sums.retrying
            page, worst = ranking.page, ranking.worst
        else:
            ranked = (yield from self._page.ranked())[options.skip :]
            page = [key for _, key, _ in ranked]
            worst = [key for _, key, _ in (yield from self._worst.ranked())]

        reply[b"rows"] = yield from self.rows_of(page)
        if options.worst:
            reply[b"worst"] = yield from self.rows_of(worst)

        reply[b"scheduled"] = self._sums.scheduled
        reply[b"first-wait"] = self._sums.first_wait_ms
        reply[b"overdue-run"] = self._sums.overdue_run_ms
        reply[b"paused-keys"] = self._sums.paused_keys
        reply[b"paused-jobs"] = self._sums.paused_jobs
        if options.no_expiring:
            reply[b"expiring"] = self._expiring
        reply[b"unexpected-wait"] = self._sums.unexpected_wait_ms
        reply[b"trimmed-hour"] = self._sums.trimmed_hour
        reply[b"full-backlogs"] = self._sums.full_backlogs
        reply[b"paused-backlogs"] = self._sums.paused_backlogs
        reply[b"recently-refused"] = self._sums.recently_refused
        reply[b"unexpected-expired"] = self._sums.unexpected_expired
        reply[ANY_PAUSED] = self._states[ANY_PAUSED]
        reply |= counts  # Under BYQUEUE, the counts of queues replace those of streams.

        if options.lists:
            reply[b"lists"] = yield from self._show_lists()
        if options.full:
            reply[b"full"] = shortages(self._ctx)
            reply[b"checkpoint-errors"] = checkpoint_errors(self._ctx)
        if options.figures:
            reply[b"figures"] = b"\n".join(self._figures)
        return Map(tuple(reply.items()))

    def _add_all_lists(self) -> Iterator[int]:
        if self._options.key is not None:
            yield from self._add_lists([self._options.key])
            return

        # A list exists only while it has elements, so a scan would miss a queue that
        # is empty at that moment. Visit the lists in use by key, then scan the others.
        in_use = yield from keys_in_use(self._ctx)
        yield from self._add_lists(in_use)
        for page in self._keyspace.databases[self._db].lists.pages():
            yield from self._add_lists(key for key in page if key not in in_use)

    def _add_lists(self, keys: Iterable[bytes]) -> Iterator[int]:
        """Count and rank the lists that match and that the user may read."""
        ctx, matches = self._ctx, self._options.matches
        order = list_order(self._options.sort)
        for key in keys:
            user, cost = ctx.server.users.effective_user(ctx.client), 1
            is_shown = (
                (matches is None or matches(key)) and user and user.may_see(_NAME, key)
            )
            if is_shown and (row := list_row(ctx, key)):
                self._list_count += 1
                self._list_sums = self._list_sums.plus(row)
                self._lists.add(order(row), key, row)
                if row.unconsumed_since:
                    self._unconsumed += 1
                    self._worst_lists.add(list_order(b"state")(row), key, row)
                cost += min(row.length, _PACKED_MAX) // _KEYS

            yield cost
            yield from self._lists.compact()
            yield from self._worst_lists.compact()

    def _show_lists(self) -> Steps:
        reply = [
            (b"count", self._list_count),
            *self._list_sums.pairs(),
            (b"rows", (yield from self._list_rows(self._lists, self._options.skip))),
            (b"unconsumed", self._unconsumed),
        ]
        if self._options.worst:
            reply.append((b"worst", (yield from self._list_rows(self._worst_lists))))
        return Map(tuple(reply))

    def _list_rows(self, top: TopK[ListRow], skip: int = 0) -> Steps:
        rows: list[bytes] = []
        for _, key, row in (yield from top.ranked())[skip:]:
            since = b"unconsumed-since", row.unconsumed_since
            value = self._keyspace.get(self._db, key)
            is_ignored = isinstance(value, ListValue) and is_no_queue(self._ctx, value)
            pairs = (b"key", key), *row.pairs(), since, (b"ignored", int(is_ignored))
            rows.append(encode(Map(pairs), self._ctx.client.resp))
            yield 1
        return Entries(len(rows), rows)

    def rows_of(self, keys: Sequence[bytes]) -> Steps:
        rows: list[bytes] = []  # Encoded right away, as there may be many.
        for key in keys:
            yield 1
            for stream in self._visible_streams([key]):
                row = StreamRow(stream, self._now_ms)
                yield from self._add_groups(row, in_full=True)
                pairs = tuple(self._stream_pairs(row))
                rows.append(encode(Map(pairs), self._ctx.client.resp))
        return Entries(len(rows), rows)

    def _candidates(self) -> Iterator[Sequence[bytes]]:
        """Batches of the keys that may be wanted streams."""
        options, key = self._options, self._options.key
        may_have_partitions = key and options.by_queue and b"{" not in key
        if key is not None and not may_have_partitions:
            yield [key]
        else:
            names = [each.key for each in self._keyspace.databases[self._db].streams]
            for at in range(0, len(names), _KEYS):
                yield names[at : at + _KEYS]

    def _visible_streams(self, keys: Sequence[bytes]) -> Iterator[Stream]:
        """Yield the streams among ``keys`` that match and that the user may read."""
        user = self._ctx.server.users.effective_user(self._ctx.client)
        options = self._options
        for key in keys:
            if options.matches is None or options.name_of(key) is not None:
                value = self._keyspace.get(self._db, key)
                if not isinstance(value, Stream) or is_history(value):
                    continue
                if user and user.may_see(_NAME, key):
                    yield value

    def _add_groups(self, row: StreamRow, *, in_full: bool = False) -> Iterator[int]:
        """Add the groups that the user may see to the row. With ``in_full``, also
        collect what is needed only to display the row."""
        stream, hour = row.stream, self._options.hour
        user = self._ctx.server.users.effective_user(self._ctx.client)
        for group in list(stream.groups.values()):
            if group.exists and user and user.may_see(_NAME, stream.key, group.name):
                status = GroupStatus(group, self._now_ms, self._wall_ahead_ms)
                row.add(status)
                if status.paused_keys.keys:
                    yield status.paused_keys.keys // _PAUSED_KEYS_PER_UNIT
                if hour:
                    row.add_hour(group.ledger.rates.hour(group.number))
                if in_full:
                    row.keep(status)
                    row.holds.append(hold_of(status))
                    if status.dead_letters:
                        yield status.find_joint_death() // _CHECKS_PER_UNIT

            checks = len(group.consumers) + min(len(group.tallies), LOOKS_MAX)
            checks += min(count_lanes(group).keys, SAMPLED_LANES)
            yield 1 + checks // _CHECKS_PER_UNIT

        if not stream.groups:
            loads = self._loads
            is_queue = self._holds_tasks(stream)
            row.add_unread(self._now_ms, self._wall_ahead_ms, holds_tasks=is_queue)
            yield _KEYS * (self._loads - loads)
        yield 1

    def _holds_tasks(self, stream: Stream) -> bool:
        """Whether the stream is a task queue. Once this call has used up its reads from
        disk, the answer for an evicted stream is False, and a later call finds out."""
        try:
            return holds_tasks(stream)
        except NotResident:
            if self._loads == _LOADS_MAX or not stream.ledger.holds(stream):
                return False
        self._loads += 1
        return self._ctx.at_once(partial(holds_tasks, stream))

    def _count_and_rank(self, row: StreamRow) -> None:
        options, key = self._options, row.stream.key
        self._sums.add(row)
        if options.hour:
            self._added.add(row.stream.ledger.rates.hour(row.stream.number))
            self._finished.add(row.finished_hour)

        figures = Figures(
            row.state, row.needs_attention, row.backlog, row.held_up, row.in_progress,
            row.retrying, row.dead_letters, row.added_rate, row.finished_rate,
            age_ms(row.oldest_ms, self._now_ms), row.routine_retries,
            long_delay(row.first_wait_ms, row.overdue_run_ms), row.paused_keys,
            row.is_full or row.trimmed_hour + row.recently_refused > 0,
            row.paused_groups, row.recently_expired, row.recent_jobs, row.beyond_maxlen,
        )  # fmt: skip

        if options.figures:
            if len(self._figures) == STREAMS_MAX:
                raise CommandError(TOO_MANY)
            self._figures.append(as_line(key, figures))
        elif options.by_queue:
            self._queues.add(options.name_of(key) or key, key, figures)
        else:
            filters = b"", *figures.filters()
            for each in filters:
                self._states[each] += 1
            if options.state in filters:
                self._page.add(ORDERS[options.sort](figures), key, None)
            if options.worst and row.needs_attention:
                self._worst.add(ORDERS[b"state"](figures), key, None)

    def _summary(self) -> Iterator[_Pair]:
        sums = self._sums
        yield b"now", self._now_ms + self._wall_ahead_ms
        yield b"streams", sums.streams
        yield b"states", _state_counts(self._states)
        yield b"matching", self._states[self._options.state]
        yield b"waiting", sums.waiting
        yield b"in-work", sums.in_progress
        yield b"oldest", age_ms(sums.oldest_ms, self._now_ms)
        yield b"added-rate", round(sums.added_rate, DIGITS)
        yield b"finished-rate", round(sums.finished_rate, DIGITS)
        yield b"dead-letters", sums.dead_letters
        if self._options.hour:
            yield b"added-hour", self._added.total()
            yield b"finished-hour", self._finished.total()

    def _stream_pairs(self, row: StreamRow) -> Iterator[_Pair]:
        stream = row.stream
        yield b"key", stream.key
        yield b"state", STATES[row.state]
        yield b"length", stream.length
        yield b"newest", format_id(stream.last_id)
        yield b"added", stream.entries_added
        yield b"added-rate", round(row.added_rate, DIGITS)
        yield b"waiting", row.waiting
        yield b"in-work", row.in_progress
        yield b"oldest", age_ms(row.oldest_ms, self._now_ms)
        yield b"finished-rate", round(row.finished_rate, DIGITS)
        yield b"dead-letters", row.dead_letters
        if self._options.hour:
            yield b"added-hour", stream.ledger.rates.hour(stream.number)
            yield b"finished-hour", row.finished_hour or [0] * MINUTES

        groups = (group_row(self._ctx, one, self._now_ms) for one in row.worst())
        yield b"groups", [Map(tuple(pairs)) for pairs in groups]
        yield b"group-count", row.group_count

        schedule, cron = stream.schedule, stream.cron
        due_ms = min([part.next_ms() for part in (schedule, cron) if part] or [NEVER])
        yield b"scheduled", schedule.length if schedule else 0
        yield b"next-due", 0 if due_ms == NEVER else due_ms
        yield b"cron-schedules", len(cron.jobs) if cron else 0

        yield from held_by(stream, row.holds)
        yield b"due-field", stream.settings.due_field
        yield b"unique-field", stream.settings.unique_field
        yield b"max-backlog", stream.settings.max_backlog

        if self._options.by_queue:
            yield b"queue", self._options.name_of(stream.key)
        if self._options.by_queue or self._options.sort == b"retrying":
            yield b"retrying", row.retrying
        yield b"first-wait", row.first_wait_ms
        yield b"overdue-run", row.overdue_run_ms
        yield b"backlog-full", int(row.is_full)
        yield b"recently-refused", row.recently_refused
        yield b"recently-expired", row.recently_expired
        yield b"recent-jobs", row.recent_jobs


ROWS: tuple[Row, ...] = (
    Row("XOVERVIEW [DATABASES] [MATCH pattern] [STATE state] [SORT column] [SKIP count]"
        " [COUNT count] [WORST count] [HOUR] [LISTS] [BYQUEUE] [FULL] [SLOW]"
        " [NOEXPIRING]",
        xoverview, -1, "readonly @stream @consume", None,
        "stream", "0.2.0",
        "O(N) where N is the number of streams and groups, and with LISTS of lists",
        "Summarizes the streams and their groups, worst state first."),
)  # fmt: skip
