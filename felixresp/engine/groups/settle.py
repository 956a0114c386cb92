"""Settling: ack, nack, extend. By ID, or by the receipt of one very claim.

What applies to nothing answers 0 and changes nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from felixresp.engine.changes import (
    COUNT_MAX,
    Discarded,
    Finished,
    Forced,
    HandedBack,
    Tally,
)
from felixresp.engine.groups.applying import apply_finished
from felixresp.engine.groups.claims import extend_to, is_spent
from felixresp.engine.groups.dead_letters import letters_for, record_losses
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.handouts import Member
from felixresp.engine.groups.lapses import backoff_until, expire, is_over
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.cache import need
from felixresp.engine.streams.gaps import may_be_gone

SILENT, FAIL, FATAL = b"SILENT", b"FAIL", b"FATAL"
Receipt = tuple[EntryID, int]  # The number is the nonce of the entry's hand-out.


@dataclass(frozen=True, slots=True)
class Nack:
    """What XNACK asks for besides the ids; times in ms."""

    mode: bytes
    retry_count: int | None = None
    force: bool = False
    delay_ms: int | None = None  # None leaves it to the group's backoff after FAIL.
    reason: bytes = b""
    # With CONSUMER, ``by_holder`` is set: only what ``holder`` holds counts.
    holder: Member | None = None
    by_holder: bool = False


def ack(group: Group, ids: list[EntryID]) -> int:
    """Finish entries; returns how many that settled."""
    return len(acked(group, ids))


def acked(group: Group, ids: list[EntryID]) -> list[EntryID]:
    """Finish entries; returns those that this settled.

    A plain ID is taken from any consumer, also late. A dead letter with cause
    attempts was finished after all: it leaves the list.
    """
    pending = group.pending
    late: list[EntryID] = []
    handout = pending.get(ids[0]) if ids else None
    if handout is not None and handout.live == len(ids) and handout.ids == ids:
        # As most are, this is all of one hand-out: each entry is pending, once.
        done = handout.ids
    else:
        if len(ids) > 1 and not _ascend(ids):
            ids = list(dict.fromkeys(ids))
        done = [id_ for id_ in ids if id_ in pending]
    if len(done) != len(ids) and group.mode.leases:
        listed = group.dead_letters.listed
        lost: list[EntryID] = []
        for id_ in ids:
            if id_ in pending:
                continue
            letter = listed.get(id_)
            if letter is None:
                lost.append(id_)
            elif letter.cause == b"attempts":
                late.append(id_)
        done += _lost_deliveries(group, lost)
    if done:
        change = Finished(group, done)
        apply_finished(group, change)
        group.ledger.changes.append(change)
        group.activity.finished += len(done)
        if group.starved:
            group.ready()
    if late:
        group.record(Discarded(group, tuple(late)))
        group.activity.finished += len(late)
    return done + late if late else done


def _ascend(ids: Sequence[EntryID]) -> bool:
    """Then none comes twice, which nearly always is so."""
    previous = -1
    for id_ in ids:
        if id_ <= previous:
            return False
        previous = id_
    return True


def by_receipt(
    group: Group, receipts: Iterable[Receipt], now_ms: int
) -> Sequence[EntryID]:
    """The entries whose very claim still stands."""
    expire(group, now_ms)
    return [id_ for id_, nonce in receipts if _stands(group, id_, nonce, now_ms)]


def nack(group: Group, ids: Sequence[EntryID], wish: Nack, now_ms: int) -> int:
    """Give entries back, or give up on them; returns how many it applied to."""
    expire(group, now_ms)
    forced, gone, wanted = [], [], []
    times = _times(group, ids)
    need(group.stream, (i for i in times if may_be_gone(group.stream, i) or wish.force))
    for id_ in times:
        if id_ not in group.pending:
            if wish.force and not wish.by_holder and group.stream.contains(id_):
                forced.append(id_)
        elif not _may_nack(group, id_, wish, now_ms):
            continue
        elif (
            group.mode.leases  # In Redis it stays pending.
            and may_be_gone(group.stream, id_)
            and not group.stream.contains(id_)
        ):
            gone.append(id_)
        else:
            wanted.append(id_)
    if forced:
        group.record(Forced(group, tuple(forced)))
    nacked = {*wanted, *forced}
    tallies = {
        id_: _nacked_tally(group, id_, wish, count)
        for id_, count in times.items()
        if id_ in nacked
    }
    dead: dict[EntryID, Tally] = {}
    if group.mode.leases:
        dead = {id_: t for id_, t in tallies.items() if _is_fatal(group, wish, t)}
    _bury(group, dead, wish, now_ms)
    record_losses(group, gone, ())
    kept = {id_: t for id_, t in tallies.items() if id_ not in dead}
    back = {
        id_: _nacked_until(group, id_, tally.attempts, wish, now_ms)
        for id_, tally in kept.items()
    }
    if back:
        how = wish.mode.lower()
        group.record(HandedBack(group, back, kept, now_ms, how, wish.reason))
    if group.starved and (back or dead):
        group.ready()
    return sum(times[id_] for id_ in tallies) + len(gone)


def extend(group: Group, id_: EntryID, ms: int, now_ms: int) -> int:
    """The claim stands for ``ms`` from now; returns what was granted.

    The caller has seen that the claim is the client's.
    """
    granted = min(ms, group.visibility_max_ms)
    for handout in extend_to(group, (id_,), now_ms, now_ms + granted):
        handout.chosen = True
    return granted


def holds(group: Group, member: Member | None, id_: EntryID, now_ms: int) -> bool:
    """Whether the member has a standing claim on the entry."""
    handout = group.pending.get(id_)
    return (
        handout is not None
        and member is not None
        and handout.member is member
        and _is_held(group, id_, now_ms)
    )


def is_anothers(group: Group, user: bytes, id_: EntryID, now_ms: int) -> bool:
    """Whether another user has a standing claim on the entry."""
    handout = group.pending.get(id_)
    member = handout.member if handout is not None else None
    return member is not None and member.user != user and _is_held(group, id_, now_ms)


def _stands(group: Group, id_: EntryID, nonce: int, now_ms: int) -> bool:
    handout = group.pending.get(id_)
    return (
        handout is not None
        and nonce != 0
        and handout.nonce == nonce
        and _is_held(group, id_, now_ms)
    )


def _is_held(group: Group, id_: EntryID, now_ms: int) -> bool:
    """Whether the pending entry's claim stands, and is not due either."""
    return group.is_claimed(id_) and not is_over(group, group.pending[id_], now_ms)


