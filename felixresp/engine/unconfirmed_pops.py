"""Undo a blocking pop whose reply never reached its client.

A pop is durable before its reply leaves, so a disconnect or a crash in between would
lose the element. Therefore the pop stays *unconfirmed* for a while:

1. Recorded. Just before its edit, the command calls ``record_pop`` with the edit that
   undoes it. That UnconfirmedPop is journaled in the pop's commit, and checkpointed by
   ``PopsSnapshot``; storage/formats/pop_codec.py has the bytes. With ``pop-redelivery
   no`` it is only in memory. Pops in MULTI and scripts are not recorded.
2. Being sent. The pop moves from ``Ledger.unsent_deliveries`` into the connection's
   Output, along with its reply. Output gives it to ``PopGrace`` once the socket has the
   last byte.
3. In grace, until the client sends something or closes, or 15 to 30 ms pass. Celery
   saves a popped job with a second request, and a crash before that would lose the job.
   A router gives this grace itself (``Router.begin_grace``) and confirms with its next
   input, so the shard holds the pop without a time limit.

It ends in one of three ways, and each journals a PopsCleared:

- Confirmed. The grace is over, and ``Committer._confirm_pops`` forgets the pop. No
  reply waits for that change, so a crash right afterwards may deliver the element
  twice.
- Undone, by ``put_back``. When a connection closes, ``Server.forget`` passes the pops
  that were not sent, or that a router did not confirm, to ``Keyspace.return_claims``.
  After a restart or a failover, ``Keyspace.resume`` undoes all that are left.
- Discarded, by FLUSHDB.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from felixresp.engine.changes import PopsCleared, UnconfirmedPop

if TYPE_CHECKING:
    from felixresp.engine.collections.collection import Collection
    from felixresp.engine.keys.keyspace import Keyspace

_GRACE_STEP_S: Final = 0.015  # A grace lasts one to two of these.


class UnconfirmedPops:
    """The unconfirmed pops of one keyspace, by their numbers."""

    def __init__(self) -> None:
        self.durable: dict[int, UnconfirmedPop] = {}
        self.volatile: dict[int, UnconfirmedPop] = {}  # Made with pop-redelivery off.
        # The numbers of the pops that a checkpoint may have stored.
        self.recorded: set[int] = set()

    def clear(self, number: int) -> bool:
        """Forget a pop, and return whether the journal must be told."""
        if self.durable.pop(number, None) is not None:
            return True
        self.volatile.pop(number, None)
        return False

    def values(self) -> list[UnconfirmedPop]:
        return [*self.durable.values(), *self.volatile.values()]


def record_pop(value: Collection, op: int, words: list[bytes], event: bytes) -> None:
    """Call just before a pop: record the edit that would undo it, and attach that
    record to the command's reply."""
    ledger = value.ledger
    pop = UnconfirmedPop(value, ledger.number(), op, words, event)
    if ledger.settings.pop_redelivery == "yes":
        ledger.unconfirmed_pops.durable[pop.number] = pop
        ledger.changes.append(pop)
    else:
        ledger.unconfirmed_pops.volatile[pop.number] = pop
    ledger.unsent_deliveries.append(pop)


