"""XOVERVIEW over all shards: totals are added, and pages merged in the order asked for.

A total is added, unless the class Overview marks it as Highest.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Sequence
from heapq import heappop, heappush
from io import BytesIO
from math import inf

from felixresp.commands.args import Args
from felixresp.commands.error_texts import SYNTAX, CommandError
from felixresp.commands.reports.xoverview.command import (
    COUNT_MAX,
    FIGURES,
    ROWS_OF,
    Options,
    queue_counts,
)
from felixresp.commands.reports.xoverview.lists import ListRow, list_order
from felixresp.commands.reports.xoverview.queues import Queues, Ranking, from_line
from felixresp.diagnosis.merging import rules_of
from felixresp.diagnosis.overview import Overview
from felixresp.engine.groups.stats.overview import STATES, State
from felixresp.engine.rates import DIGITS
from felixresp.protocol.encoder import encode
from felixresp.router.fanout import fail_fast, replies
from felixresp.router.fanout.asking import (
    Steps,
    ask_all,
    ask_answering,
    ask_each,
    ask_one,
    first_error,
)
from felixresp.router.operation import FAILS_FAST, Call, Caller, Operation

_HIGHEST = {
    name.replace("_", "-").encode()
    for name, rule in rules_of(Overview).items()
    if rule is max
}
_RANKS = {name: rank for rank, name in STATES.items()}
_ROWS_PER_TURN = 100

_Fields = dict[bytes, bytes]
_Order = Callable[[_Fields], tuple[float, ...]]


class _Refused(Exception):
    def __init__(self, reply: bytes) -> None:
        self.reply = reply


def overview(
    client: Caller, request: list[bytes], *, is_partial: bool = False
) -> Operation:
    """Run XOVERVIEW. With ``is_partial``, or for a client that fails fast, the reply
    leaves out the shards that are down, and names them."""
    is_partial = is_partial or FAILS_FAST in client.notes
    options, args = Options(), Args(request, 1)
    try:
        while args:
            options.read(args.token(), args)
    except CommandError:  # Let a shard give the error, which may be NOPERM.
        return (yield from ask_one(client, client.home, request))
    if options.figures or options.rows_of is not None:
        return replies.error(SYNTAX)

    try:
        return (yield from _Overview(client, request, options, is_partial).run())
    except CommandError as error:
        return replies.error(error.text)
    except _Refused as refused:
        return refused.reply


class _Overview:
    def __init__(
        self, client: Caller, request: list[bytes], options: Options, is_partial: bool
    ) -> None:
        self._client, self._request, self._options = client, request, options
        self._is_partial = is_partial
        # One shard may have all rows of the page, and all that SKIP leaves out. So each
        # shard's rows are read from the start.
        self._end = options.skip + options.count
        self._page_size = min(self._end, COUNT_MAX)

    def run(self) -> Operation:
        client = self._client
        ids = client.shards.ids
        calls = yield from self._ask_first()
        if (refusal := first_error(client, calls)) is not None:
            return refusal

        answers: dict[int, _Fields] = {}
        for call in calls:
            answers[call.shard] = replies.fields(call.reply)
            yield ()

        merged = yield from self._merge(answers, calls[0].shard)
        if self._is_partial:
            missing = [id_ for id_ in ids if id_ not in answers]
            merged[b"missing-shards"] = fail_fast.shard_rows(client, missing)
        return replies.map_of(merged, client.resp)

    def _merge(self, answers: dict[int, _Fields], first_shard: int) -> Steps[_Fields]:
        """Merge the shards' answers field by field, in the first shard's order."""
        client, options = self._client, self._options
        merged: _Fields = {}
        queue_fields = (yield from self._by_queue(answers)) if options.by_queue else {}
        for name in answers[first_shard]:
            values = [answer[name] for answer in answers.values() if name in answer]
            if name in queue_fields:
                merged[name] = queue_fields[name]
            elif name == b"rows":
                order = _stream_order(options.sort)
                merged[name] = yield from self._merge_rows(answers, (name,), order)
            elif name == b"worst":
                order = _stream_order(b"state")
                merged[name] = yield from self._merge_rows(answers, (name,), order)
            elif name == b"full":
                rows = [row for value in values for row in replies.items(value)]
                merged[name] = replies.array(rows)
            elif name == b"lists":
                merged[name] = yield from self._merge_lists(answers, values)
            elif len(values) == len(answers):
                # Only a total that all shards have is merged. In a rolling upgrade, the
                # shards of the last release may lack a new one.
                merged[name] = _combine(name, values, client.resp)
        return merged

    def _ask_first(self) -> Steps[list[Call]]:
        client, options, request = self._client, self._options, self._request_from(0)
        if self._is_partial:
            return ask_answering(client, request)
        if options.key and not (options.by_queue or options.full):
            return ask_each(client, {client.shards.of_key(options.key): request})
        return ask_all(client, request)

    def _by_queue(self, answers: dict[int, _Fields]) -> Steps[_Fields]:
        """Rank the queues of all shards, and fetch the rows of those to be shown."""
        client, options = self._client, self._options
        key_shards: dict[bytes, int] = {}
        ranking = yield from _in_turns(self._rank(answers, key_shards))
        rows = yield from self._fetch_ranked(ranking, key_shards)

        counts = queue_counts(options, ranking)
        return {name: encode(value, client.resp) for name, value in counts.items()} | {
            name: replies.array([rows[key] for key in keys if key in rows])
            for name, keys in ((b"rows", ranking.page), (b"worst", ranking.worst))
        }

    def _fetch_ranked(
        self, ranking: Ranking, key_shards: dict[bytes, int]
    ) -> Steps[_Fields]:
        """Fetch the rows that the ranking shows, and return them by key."""
        client = self._client
        requests: dict[int, list[bytes]] = {}
        for key in dict.fromkeys([*ranking.page, *ranking.worst]):
            requests.setdefault(key_shards[key], [*self._request, ROWS_OF]).append(key)

        calls = yield from ask_each(client, requests)
        if (refusal := first_error(client, calls)) is not None:
            raise _Refused(refusal)

        rows: _Fields = {}
        for call in calls:
            for at, row in enumerate(replies.items(call.reply)):
                rows[replies.text(replies.fields(row)[b"key"])] = row
                if at % _ROWS_PER_TURN == 0:
                    yield ()
        return rows

    def _rank(
        self, answers: dict[int, _Fields], key_shards: dict[bytes, int]
    ) -> Generator[int, None, Ranking]:
        queues = Queues()
        for shard, answer in answers.items():
            for line in BytesIO(replies.text(answer.pop(b"figures"))):
                key, figures = from_line(line)
                key_shards[key] = shard
                queues.add(self._options.name_of(key) or key, key, figures)
                yield 1
        return (yield from self._options.rank(queues))

    def _merge_lists(
        self, answers: dict[int, _Fields], values: Sequence[bytes]
    ) -> Operation:
        merged: _Fields = {}
        resp = self._client.resp
        sorts = {b"rows": self._options.sort, b"worst": b"state"}
        for name, each in replies.by_name(values).items():
            if name in sorts:
                order = _list_order(sorts[name])
                merged[name] = yield from self._merge_rows(
                    answers, (b"lists", name), order
                )
            else:
                merged[name] = _combine(name, each, resp)
        return replies.map_of(merged, resp)

    def _request_from(self, skip: int) -> list[bytes]:
        """The request for a shard's rows from ``skip`` on. The appended SKIP and COUNT
        override the client's, since the last of an option wins."""
        return [
            *self._request,
            *([FIGURES] if self._options.by_queue else []),
            b"SKIP",
            b"%d" % skip,
            b"COUNT",
            b"%d" % self._page_size,
        ]

    def _merge_rows(
        self, answers: dict[int, _Fields], path: Sequence[bytes], order: _Order
    ) -> Operation:
        """Merge the shards' sorted rows into one page, fetching more from a shard whose
        rows run out. ``path`` names the field that has the rows."""
        skip, end = self._options.skip, self._end
        if path[-1] == b"worst":
            skip, end = 0, self._options.worst

        waiting = {shard: _rows(answer, path) for shard, answer in answers.items()}
        fetched = {shard: len(rows) for shard, rows in waiting.items()}
        # A heap with the next row of each shard.
        heads: list[tuple[tuple[float, ...], bytes, int, bytes]] = []
        page: list[bytes] = []
        to_refill = list(answers)

        for at in range(end):
            for shard in to_refill:
                if not waiting[shard] and self._has_more(path, fetched[shard]):
                    waiting[shard] = yield from self._fetch(shard, fetched[shard], path)
                    fetched[shard] += len(waiting[shard])
                if waiting[shard]:
                    row = waiting[shard].popleft()
                    values = replies.fields(row)
                    key = replies.text(values[b"key"])
                    heappush(heads, (order(values), key, shard, row))

            if not heads:
                break
            *_, shard, row = heappop(heads)
            to_refill = [shard]
            if at >= skip:
                page.append(row)
            if (at + 1) % _ROWS_PER_TURN == 0:
                yield ()
        return replies.array(page)

    def _has_more(self, path: Sequence[bytes], fetched: int) -> bool:
        is_whole = fetched > 0 and fetched % self._page_size == 0
        return is_whole and path[-1] != b"worst"

    def _fetch(
        self, shard: int, skip: int, path: Sequence[bytes]
    ) -> Steps[deque[bytes]]:
        calls = yield from ask_each(self._client, {shard: self._request_from(skip)})
        if (refusal := first_error(self._client, calls)) is not None:
            raise _Refused(refusal)
        return _rows(replies.fields(calls[0].reply), path)