def _may_nack(group: Group, id_: EntryID, wish: Nack, now_ms: int) -> bool:
    if wish.by_holder:
        return holds(group, wish.holder, id_, now_ms)
    if not group.mode.leases:
        return True
    return wish.mode == FATAL or _is_held(group, id_, now_ms)


def _is_fatal(group: Group, wish: Nack, tally: Tally) -> bool:
    if wish.mode == FAIL:
        return is_spent(group, tally)
    return wish.mode == FATAL


def _times(group: Group, ids: Iterable[EntryID]) -> dict[EntryID, int]:
    """How often each ID counts. To Redis one that is named again is given back again:
    it counts as often, and stands where it is named last."""
    if group.mode.leases:
        return dict.fromkeys(ids, 1)
    times: dict[EntryID, int] = {}
    for id_ in ids:
        times[id_] = times.pop(id_, 0) + 1
    return times


def _nacked_tally(group: Group, id_: EntryID, wish: Nack, times: int) -> Tally:
    tally = group.tally(id_)
    if wish.retry_count is not None:
        return Tally(wish.retry_count, wish.retry_count, tally.first_ms)
    if wish.mode == SILENT:
        return tally.undone(times)
    if wish.mode == FATAL and not group.mode.leases:
        return Tally(tally.attempts, COUNT_MAX, tally.first_ms)
    return tally


def _bury(group: Group, dead: dict[EntryID, Tally], wish: Nack, now_ms: int) -> None:
    cause = b"consumer" if wish.mode == FATAL else b"attempts"
    reason = wish.reason or None
    letters = letters_for(
        group, list(dead), now_ms, cause=cause, reason=reason, tallies=dead
    )
    record_losses(group, (), letters, wish.mode.lower())


def _nacked_until(
    group: Group, id_: EntryID, attempts: int, wish: Nack, now_ms: int
) -> int:
    """When a nacked entry may go out again; 0 at once."""
    if not group.mode.leases or id_ in group.dead_letters.redriven:
        return 0
    if wish.delay_ms is not None:
        delay = min(wish.delay_ms, group.visibility_max_ms)
        return now_ms + delay if delay else 0
    if wish.mode == FAIL:
        return backoff_until(group, id_, attempts, group.backoff, now_ms)
    return 0


def _lost_deliveries(group: Group, ids: Iterable[EntryID]) -> Sequence[EntryID]:
    """Those that may have been handed out just before a crash."""
    head, tail, ahead = group.head, group.recovered_tail, group.ahead
    above = [id_ for id_ in ids if head < id_ <= tail and id_ not in ahead]
    if above:
        need(group.stream, above)
    return [id_ for id_ in above if group.stream.contains(id_)]
