"""XOVERVIEW: every stream with its groups, worst first, and on request every list.

There may be a million keys, so the command runs incrementally and other clients are
served between steps. The first pass keeps only each stream's sort key; the rows of the
requested page are computed again.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Generator, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from heapq import merge, nsmallest
from itertools import islice
from typing import Generic, TypeVar

from felixresp.commands.args import Args
from felixresp.commands.context import Answer, Context, Unfinished
from felixresp.commands.error_texts import SYNTAX, CommandError
from felixresp.commands.glob import Match, matcher, only_match
from felixresp.commands.groups.held_by import held_by
from felixresp.commands.groups.paging import read_count, read_skip
from felixresp.commands.groups.xoverview_lists import (
    ListRow,
    keys_in_use,
    list_order,
    list_row,
)
from felixresp.commands.groups.xoverview_totals import Hours, StreamRow, Sums
from felixresp.commands.incremental import Steps, run_incrementally
from felixresp.commands.row import Row
from felixresp.engine.collections.list_value import ListValue
from felixresp.engine.due import NEVER
from felixresp.engine.errors import NotResident
from felixresp.engine.groups.lanes.reports import count_lanes, held_back_by
from felixresp.engine.groups.stats.holds import hold_of
from felixresp.engine.groups.stats.overview import STATES, GroupStatus, State
from felixresp.engine.groups.stats.task_queues import holds_tasks
from felixresp.engine.groups.stats.trouble import LOOKS_MAX
from felixresp.engine.ids import format_id
from felixresp.engine.rates import DIGITS, MINUTES
from felixresp.engine.streams.stream import Stream
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Entries, Map, Reply

_NAME = b"xoverview"
_COUNT, COUNT_MAX = 20, 10_000
_ATTENTION, _DEAD = b"look", b"dead"

_KEYS = 100  # Keys per scan step, which costs as much as ten groups.
_SORTED = 1000  # Rows sorted per batch.
_PACKED_MAX = 1000  # A short list is measured by counting its elements.
_LOOKS = 50  # Looking at this many consumers or retries costs as much as a group.
_LOADS_MAX = 20  # Most entries that one call reads from disk.
# Released fields keep their positions, so these come last.
_LATER_STATES = State.BREAKER, State.NOGROUP, State.OVERDUE, State.FAILING

_Pair = tuple[bytes, Reply]
_Item = TypeVar("_Item")
# Keys are unique, so streams are never compared.
_Ranked = tuple[tuple[float, ...], bytes, _Item]


# The sort key of each SORT column, ascending. The stream's key breaks ties.
_ORDERS: dict[bytes, Callable[[StreamRow], tuple[float, ...]]] = {
    b"state": lambda row: (row.state, -row.backlog),
    b"key": lambda _: (),
    b"waiting": lambda row: (-row.backlog,),
    b"in-work": lambda row: (-row.in_progress,),
    b"oldest": lambda row: (row.oldest_ms or float("inf"),),
    b"added-rate": lambda row: (-row.added_rate,),
    b"finished-rate": lambda row: (-row.finished_rate,),
    b"dead-letters": lambda row: (-row.dead_letters,),
}


@dataclass(slots=True)
class Options:
    matches: Match | None = None
    key: bytes | None = None  # Set if the pattern matches only this key.
    state: bytes = b""
    sort: bytes = b"state"
    skip: int = 0
    count: int = _COUNT
    worst: int = 0
    hour: bool = False
    lists: bool = False

    def read(self, option: bytes, args: Args) -> None:
        if option == b"HOUR":
            self.hour = True
        elif option == b"LISTS":
            self.lists = True
        elif option == b"MATCH":
            pattern = args.bytes()
            self.matches, self.key = matcher(pattern), only_match(pattern)
        elif option == b"STATE":
            self.state = _one_of((*STATES.values(), _ATTENTION, _DEAD), args)
        elif option == b"SORT":
            self.sort = _one_of(_ORDERS, args)
        elif option == b"SKIP":
            self.skip = read_skip(args)
        elif option == b"COUNT":
            self.count = read_count(args, COUNT_MAX)
        elif option == b"WORST":
            self.worst = read_count(args, COUNT_MAX)
        else:
            raise CommandError(SYNTAX)

    def accepts(self, row: StreamRow) -> bool:
        """Whether the row passes the STATE filter."""
        if self.state == _ATTENTION:
            return row.needs_attention
        if self.state == _DEAD:
            return row.dead_letters > 0
        return not self.state or self.state == STATES[row.state]


def _one_of(choices: Container[bytes], args: Args) -> bytes:
    choice = args.bytes().lower()
    if choice not in choices:
        raise CommandError(SYNTAX)
    return choice


def xoverview(ctx: Context, args: Args) -> Answer | Unfinished:
    if ctx.unfinished is not None:
        return ctx.unfinished.resume(ctx)
    options = Options()
    while args:
        options.read(args.token(), args)
    return run_incrementally(_Overview(ctx, options).run())


class _TopK(Generic[_Item]):
    """Incrementally select the first ``count`` items in a sort order (top-k)."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._runs: list[list[_Ranked[_Item]]] = []  # Sorted, of ``count`` at most.
        self._new: list[_Ranked[_Item]] = []

    def add(self, order: tuple[float, ...], key: bytes, item: _Item) -> None:
        self._new.append((order, key, item))

    def compact(self) -> Iterator[int]:
        if len(self._new) >= _SORTED:
            self._sort_new()
            if sum(map(len, self._runs)) > 2 * (self._count + _SORTED):
                self._runs = [(yield from self.ranked())]

    def ranked(self) -> Generator[int, None, list[_Ranked[_Item]]]:
        self._sort_new()
        found: list[_Ranked[_Item]] = []
        for item in islice(merge(*self._runs), self._count):
            found.append(item)
            if len(found) % _KEYS == 0:
                yield _KEYS // 10
        return found

    def _sort_new(self) -> None:
        self._runs.append(nsmallest(self._count, self._new))
        self._new = []


