"""One database with its expiry statistics, and SWAPDB and FLUSHDB."""

from __future__ import annotations

from typing import TYPE_CHECKING

from felixresp.engine.changes import Flushed, Swapped
from felixresp.engine.keys.key_order import KeyOrder
from felixresp.engine.streams.stream import Stream
from felixresp.engine.transit import discard_database, swap_databases
from felixresp.engine.value import Value

if TYPE_CHECKING:
    from felixresp.engine.keys.keyspace import Keyspace


class Database(dict[bytes, Value]):
    """Values by key. Only the keyspace adds and removes them."""

    __slots__ = ("expiring", "expiring_ms", "order")

    def __init__(self, order: KeyOrder | None = None) -> None:
        super().__init__()
        self.order = order or KeyOrder()
        self.expiring = 0  # Number of keys with an expiry.
        self.expiring_ms = 0  # Sum of their expiry times.


def swap(keyspace: Keyspace, first: int, second: int) -> None:
    """SWAPDB: exchange the keys of two databases."""
    change = Swapped(keyspace, first, second)
    apply_swapped(change)
    keyspace.ledger.changes.append(change)


def apply_swapped(change: Swapped) -> None:
    keyspace, first, second = change.target, change.first, change.second
    databases = keyspace.databases
    databases[first], databases[second] = databases[second], databases[first]
    swap_databases(keyspace.ledger.transit, first, second)
    for db in (first, second):
        for value in databases[db].values():
            value.touch()
            value.db = db


def flush(keyspace: Keyspace, db: int) -> None:
    """Drop every key of the database at once."""
    discard_database(keyspace, db)
    if keyspace.databases[db]:
        change = Flushed(keyspace, db, keyspace.databases[db])
        apply_flushed(change)
        keyspace.ledger.changes.append(change)
    keyspace.ledger.upkeep.flows.forget(db)


def apply_flushed(change: Flushed) -> None:
    """Empty a database. It may hold a million values, so avoid Python-level loops."""
    keyspace, db, values = change.target, change.db, change.gone.values()
    ledger, order = keyspace.ledger, keyspace.databases[db].order
    order.remove_all(ledger.commands_done)
    keyspace.databases[db] = Database(order)
    if Stream in set(map(type, values)):
        for value in values:
            if isinstance(value, Stream):
                ledger.read_before(value)
                forget_stream(value)
    for large in [value for value in ledger.upkeep.large if value.db == db]:
        ledger.read_before(large)
        large.release()
    ledger.drop_all(values, db if any(keyspace.databases) else None)


def forget_stream(stream: Stream) -> None:
    """Release the cached nodes and connection state of a removed stream."""
    for node in stream.nodes:
        stream.ledger.cache.forget(node)
    for part in (stream.schedule, stream.cron):
        if part is not None:
            part.detach()
    stream.schedule = stream.cron = None  # They refer back to the stream.
    for group in stream.groups.values():
        stream.ledger.connections.forget_group(group)
        group.drop_lanes()
        stream.ledger.garbage += group.count_objects()