def _in_turns(steps: Generator[int, None, Ranking]) -> Steps[Ranking]:
    """Let the router's other clients run between the steps."""
    try:
        while True:
            for _ in range(_ROWS_PER_TURN):
                next(steps)
            yield ()
    except StopIteration as end:
        ranking: Ranking = end.value
        return ranking


def _rows(answer: _Fields, path: Sequence[bytes]) -> deque[bytes]:
    rows = answer[path[0]]
    for name in path[1:]:
        rows = replies.fields(rows)[name]
    return deque(replies.items(rows))


def _number(value: bytes) -> float:
    return float(replies.text(value))


def _rank(row: _Fields) -> float:
    return _RANKS.get(replies.text(row[b"state"]), inf)


def _backlog(row: _Fields) -> int:
    """The row's waiting entries, counted like StreamRow.backlog: those of an idle
    stream without groups are events, not jobs."""
    is_work = replies.integer(row[b"group-count"]) or _rank(row) != State.IDLE
    return replies.integer(row[b"waiting"]) if is_work else 0


def _stream_order(sort: bytes) -> _Order:
    """The sort key by which shards order their rows, computed from a row's fields. A
    ``sort`` that has no rule here is the name of a numeric field."""
    orders: dict[bytes, _Order] = {
        b"key": lambda _: (),
        b"state": lambda row: (_rank(row), -_backlog(row)),
        b"waiting": lambda row: (-_backlog(row),),
    }
    return orders.get(sort, lambda row: (-_number(row[sort]),))


def _list_order(sort: bytes) -> _Order:
    order = list_order(sort)
    return lambda row: order(
        ListRow(
            replies.integer(row[b"length"]),
            _number(row[b"added-rate"]),
            _number(row[b"removed-rate"]),
            replies.integer(row[b"blocked"]),
            replies.integer(row[b"unconsumed-since"]),
        )
    )


def _combine(name: bytes, values: Sequence[bytes], resp: int) -> bytes:
    """Add counts, rates, the counts of each minute, or maps of these."""
    if name in _HIGHEST:
        return replies.highest(values)
    if values[0].startswith(b":"):
        return replies.total(values)
    if values[0].startswith((b"$", b",")):
        return encode(round(sum(map(_number, values)), DIGITS), resp)

    lists = [replies.items(value) for value in values]
    if lists[0] and lists[0][0].startswith(b":"):
        return replies.array([replies.total(each) for each in zip(*lists, strict=True)])
    named = replies.by_name(values)
    return replies.map_of(
        {n: _combine(n, each, resp) for n, each in named.items()}, resp
    )