class _Overview:
    """One XOVERVIEW call across all its steps. Times are as of the first step."""

    def __init__(self, ctx: Context, options: Options) -> None:
        self._options = options
        self._keyspace, self._db = ctx.keyspace, ctx.client.db
        self._now_ms, self._ahead_ms = ctx.now_ms, ctx.wall_ms - ctx.now_ms
        self._ctx = ctx
        self._matching = self._loads = 0
        self._sums, self._added, self._finished = Sums(), Hours(), Hours()
        self._lists = _TopK[ListRow](options.skip + options.count)
        self._worst_lists = _TopK[ListRow](options.worst)
        self._list_count, self._unconsumed, self._list_sums = 0, 0, ListRow()

    def run(self) -> Steps:
        options = self._options
        page = _TopK[Stream](options.skip + options.count)
        worst = _TopK[Stream](options.worst)
        # The scan leaves these out, as they may come and go while it runs.
        in_use: dict[bytes, None] = {}
        if options.lists and options.key is not None:
            in_use[options.key] = None
        elif options.lists:
            in_use = yield from keys_in_use(self._ctx)
        yield from self._add_lists(in_use)
        cursor, more = 0, True
        while more:
            cursor, keys = self._next_keys(cursor)
            more = cursor > 0
            yield _KEYS // 10
            for stream in self._visible_streams(keys):
                row = StreamRow(stream, self._now_ms)
                yield from self._fill(row)
                self._count(row)
                if options.accepts(row):
                    self._matching += 1
                    page.add(_ORDERS[options.sort](row), stream.key, stream)
                if options.worst and row.needs_attention:
                    worst.add(_ORDERS[b"state"](row), stream.key, stream)
            if options.lists:
                lists = filter(self._is_list, keys)
                yield from self._add_lists([key for key in lists if key not in in_use])
            yield from page.compact()
            yield from worst.compact()
        reply = [
            *self._summary(),
            (b"rows", (yield from self._rows(page, options.skip))),
        ]
        if options.worst:
            reply.append((b"worst", (yield from self._rows(worst))))
        reply.append((b"scheduled", self._sums.scheduled))
        if options.lists:
            reply.append((b"lists", (yield from self._show_lists())))
        return Map(tuple(reply))

    def _is_list(self, key: bytes) -> bool:
        return isinstance(self._keyspace.get(self._db, key), ListValue)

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

    def _list_rows(self, top: _TopK[ListRow], skip: int = 0) -> Steps:
        rows: list[bytes] = []
        for _, key, row in (yield from top.ranked())[skip:]:
            since = b"unconsumed-since", row.unconsumed_since
            pairs = (b"key", key), *row.pairs(), since
            rows.append(encode(Map(pairs), self._ctx.client.resp))
            yield 1
        return Entries(len(rows), rows)

    def _rows(self, top: _TopK[Stream], skip: int = 0) -> Steps:
        rows: list[bytes] = []  # Encoded right away, as there may be many.
        for _, _, stream in (yield from top.ranked())[skip:]:
            if stream.ledger.holds(stream):
                row = StreamRow(stream, self._now_ms)
                yield from self._fill(row, in_full=True)
                rows.append(encode(Map(tuple(self._show(row))), self._ctx.client.resp))
        return Entries(len(rows), rows)

    def _next_keys(self, cursor: int) -> tuple[int, Sequence[bytes]]:
        """Return the next cursor (0 at the end) and a batch of candidate keys."""
        if self._options.key is not None:
            return 0, [self._options.key]
        return self._keyspace.scan(self._db, cursor, _KEYS)

    def _visible_streams(self, keys: Sequence[bytes]) -> Iterator[Stream]:
        """Yield the streams among ``keys`` that match and that the user may read."""
        user = self._ctx.server.users.effective_user(self._ctx.client)
        matches = self._options.matches
        for key in keys:
            if matches is None or matches(key):
                value = self._keyspace.get(self._db, key)
                if isinstance(value, Stream) and user and user.may_see(_NAME, key):
                    yield value

    def _fill(self, row: StreamRow, *, in_full: bool = False) -> Iterator[int]:
        """Add the groups that the user may see to the row."""
        stream, hour = row.stream, self._options.hour
        user = self._ctx.server.users.effective_user(self._ctx.client)
        for group in list(stream.groups.values()):
            if user and user.may_see(_NAME, stream.key, group.name):
                status = GroupStatus(group, self._now_ms, self._ahead_ms)
                row.add(status)
                if hour:
                    row.add_hour(group.ledger.rates.hour(group.number))
                if in_full:
                    row.keep(status)
                    row.holds.append(hold_of(status))
            looks = len(group.consumers) + min(len(group.tallies), LOOKS_MAX)
            yield 1 + looks // _LOOKS
        if not stream.groups:
            loads = self._loads
            row.add_unread(self._ahead_ms, holds_tasks=self._holds_tasks(stream))
            yield _KEYS * (self._loads - loads)
        yield 1

    def _holds_tasks(self, stream: Stream) -> bool:
        """Whether it is a task queue. Past the limit on reads, a later call tells."""
        try:
            return holds_tasks(stream)
        except NotResident:
            if self._loads == _LOADS_MAX or not stream.ledger.holds(stream):
                return False
        self._loads += 1
        return self._ctx.at_once(partial(holds_tasks, stream))

    def _count(self, row: StreamRow) -> None:
        self._sums.add(row)
        if self._options.hour:
            self._added.add(row.stream.ledger.rates.hour(row.stream.number))
            self._finished.add(row.finished_hour)

    def _age_ms(self, since_ms: int) -> int:
        return max(self._now_ms - since_ms, 0) if since_ms else 0

    def _summary(self) -> Iterator[_Pair]:
        sums = self._sums
        yield b"now", self._now_ms + self._ahead_ms
        yield b"streams", sums.streams
        states = {STATES[state]: count for state, count in sums.states.items()}
        states |= {_ATTENTION: sums.needing_attention, _DEAD: sums.with_dead_letters}
        for state in _LATER_STATES:
            states[STATES[state]] = states.pop(STATES[state])
        yield b"states", Map(tuple(states.items()))
        yield b"matching", self._matching
        yield b"waiting", sums.waiting
        yield b"in-work", sums.in_progress
        yield b"oldest", self._age_ms(sums.oldest_ms)
        yield b"added-rate", round(sums.added_rate, DIGITS)
        yield b"finished-rate", round(sums.finished_rate, DIGITS)
        yield b"dead-letters", sums.dead_letters
        if self._options.hour:
            yield b"added-hour", self._added.total()
            yield b"finished-hour", self._finished.total()

    def _show(self, row: StreamRow) -> Iterator[_Pair]:
        stream = row.stream
        yield b"key", stream.key
        yield b"state", STATES[row.state]
        yield b"length", stream.length
        yield b"newest", format_id(stream.last_id)
        yield b"added", stream.entries_added
        yield b"added-rate", round(row.added_rate, DIGITS)
        yield b"waiting", row.waiting
        yield b"in-work", row.in_progress
        yield b"oldest", self._age_ms(row.oldest_ms)
        yield b"finished-rate", round(row.finished_rate, DIGITS)
        yield b"dead-letters", row.dead_letters
        if self._options.hour:
            yield b"added-hour", stream.ledger.rates.hour(stream.number)
            yield b"finished-hour", row.finished_hour or [0] * MINUTES
        yield b"groups", [Map(tuple(self._show_group(each))) for each in row.worst()]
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

    def _show_group(self, status: GroupStatus) -> Iterator[_Pair]:
        group, ctx = status.group, self._ctx
        since_ms = status.since_ms(self._now_ms)
        yield b"name", group.name
        yield b"state", status.name
        yield b"since", since_ms and ctx.on_the_wall(since_ms)
        yield b"waiting", status.waiting
        yield b"in-work", status.in_progress
        yield b"delayed", status.delayed
        yield b"owed", status.owed
        yield b"oldest", self._age_ms(status.oldest_ms)
        yield b"finished", group.activity.finished
        yield b"finished-rate", round(status.finished_rate, DIGITS)
        yield b"dead-letters", status.dead_letters
        yield b"dead-hour", status.dead_hour
        yield b"workers", status.count_workers()
        last_poll_ms = group.activity.last_poll_ms
        yield b"last-poll", last_poll_ms and ctx.on_the_wall(last_poll_ms)
        lanes, settings = count_lanes(group), group.settings
        yield b"blocked-by", held_back_by(group)
        yield b"keys", lanes.keys
        yield b"keys-blocked", lanes.blocked
        yield b"rate", settings.group_rate.encode()
        yield b"key-rate", settings.group_key_rate.encode()
        yield b"expired", group.activity.expired
        yield b"deliverable", status.count_deliverable()
        yield b"consumers", status.consumers
        longest, failing = status.longest_id, status.failing_id
        yield b"longest-run", self._age_ms(status.longest_ms)
        yield b"longest-run-id", format_id(longest) if longest else None
        yield b"failing-since", status.failing_ms and ctx.on_the_wall(status.failing_ms)
        yield b"failing-id", format_id(failing) if failing else None
        yield b"suspended", status.suspended


ROWS: tuple[Row, ...] = (
    Row("XOVERVIEW [MATCH pattern] [STATE state] [SORT column] [SKIP count]"
        " [COUNT count] [WORST count] [HOUR] [LISTS]",
        xoverview, -1, "readonly @stream @consume", None,
        "stream", "0.2.0", "O(N) where N is the number of keys and groups",
        "Summarizes the streams and their groups, worst state first."),
)  # fmt: skip
