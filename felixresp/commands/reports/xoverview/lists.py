"""The lists of XOVERVIEW LISTS: their rows and totals.

As in Redis, an empty list does not exist in the keyspace. It still counts as a queue
while workers block on it, or while its rates are above 0.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from typing import NamedTuple

from felixresp.commands.context import Context
from felixresp.commands.glob import matcher
from felixresp.engine.collections.list_value import ListValue
from felixresp.engine.keys.list_index import QUEUE_NAME
from felixresp.engine.list_rates import ListRate
from felixresp.engine.rates import DIGITS, MINUTE_MS
from felixresp.protocol.reply import Reply

# Checking this many keys costs one unit of work in run_incrementally().
_KEYS_PER_UNIT = 50
# A shorter list that was never popped from is assumed to be data, not a queue.
_QUEUE_LENGTH_MIN = 10


class ListRow(NamedTuple):
    length: int = 0
    added_rate: float = 0.0
    removed_rate: float = 0.0
    blocked: int = 0
    unconsumed_since: int = 0  # In Unix ms; 0 unless the list needs attention.

    def plus(self, other: ListRow) -> ListRow:
        return ListRow(
            self.length + other.length,
            self.added_rate + other.added_rate,
            self.removed_rate + other.removed_rate,
            self.blocked + other.blocked,
        )

    def pairs(self) -> Iterator[tuple[bytes, Reply]]:
        yield b"length", self.length
        yield b"added-rate", round(self.added_rate, DIGITS)
        yield b"removed-rate", round(self.removed_rate, DIGITS)
        yield b"blocked", self.blocked


def list_order(sort: bytes) -> Callable[[ListRow], tuple[float, ...]]:
    """Return the sort key for a SORT column.

    For a column that lists do not have, the unconsumed lists come first, and then those
    in use. So lists that are not queues cannot push either kind off the page.
    """
    orders: dict[bytes, Callable[[ListRow], tuple[float, ...]]] = {
        b"key": lambda _: (),
        b"waiting": lambda row: (-row.length, -row.removed_rate),
        b"added-rate": lambda row: (-row.added_rate,),
        b"finished-rate": lambda row: (-row.removed_rate,),
    }
    return orders.get(sort, _in_use_first)


def _in_use_first(row: ListRow) -> tuple[float, ...]:
    is_in_use = (
        row.unconsumed_since or row.blocked or row.added_rate or row.removed_rate
    )
    return not row.unconsumed_since, not is_in_use, -row.length, -row.removed_rate


def keys_in_use(ctx: Context) -> Generator[int, None, dict[bytes, None]]:
    """Collect the keys that have saved counts of pushes and pops, or blocked clients.
    They may be queues even if they do not exist at the moment."""
    db = ctx.client.db
    keys = dict.fromkeys(ctx.keyspace.ledger.maintenance.list_rates.keys(db))
    yield len(keys) // _KEYS_PER_UNIT
    for at, (blocked_db, key) in enumerate(list(ctx.server.waiters.keys)):
        if blocked_db == db:
            keys[key] = None
        if at % _KEYS_PER_UNIT == 0:
            yield 1
    return keys


def list_row(ctx: Context, key: bytes) -> ListRow | None:
    """Return the key's row, or None if it is not a list, or is empty and unused."""
    db, ledger = ctx.client.db, ctx.keyspace.ledger
    value = ctx.keyspace.get(db, key)
    rate = ledger.maintenance.list_rates.by_key.get((db, key))
    if value is not None and not isinstance(value, ListValue):
        return None

    length = 0 if value is None else value.peek_length()
    added, removed = _rates_per_second(ctx, value, rate)
    row = ListRow(length, added, removed, ctx.server.waiters.poppers(db, key))
    if value is None or row.blocked:
        return row if any(row) else None

    # No worker is blocked on the list, so check whether it is an unconsumed queue.
    is_queue = (
        length >= _QUEUE_LENGTH_MIN or value.popped or (rate and rate.ever_popped)
    )
    since_ms = value.waiting_since_ms
    # The server does not know how a list was used if it is unchanged since it was
    # loaded. If it is named like a framework's queue, count its wait from startup.
    if since_ms < 0 and QUEUE_NAME.fullmatch(key):
        since_ms = ledger.rates.began_ms
    if is_queue and _is_unconsumed(ctx, value, since_ms):
        return row._replace(unconsumed_since=ctx.to_wall_clock(since_ms))
    return row


def _rates_per_second(
    ctx: Context, value: ListValue | None, rate: ListRate | None
) -> tuple[float, float]:
    """Return how many elements entered and left a list per second, in the last minute.
    The counts are partly in the list, and partly in ``rate``, which outlives it."""
    minutes = []
    if value is not None:
        minutes.append((value.minute, value.pushed, value.popped))
    if rate is not None:
        minutes.append((rate.minute, rate.pushed, rate.popped))
        minutes.append((rate.minute - 1, rate.pushed_before, rate.popped_before))

    added = removed = 0.0
    for minute, pushed, popped in minutes:
        weight = ctx.keyspace.ledger.rates.weight(minute, ctx.now_ms) / 60
        added += pushed * weight
        removed += popped * weight
    return added, removed


def _is_unconsumed(ctx: Context, value: ListValue, since_ms: int) -> bool:
    """Whether the list is a queue whose elements have waited a minute without a pop."""
    return 0 < since_ms <= ctx.now_ms - MINUTE_MS and not is_no_queue(ctx, value)


def is_no_queue(ctx: Context, value: ListValue) -> bool:
    """Whether the list is capped, holds running jobs, is in ignored-lists, or expires,
    as a cache or a list of replies does."""
    expires = value.expire_ms is not None
    return expires or not value.waiting_since_ms or is_ignored(ctx, value.key)


def is_ignored(ctx: Context, key: bytes) -> bool:
    """Whether the setting ignored-lists says that this list is no queue."""
    patterns = ctx.settings.ignored_lists.encode("utf-8", "surrogateescape").split()
    return any(matcher(pattern)(key) for pattern in patterns)
