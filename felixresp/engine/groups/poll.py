"""Deliver entries for XREADGROUP ``>`` and XPOLL, within the group's limits.

The order is: reserved entries, owed entries, idle claims (with CLAIM), new entries. A
poll also finishes the deleted entries that it meets, and dead-letters those that are
out of attempts.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Final, NamedTuple

from felixresp.engine.changes import Claimed, Delivered, Finished, Passed
from felixresp.engine.due import NEVER
from felixresp.engine.errors import NotResident
from felixresp.engine.groups.applying import apply_delivered
from felixresp.engine.groups.claims import (
    deadline_after,
    hand_over,
    is_held_back,
    is_spent,
)
from felixresp.engine.groups.consumers.handouts import Member
from felixresp.engine.groups.consumers.members import reserved_for
from felixresp.engine.groups.dlq.dead_letters import (
    is_dlq_full,
    letters_for,
    record_losses,
    warn_if_filling,
)
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.idle import longest_idle
from felixresp.engine.groups.lapses import expire
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.cache import need
from felixresp.engine.streams.gaps import entries_read_after, may_be_gone
from felixresp.engine.streams.nodes import total_bytes

UNBOUNDED_BYTES: Final = 2**62 - 1


class PriorClaim(NamedTuple):
    """The idle time and delivery count of a pending entry before CLAIM took it."""

    idle_ms: int
    deliveries: int


class Polled:
    """Delivered entries as raw RESP, in reply order: one part per entry, or fewer if
    the poll allowed them to be ``joined``."""

    __slots__ = ("entries", "ids", "prior_claims")

    def __init__(self, ids: Sequence[EntryID], entries: Sequence[bytes]) -> None:
        self.ids = ids
        self.entries = entries
        # With CLAIM, one for each redelivered entry; new entries follow those.
        self.prior_claims: Sequence[PriorClaim] = ()


EMPTY: Final = Polled((), ())


def poll(  # noqa: PLR0913 - the arguments of XREADGROUP > and XPOLL
    group: Group,
    member: Member,
    now_ms: int,
    *,
    count: int,
    client_id: int = 0,
    bytes_max: int = UNBOUNDED_BYTES,
    no_ack: bool = False,
    min_idle_ms: int | None = None,
    visibility_ms: int | None = None,
    with_receipts: bool = False,
    joined: bool = False,
) -> Polled:
    """Deliver reserved entries, owed ones, idle claims (with CLAIM), then new entries.

    Returns at most ``count``, within the group's limits, and stops after the entry that
    reaches ``bytes_max``. For ``joined``, see Stream.read_after().
    """
    deadlines = group.deadlines
    if (deadlines and deadlines[0][0] <= now_ms) or group.delays or group.departures:
        expire(group, now_ms)
    limit = _poll_limit(group, count)
    if limit <= 0:
        return EMPTY
    held = again = _NO_REDELIVERY
    bytes_left = bytes_max
    if group.reserved:
        reserved = reserved_for(group, member, client_id)
        held = _plan_redelivery(group, reserved, limit, bytes_left)
        limit -= len(held.ids)
        bytes_left -= sum(map(len, held.entries))
    if limit > 0 and not no_ack:
        limit = _under_cap(group, limit)
    if (group.owed or min_idle_ms is not None) and limit > 0 and bytes_left > 0:
        latest_ms = None if min_idle_ms is None else now_ms - min_idle_ms
        due = _redelivery_candidates(group, held, latest_ms)
        again = _plan_redelivery(group, due, limit, bytes_left)
        limit -= len(again.ids)
        bytes_left -= sum(map(len, again.entries))
    new = _NOTHING_NEW
    if (
        limit > 0
        and bytes_left > 0
        and group.stream.length > group.passed
        and not _ranges_full(group)
    ):
        new = _plan_new(group, limit, bytes_left, joined=joined)
    if held is again and not new.scanned:
        return EMPTY
    polled = Polled(new.ids, new.entries)
    if held is not again:
        pending = held.ids + again.ids
        polled = Polled(pending + new.ids, held.entries + again.entries + new.entries)
        if min_idle_ms is not None:
            polled.prior_claims = [_prior_claim(group, id_, now_ms) for id_ in pending]
        _record_undeliverable(group, held, b"reclaim", now_ms)
        _record_undeliverable(group, again, b"takeover", now_ms)
    if no_ack:
        _finish_noack(group, held.ids + again.ids, new)
        if group.mode.leases:
            return polled
        new = _NOTHING_NEW
    nonce = group.ledger.nonce() if with_receipts else 0
    deadline_ms = deadline_after(group, now_ms, visibility_ms)
    delivery = _Delivery(group, member, now_ms, client_id, deadline_ms, nonce)
    delivery.chosen = visibility_ms is not None
    delivery.deliver(held.ids, again.ids, new)
    return polled


def has_nothing(group: Group, now_ms: int) -> bool:
    """Whether a poll without CLAIM would certainly return nothing and expire
    nothing."""
    return group.resident and not (
        group.stream.length > group.passed
        or group.owed
        or group.delays
        or group.departures
        or group.reserved
        or (group.deadlines and group.deadlines[0][0] <= now_ms)
    )


def idle_since(group: Group, *, no_ack: bool) -> int | None:
    """Since when the claim that CLAIM would take next has been idle; None if CLAIM can
    take nothing in the current state."""
    capped = group.in_flight >= group.settings.group_max_in_flight
    if is_held_back(group) or (capped and not no_ack):
        return None
    id_ = next(longest_idle(group, NEVER), None)
    return None if id_ is None else group.pending[id_].handed_ms


@dataclass(slots=True)
class _Redelivery:
    """Pending entries to redeliver, and those found deleted or out of attempts."""

    ids: list[EntryID]
    entries: list[bytes]
    gone: list[EntryID]
    spent: list[EntryID]


_NO_REDELIVERY: Final = _Redelivery([], [], [], [])


def _redelivery_candidates(
    group: Group, held: _Redelivery, latest_ms: int | None
) -> Iterator[EntryID]:
    """Yield owed entries, then claims idle since ``latest_ms`` or earlier."""
    if group.mode.redelivers:
        yield from group.owed_from()
    if latest_ms is not None:
        planned = {*held.ids, *held.gone, *held.spent}
        for id_ in longest_idle(group, latest_ms):
            if id_ not in planned:
                yield id_


def _plan_redelivery(
    group: Group, ids: Iterator[EntryID], limit: int, bytes_max: int
) -> _Redelivery:
    stream, plan = group.stream, _Redelivery([], [], [], [])
    for id_ in ids:
        spent = is_spent(group, group.tally(id_))
        if spent and not may_be_gone(stream, id_):  # No need to read it.
            plan.spent.append(id_)
            continue
        try:
            entry = stream.entry(id_)
        except NotResident:
            need(
                stream,
                chain((id_,), ids),
                count_max=limit - len(plan.ids),
                bytes_max=bytes_max,
                passed=len(plan.gone) + len(plan.spent),
            )
            raise
        if entry is None:
            plan.gone.append(id_)
        elif spent:
            plan.spent.append(id_)
        else:
            plan.ids.append(id_)
            plan.entries.append(entry)
            bytes_max -= len(entry)
            if len(plan.ids) == limit or bytes_max <= 0:
                break
    return plan


class _New:
    """New entries to deliver for the first time."""

    __slots__ = ("entries", "entries_read", "head", "ids", "scanned")

    def __init__(
        self,
        ids: list[EntryID],
        entries: list[bytes],
        head: EntryID,
        scanned: int,
        entries_read: int | None = None,
    ) -> None:
        self.ids = ids
        self.entries = entries
        # The group's position afterwards: the head has advanced by ``scanned`` live
        # entries, and ``entries_read`` is Redis's counter.
        self.head = head
        self.scanned = scanned
        self.entries_read = entries_read


_NOTHING_NEW: Final = _New([], [], 0, 0)


def _plan_new(group: Group, limit: int, bytes_max: int, *, joined: bool) -> _New:
    stream, head = group.stream, group.head
    if head >= group.out_of_turn:
        unread = stream.length - group.passed
        ids, entries = stream.nodes[-1].newest(unread, limit)
        if not ids or total_bytes(entries) >= bytes_max:
            ids, entries = stream.read_after(head, limit, bytes_max, joined=joined)
        if not ids:
            return _NOTHING_NEW
        read = entries_read_after(group, ids)
        return _New(ids, entries, ids[-1], len(ids), read)
    # Slow path: entries above the head were finished, claimed or dead-lettered.
    taken: list[Container[EntryID]] = [group.dead_letters.listed]
    if group.mode.leases:  # In Redis these count as new.
        taken += group.pending, group.ahead
    plan, step = _New([], [], head, 0), limit
    while limit > len(plan.ids) and bytes_max > 0:
        ids, entries = stream.read_after(plan.head, step, bytes_max)
        if not ids:
            break
        step *= 2  # After a rewind, nearly all may be taken.
        for id_, entry in zip(ids, entries, strict=True):
            plan.head = id_
            plan.scanned += 1
            if not any(id_ in id_set for id_set in taken):
                plan.ids.append(id_)
                plan.entries.append(entry)
                bytes_max -= len(entry)
                if len(plan.ids) == limit:
                    break
    if plan.scanned:
        plan.entries_read = entries_read_after(group, plan.ids or [plan.head])
    return plan


def _prior_claim(group: Group, id_: EntryID, now_ms: int) -> PriorClaim:
    """Unowned entries have been idle since the epoch, as in Redis."""
    idle_ms = max(now_ms - group.pending[id_].handed_ms, 0)
    return PriorClaim(idle_ms, group.tally(id_).deliveries)


def _record_undeliverable(
    group: Group, plan: _Redelivery, how: bytes, now_ms: int
) -> None:
    """Finish the plan's deleted entries and dead-letter those out of attempts. In mode
    redis, deleted entries stay pending."""
    if not group.mode.leases:
        if group.idle_order is not None:
            group.idle_order.pass_over(plan.gone)
    elif plan.gone or plan.spent:
        letters = letters_for(group, plan.spent, now_ms)
        record_losses(group, plan.gone, letters, how)


def _poll_limit(group: Group, count: int) -> int:
    """The most entries that this poll may return, before max-in-flight applies."""
    settings = group.settings
    if group.paused:
        return 0
    if is_dlq_full(group):
        group.refuse_poll("polls_blocked_by_dead_letters")
        warn_if_filling(group)  # Not logged yet after a restart.
        return 0
    return min(count, settings.group_max_poll_entries)


def _under_cap(group: Group, limit: int) -> int:
    """Reduce ``limit`` to what max-in-flight still allows."""
    left = group.settings.group_max_in_flight - group.in_flight
    if left < limit:
        limit = left
        if left <= 0:
            group.activity.polls_capped += 1
            group.refuse_poll("polls_capped")
    return limit


def _ranges_full(group: Group) -> bool:
    # Fast path: nearly every poll returns here, without a call.
    if len(group.pending) < group.settings.group_max_acked_ahead_ranges:
        return False
    if not group.is_acked_ahead:
        return False
    group.refuse_poll("polls_blocked_by_acked_ahead")
    return True


class _Delivery:
    """The parameters of one delivery: its member, deadline and receipt nonce."""

    __slots__ = (
        "chosen", "client_id", "deadline_ms", "group", "member", "nonce", "now_ms"
    )  # fmt: skip

    def __init__(
        self,
        group: Group,
        member: Member,
        now_ms: int,
        client_id: int,
        deadline_ms: int,
        nonce: int,
    ) -> None:
        self.group = group
        self.member = member
        self.now_ms = now_ms
        self.client_id = client_id
        self.deadline_ms = deadline_ms
        self.nonce = nonce
        self.chosen = False

    def deliver(
        self, reserved: Sequence[EntryID], again: Sequence[EntryID], new: _New
    ) -> None:
        if reserved or again:
            self._redeliver(reserved, b"reclaim")
            self._redeliver(again, b"takeover")
            self.member.consumer.active_ms = self.now_ms
        if new.ids:
            self._deliver_new(new)
        elif new.scanned:
            _advance_head(self.group, new)

    def _redeliver(self, ids: Sequence[EntryID], how: bytes) -> None:
        group, now_ms = self.group, self.now_ms
        if not ids:
            return
        group.ledger.counts["entries_retried"] += len(ids)
        tallies = {id_: group.tally(id_).again(now_ms) for id_ in ids}
        times = now_ms, now_ms, self.deadline_ms
        change = Claimed(group, self.member, tallies, *times, self.nonce, how)
        handout = hand_over(group, change, self.client_id)
        handout.chosen = self.chosen
        group.ledger.handed.append(handout)

    def _deliver_new(self, new: _New) -> None:
        group = self.group
        change = Delivered(
            group,
            self.member,
            new.ids,
            new.head,
            new.entries_read,
            group.passed + new.scanned,
            self.now_ms,
            self.deadline_ms,
            self.nonce,
        )
        handout = apply_delivered(group, change)
        handout.client_id, handout.chosen = self.client_id, self.chosen
        ledger = group.ledger
        ledger.changes.append(change)
        ledger.handed.append(handout)
        if self.deadline_ms:
            group.arm(handout)


def _finish_noack(group: Group, again: Sequence[EntryID], new: _New) -> None:
    """NOACK: finish entries on delivery, so a lost reply loses them. In mode redis this
    applies to new entries only."""
    if again and group.mode.leases:
        group.record(Finished(group, list(again)))
        group.activity.finished += len(again)
        if group.starved:  # What CLAIM took over was in flight.
            group.ready()
    if new.scanned:
        _advance_head(group, new)
        group.activity.finished += len(new.ids)


def _advance_head(group: Group, new: _New) -> None:
    passed = group.passed + new.scanned
    group.record(Passed(group, new.head, new.entries_read, passed))
