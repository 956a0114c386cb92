"""Transit: what blocking pops have taken, until their replies have left the server.

A parcel is the edit that undoes one pop. If the client goes before its reply, the
parcel is put back. Unless ``pop-redelivery`` is off, parcels are also journaled and
checkpointed, and recovery puts back those that are not known to have left.

A parcel returns to its key's name, also after DEL or RENAME. FLUSHDB discards it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar

if TYPE_CHECKING:
    from felixresp.engine.collections.collection import Collection
    from felixresp.engine.keys.keyspace import Keyspace


class Parcel:
    """A blocking pop is about to take from ``target``. A row of the table in
    changes.py, and what the reply carries until it is sent."""

    __slots__ = (
        "db", "expire_ms", "key", "op", "return_event", "target", "ticket", "words",
    )  # fmt: skip
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 60
    event: ClassVar[bytes] = b""

    def __init__(
        self,
        target: Collection,
        ticket: int,
        op: int,
        words: list[bytes],
        return_event: bytes = b"",
    ) -> None:
        self.target = target
        self.ticket = ticket  # A number of the ledger, so later pops have higher ones.
        self.op = op
        self.words = words
        self.return_event = return_event
        # The pop may drop the target, and anything may happen to it later.
        self.db = target.db
        self.key = target.key
        self.expire_ms = target.expire_ms


class Cleared:
    """Parcels have left transit: they were sent, put back or discarded.

    ``target`` is that of any of them, and is not stored. A checkpoint may precede this
    change and lack the parcels already.
    """

    __slots__ = ("target", "tickets")
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = False
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 61
    event: ClassVar[bytes] = b""

    def __init__(self, target: Collection, tickets: list[int]) -> None:
        self.target = target
        self.tickets = tickets


class Transit:
    """The parcels of one keyspace, by ticket."""

    def __init__(self) -> None:
        self.durable: dict[int, Parcel] = {}
        self.volatile: dict[int, Parcel] = {}  # Made with pop-redelivery off.
        self.recorded: set[int] = set()  # A checkpoint may have these.

    def clear(self, ticket: int) -> bool:
        """Forget a parcel, and return whether the journal must be told."""
        if self.durable.pop(ticket, None) is not None:
            return True
        self.volatile.pop(ticket, None)
        return False

    def parcels(self) -> list[Parcel]:
        return [*self.durable.values(), *self.volatile.values()]


class TransitSnapshot:
    """Transit as a checkpoint stores it: each parcel with its database, which SWAPDB
    may change, and the tickets whose records go."""

    def __init__(self, transit: Transit) -> None:
        self._transit = transit
        self.parcels = [(parcel.db, parcel) for parcel in transit.durable.values()]
        self.gone = transit.recorded.difference(transit.durable)
        transit.recorded.update(transit.durable)

    def stored(self) -> None:
        self._transit.recorded -= self.gone


def send(value: Collection, op: int, words: list[bytes], event: bytes) -> None:
    """Put into transit what the next edit will pop, and attach it to the reply."""
    ledger = value.ledger
    parcel = Parcel(value, ledger.number(), op, words, event)
    if ledger.settings.pop_redelivery == "yes":
        ledger.transit.durable[parcel.ticket] = parcel
        ledger.changes.append(parcel)
    else:
        ledger.transit.volatile[parcel.ticket] = parcel
    ledger.handed.append(parcel)


def put_back(keyspace: Keyspace, parcels: Sequence[Parcel]) -> None:
    """Undo pops whose replies never left, the latest first."""
    ledger, transit = keyspace.ledger, keyspace.ledger.transit
    for parcel in sorted(parcels, key=_ticket, reverse=True):
        ticket, cls = parcel.ticket, type(parcel.target)
        if (transit.durable.get(ticket) or transit.volatile.get(ticket)) is not parcel:
            continue  # It was discarded, or a reload has put it back.
        _discard(keyspace, parcel)
        value = keyspace.get(parcel.db, parcel.key)
        if value is None:
            value = cls(ledger, ledger.number(), parcel.db, parcel.key)
            keyspace.add(value)
            if parcel.expire_ms is not None:
                keyspace.set_expiry(value, parcel.expire_ms, b"")
        if not isinstance(value, cls):
            ledger.notices.append(
                f"a pop from {parcel.key.decode('latin-1')!r} in database {parcel.db}"
                " cannot be undone: the key now holds another type"
            )
        elif words := value.missing(parcel.words):
            keyspace.edit(value, parcel.op, words, parcel.return_event)


def discard_database(keyspace: Keyspace, db: int) -> None:
    for parcel in keyspace.ledger.transit.parcels():
        if parcel.db == db:
            _discard(keyspace, parcel)


def swap_databases(transit: Transit, first: int, second: int) -> None:
    for parcel in transit.parcels():
        if parcel.db in (first, second):
            parcel.db = first + second - parcel.db


def apply_parcel(keyspace: Keyspace, parcel: Parcel) -> None:
    keyspace.ledger.know_number(parcel.ticket)
    keyspace.ledger.transit.durable[parcel.ticket] = parcel


def apply_cleared(keyspace: Keyspace, change: Cleared) -> None:
    for ticket in change.tickets:
        keyspace.ledger.transit.clear(ticket)


def _discard(keyspace: Keyspace, parcel: Parcel) -> None:
    if keyspace.ledger.transit.clear(parcel.ticket):
        keyspace.ledger.changes.append(Cleared(parcel.target, [parcel.ticket]))


def _ticket(parcel: Parcel) -> int:
    return parcel.ticket