class PopGrace:
    """Times the grace period of the pops whose replies have been sent.

    Pops are kept by the client that received them. Each tick of the timer moves
    ``_young`` to ``_old``, and ends the grace of what was in ``_old``. ``clear`` is
    called with the pops whose grace is over, and confirms them.
    """

    def __init__(
        self,
        call_later: Callable[[float, Callable[[], None]], object],
        clear: Callable[[list[UnconfirmedPop]], None],
    ) -> None:
        self._call_later = call_later
        self._clear = clear
        self._young: dict[object, list[UnconfirmedPop]] = {}
        self._old: dict[object, list[UnconfirmedPop]] = {}
        # Pops that were sent to a router. Their grace has no time limit.
        self._held: dict[object, list[UnconfirmedPop]] = {}
        self._is_timed = False

    def begin(self, receiver: object, pops: list[UnconfirmedPop]) -> None:
        earlier = self._young.get(receiver)
        if earlier is None:
            self._young[receiver] = pops
        else:
            earlier += pops
        if not self._is_timed:
            self._is_timed = True
            self._call_later(_GRACE_STEP_S, self._end_old_graces)

    def hold(self, receiver: object, pops: list[UnconfirmedPop]) -> None:
        """Begin a grace without a time limit."""
        self._held.setdefault(receiver, []).extend(pops)

    def release_held(self, receiver: object) -> list[UnconfirmedPop]:
        """Remove and return the pops from hold(), without confirming them."""
        return self._held.pop(receiver, [])

    def end(self, receiver: object) -> None:
        """Confirm all pops of this receiver."""
        if self._held and (pops := self._held.pop(receiver, None)):
            self._clear(pops)
        if self._old and (pops := self._old.pop(receiver, None)):
            self._clear(pops)
        if pops := self._young.pop(receiver, None):
            self._clear(pops)

    def end_all(self) -> None:
        """Confirm all pops. Call before a reload of the data, which would undo them."""
        for receiver in [*self._old, *self._young, *self._held]:
            self.end(receiver)

    def forget_all(self) -> None:
        self._young, self._old, self._held = {}, {}, {}

    def _end_old_graces(self) -> None:
        ended, self._old, self._young = self._old, self._young, {}
        self._is_timed = bool(self._old)
        if self._is_timed:
            self._call_later(_GRACE_STEP_S, self._end_old_graces)
        for pops in ended.values():
            self._clear(pops)


def put_back(keyspace: Keyspace, pops: Sequence[UnconfirmedPop]) -> None:
    """Undo pops, the latest first.

    The elements return to the key that they were popped from, even if that key has been
    deleted or renamed since.
    """
    ledger, known = keyspace.ledger, keyspace.ledger.unconfirmed_pops
    for pop in sorted(pops, key=_number, reverse=True):
        number, cls = pop.number, type(pop.target)
        if (known.durable.get(number) or known.volatile.get(number)) is not pop:
            # FLUSHDB has discarded the pop, or a reload has undone it already.
            continue
        _discard(keyspace, pop)

        value = keyspace.get(pop.db, pop.key)
        if value is None:
            value = cls(ledger, ledger.number(), pop.db, pop.key)
            keyspace.add(value)
            if pop.expire_ms is not None:
                keyspace.set_expiry(value, pop.expire_ms, b"")

        if not isinstance(value, cls):
            ledger.notices.append(
                f"a pop from {pop.key.decode('latin-1')!r} in database {pop.db}"
                " cannot be undone: the key now holds another type"
            )
        elif words := value.missing(pop.words):
            keyspace.edit(value, pop.op, words, pop.return_event)


def discard_database(keyspace: Keyspace, db: int) -> None:
    for pop in keyspace.ledger.unconfirmed_pops.values():
        if pop.db == db:
            _discard(keyspace, pop)


def swap_databases(unconfirmed: UnconfirmedPops, first: int, second: int) -> None:
    for pop in unconfirmed.values():
        if pop.db in (first, second):
            pop.db = first + second - pop.db


def _discard(keyspace: Keyspace, pop: UnconfirmedPop) -> None:
    if keyspace.ledger.unconfirmed_pops.clear(pop.number):
        keyspace.ledger.changes.append(PopsCleared(pop.target, [pop.number]))


def _number(pop: UnconfirmedPop) -> int:
    return pop.number


# --- checkpoints and replay


class PopsSnapshot:
    """What a checkpoint stores of the unconfirmed pops.

    ``pops`` has each pop with a copy of its database number, which SWAPDB may change
    later. ``cleared`` has the numbers of the pops whose records are to be deleted.
    """

    def __init__(self, unconfirmed: UnconfirmedPops) -> None:
        self._unconfirmed = unconfirmed
        self.pops = [(pop.db, pop) for pop in unconfirmed.durable.values()]
        self.cleared = unconfirmed.recorded.difference(unconfirmed.durable)
        unconfirmed.recorded.update(unconfirmed.durable)

    def stored(self) -> None:
        self._unconfirmed.recorded -= self.cleared


def apply_pop(keyspace: Keyspace, pop: UnconfirmedPop) -> None:
    keyspace.ledger.know_number(pop.number)
    keyspace.ledger.unconfirmed_pops.durable[pop.number] = pop


def apply_cleared(keyspace: Keyspace, change: PopsCleared) -> None:
    for number in change.numbers:
        keyspace.ledger.unconfirmed_pops.clear(number)
