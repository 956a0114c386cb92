"""XOVERVIEW: every stream with its groups, worst first.

There may be a million keys, so it goes in steps, between which others have their turn.
Of each stream it keeps only its place in the order; for the page it looks once more.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Generator, Iterator, Sequence
from dataclasses import dataclass
from heapq import merge, nsmallest
from itertools import islice

from felixresp.commands.args import Args
from felixresp.commands.context import Answer, Context, Unfinished
from felixresp.commands.error_texts import SYNTAX, CommandError
from felixresp.commands.glob import Match, matcher, only_match
from felixresp.commands.groups.paging import read_count, read_skip
from felixresp.commands.groups.xoverview_totals import Hours, Row, Sums
from felixresp.commands.incremental import Steps, run_incrementally
from felixresp.engine.groups.overview import STATES, Figures
from felixresp.engine.ids import format_id
from felixresp.engine.rates import DIGITS, MINUTES
from felixresp.engine.streams.stream import Stream
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Entries, Map, Reply

_NAME = b"xoverview"
_COUNT, _COUNT_MAX = 20, 10_000
_LOOK, _DEAD = b"look", b"dead"

_KEYS = 100  # So many keys are found together, at the cost of ten groups.
_SORTED = 1000  # So many rows are put in order together.

_Pair = tuple[bytes, Reply]
_Place = tuple[tuple[float, ...], bytes, Stream]  # No key comes twice.


# What SORT takes: how a row's place is found, the first one lowest. The key follows.
_ORDERS: dict[bytes, Callable[[Row], tuple[float, ...]]] = {
    b"state": lambda row: (row.state, -row.waiting),
    b"key": lambda _: (),
    b"waiting": lambda row: (-row.waiting,),
    b"in-work": lambda row: (-row.in_work,),
    b"oldest": lambda row: (row.oldest_ms or float("inf"),),
    b"added-rate": lambda row: (-row.added_rate,),
    b"finished-rate": lambda row: (-row.finished_rate,),
    b"dead-letters": lambda row: (-row.dead_letters,),
}


@dataclass(slots=True)
class _Wish:
    matches: Match | None = None
    key: bytes | None = None  # No other one can match.
    state: bytes = b""
    sort: bytes = b"state"
    skip: int = 0
    count: int = _COUNT
    worst: int = 0
    hour: bool = False

    def read(self, option: bytes, args: Args) -> None:
        if option == b"HOUR":
            self.hour = True
        elif option == b"MATCH":
            pattern = args.bytes()
            self.matches, self.key = matcher(pattern), only_match(pattern)
        elif option == b"STATE":
            self.state = _one_of((*STATES.values(), _LOOK, _DEAD), args)
        elif option == b"SORT":
            self.sort = _one_of(_ORDERS, args)
        elif option == b"SKIP":
            self.skip = read_skip(args)
        elif option == b"COUNT":
            self.count = read_count(args, _COUNT_MAX)
        elif option == b"WORST":
            self.worst = read_count(args, _COUNT_MAX)
        else:
            raise CommandError(SYNTAX)

    def takes(self, row: Row) -> bool:
        """Whether STATE does."""
        if self.state == _LOOK:
            return row.needs_look
        if self.state == _DEAD:
            return row.dead_letters > 0
        return not self.state or self.state == STATES[row.state]


def _one_of(words: Container[bytes], args: Args) -> bytes:
    word = args.bytes().lower()
    if word not in words:
        raise CommandError(SYNTAX)
    return word


def xoverview(ctx: Context, args: Args) -> Answer | Unfinished:
    """XOVERVIEW [MATCH pattern] [STATE state] [SORT column] [SKIP count] [COUNT count] [WORST count] [HOUR]"""  # noqa: E501
    if ctx.unfinished is not None:
        return ctx.unfinished.resume(ctx)
    wish = _Wish()
    while args:
        wish.read(args.token(), args)
    return run_incrementally(_Overview(ctx, wish).make())


class _First:
    """The first ``count`` streams in an order, found in steps."""

    def __init__(self, sort: bytes, count: int) -> None:
        self._order, self._count = _ORDERS[sort], count
        self._runs: list[list[_Place]] = []  # Each is in order, and not too long.
        self._new: list[_Place] = []

    def take(self, row: Row) -> None:
        self._new.append((self._order(row), row.stream.key, row.stream))

    def thin_out(self) -> Iterator[int]:
        if len(self._new) >= _SORTED:
            self._sort_new()
            if sum(map(len, self._runs)) > 2 * (self._count + _SORTED):
                self._runs = [(yield from self.places())]

    def places(self) -> Generator[int, None, list[_Place]]:
        self._sort_new()
        found: list[_Place] = []
        for place in islice(merge(*self._runs), self._count):
            found.append(place)
            if len(found) % _KEYS == 0:
                yield _KEYS // 10
        return found

    def _sort_new(self) -> None:
        self._runs.append(nsmallest(self._count, self._new))
        self._new = []


class _Overview:
    """One call, from its first step to its last. It tells of the time of the first."""

    def __init__(self, ctx: Context, wish: _Wish) -> None:
        self._wish = wish
        self._keyspace, self._db = ctx.keyspace, ctx.client.db
        self._now_ms, self._ahead_ms = ctx.now_ms, ctx.wall_ms - ctx.now_ms
        self._ctx = ctx
        self._matching = 0
        self._sums, self._added, self._finished = Sums(), Hours(), Hours()

    def make(self) -> Steps:
        wish = self._wish
        page = _First(wish.sort, wish.skip + wish.count)
        worst = _First(b"state", wish.worst)
        cursor, more = 0, True
        while more:
            cursor, keys = self._some_keys(cursor)
            more = cursor > 0
            yield _KEYS // 10
            for stream in self._seen(keys):
                row = Row(stream, self._now_ms)
                yield from self._fill(row)
                self._count(row)
                if wish.takes(row):
                    self._matching += 1
                    page.take(row)
                if wish.worst and row.needs_look:
                    worst.take(row)
            yield from page.thin_out()
            yield from worst.thin_out()
        reply = [*self._summary(), (b"rows", (yield from self._rows(page, wish.skip)))]
        if wish.worst:
            reply.append((b"worst", (yield from self._rows(worst))))
        return Map(tuple(reply))

    def _rows(self, first: _First, skip: int = 0) -> Steps:
        rows: list[bytes] = []  # As they are sent: there may be many.
        for _, _, stream in (yield from first.places())[skip:]:
            if stream.ledger.holds(stream):
                row = Row(stream, self._now_ms)
                yield from self._fill(row, in_full=True)
                rows.append(encode(Map(tuple(self._show(row))), self._ctx.client.resp))
        return Entries(len(rows), rows)

    def _some_keys(self, cursor: int) -> tuple[int, Sequence[bytes]]:
        """The next cursor, 0 at the end, and keys that may match."""
        if self._wish.key is not None:
            return 0, [self._wish.key]
        return self._keyspace.scan(self._db, cursor, _KEYS)

    def _seen(self, keys: Sequence[bytes]) -> Iterator[Stream]:
        """The streams among them that match, and that the user may read."""
        user = self._ctx.server.users.effective_user(self._ctx.client)
        matches = self._wish.matches
        for key in keys:
            if matches is None or matches(key):
                value = self._keyspace.get(self._db, key)
                if isinstance(value, Stream) and user and user.may_see(_NAME, key):
                    yield value

    def _fill(self, row: Row, *, in_full: bool = False) -> Iterator[int]:
        """Look at the groups that the user may see."""
        stream, hour = row.stream, self._wish.hour
        user = self._ctx.server.users.effective_user(self._ctx.client)
        for group in list(stream.groups.values()):
            if user and user.may_see(_NAME, stream.key, group.name):
                figures = Figures(group, self._now_ms, self._ahead_ms)
                row.take(figures)
                if hour:
                    row.take_hour(group.ledger.rates.hour(group.number))
                if in_full:
                    row.keep(figures)
            yield 1
        yield 1

    def _count(self, row: Row) -> None:
        self._sums.take(row)
        if self._wish.hour:
            self._added.take(row.stream.ledger.rates.hour(row.stream.number))
            self._finished.take(row.finished_hour)

    def _age_ms(self, since_ms: int) -> int:
        return max(self._now_ms - since_ms, 0) if since_ms else 0

    def _summary(self) -> Iterator[_Pair]:
        sums = self._sums
        yield b"now", self._now_ms + self._ahead_ms
        yield b"streams", sums.streams
        states = [(STATES[state], count) for state, count in sums.states.items()]
        states += (_LOOK, sums.to_look_at), (_DEAD, sums.with_dead_letters)
        yield b"states", Map(tuple(states))
        yield b"matching", self._matching
        yield b"waiting", sums.waiting
        yield b"in-work", sums.in_work
        yield b"oldest", self._age_ms(sums.oldest_ms)
        yield b"added-rate", round(sums.added_rate, DIGITS)
        yield b"finished-rate", round(sums.finished_rate, DIGITS)
        yield b"dead-letters", sums.dead_letters
        if self._wish.hour:
            yield b"added-hour", self._added.total()
            yield b"finished-hour", self._finished.total()

    def _show(self, row: Row) -> Iterator[_Pair]:
        stream = row.stream
        yield b"key", stream.key
        yield b"state", STATES[row.state]
        yield b"length", stream.length
        yield b"newest", format_id(stream.last_id)
        yield b"added", stream.entries_added
        yield b"added-rate", round(row.added_rate, DIGITS)
        yield b"waiting", row.waiting
        yield b"in-work", row.in_work
        yield b"oldest", self._age_ms(row.oldest_ms)
        yield b"finished-rate", round(row.finished_rate, DIGITS)
        yield b"dead-letters", row.dead_letters
        if self._wish.hour:
            yield b"added-hour", stream.ledger.rates.hour(stream.number)
            yield b"finished-hour", row.finished_hour or [0] * MINUTES
        yield b"groups", [Map(tuple(self._show_group(each))) for each in row.worst()]
        yield b"group-count", row.group_count

    def _show_group(self, figures: Figures) -> Iterator[_Pair]:
        group, ctx = figures.group, self._ctx
        since_ms = figures.since_ms(self._now_ms)
        yield b"name", group.name
        yield b"state", figures.name
        yield b"since", since_ms and ctx.on_the_wall(since_ms)
        yield b"waiting", figures.waiting
        yield b"in-work", figures.in_work
        yield b"delayed", figures.delayed
        yield b"owed", figures.owed
        yield b"oldest", self._age_ms(figures.oldest_ms)
        yield b"finished", group.activity.finished
        yield b"finished-rate", round(figures.finished_rate, DIGITS)
        yield b"dead-letters", figures.dead_letters
        yield b"dead-hour", figures.dead_hour
        yield b"workers", figures.workers
        last_poll_ms = group.activity.last_poll_ms
        yield b"last-poll", last_poll_ms and ctx.on_the_wall(last_poll_ms)
