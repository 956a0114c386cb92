"""XREADGROUP ``>`` and XPOLL: reserved entries first, then owed ones, with CLAIM
those that are idle for long enough, then new ones.

The caps, and what a poll does to entries that are gone or spent, are here.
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
from felixresp.engine.groups.dead_letters import (
    is_list_full,
    letters_for,
    record_losses,
    tell_filling,
)
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.handouts import Member
from felixresp.engine.groups.idle import longest_idle
from felixresp.engine.groups.lapses import expire
from felixresp.engine.groups.members import reserved_for
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.cache import need
from felixresp.engine.streams.gaps import entries_read_after, may_be_gone
from felixresp.engine.streams.nodes import total_bytes

UNBOUNDED_BYTES: Final = 2**62 - 1


class Past(NamedTuple):
    """What a pending entry had been through when CLAIM handed it out."""

    idle_ms: int
    deliveries: int


class Polled:
    """Raw entries handed out, in the order of the reply: one part each, or fewer where
    the poll let them be ``joined``."""

    __slots__ = ("entries", "ids", "pasts")

    def __init__(self, ids: Sequence[EntryID], entries: Sequence[bytes]) -> None:
        self.ids = ids
        self.entries = entries
        # With CLAIM, the first entries have one; the others are new.
        self.pasts: Sequence[Past] = ()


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
    """Hand out what is reserved for the connection, owed entries, claims that are
    idle for ``min_idle_ms`` (CLAIM), new ones.

    At most ``count`` and what the caps leave; stops once ``bytes_max`` are
    read, after the entry that crosses the line. ``joined``: see Stream.read_after().
    """
    deadlines = group.deadlines
    if (deadlines and deadlines[0][0] <= now_ms) or group.delays or group.departures:
        expire(group, now_ms)
    room = _room(group, count)
    if room <= 0:
        return EMPTY
    kept = again = _NOTHING_AGAIN
    room_bytes = bytes_max
    if group.reserved:
        reserved = reserved_for(group, member, client_id)
        kept = _plan_again(group, reserved, room, room_bytes)
        room -= len(kept.ids)
        room_bytes -= sum(map(len, kept.entries))
    if room > 0 and not no_ack:
        room = _under_cap(group, room)
    if (group.owed or min_idle_ms is not None) and room > 0 and room_bytes > 0:
        latest_ms = None if min_idle_ms is None else now_ms - min_idle_ms
        due = _due_again(group, kept, latest_ms)
        again = _plan_again(group, due, room, room_bytes)
        room -= len(again.ids)
        room_bytes -= sum(map(len, again.entries))
    new = _NOTHING_NEW
    if (
        room > 0
        and room_bytes > 0
        and group.stream.length > group.passed
        and not _ranges_full(group)
    ):
        new = _plan_new(group, room, room_bytes, joined=joined)
    if kept is again and not new.scanned:
        return EMPTY
    polled = Polled(new.ids, new.entries)
    if kept is not again:
        pending = kept.ids + again.ids
        polled = Polled(pending + new.ids, kept.entries + again.entries + new.entries)
        if min_idle_ms is not None:
            polled.pasts = [_past(group, id_, now_ms) for id_ in pending]
        _record_over(group, kept, b"reclaim", now_ms)
        _record_over(group, again, b"takeover", now_ms)
    if no_ack:
        _finish_at_once(group, kept.ids + again.ids, new)
        if group.mode.leases:
            return polled
        new = _NOTHING_NEW
    nonce = group.ledger.nonce() if with_receipts else 0
    deadline_ms = deadline_after(group, now_ms, visibility_ms)
    hand = _Hand(group, member, now_ms, client_id, deadline_ms, nonce)
    hand.chosen = visibility_ms is not None
    hand.give(kept.ids, again.ids, new)
    return polled


def has_nothing(group: Group, now_ms: int) -> bool:
    """Whether a poll without CLAIM is sure to come back empty, and to end no claim."""
    return group.resident and not (
        group.stream.length > group.passed
        or group.owed
        or group.delays
        or group.departures
        or group.reserved
        or (group.deadlines and group.deadlines[0][0] <= now_ms)
    )


def idle_since(group: Group, *, no_ack: bool) -> int | None:
    """Since when the claim is idle that CLAIM takes next; None where it takes none
    before something else happens."""
    capped = group.in_flight >= group.settings.group_max_in_flight
    if is_held_back(group) or (capped and not no_ack):
        return None
    id_ = next(longest_idle(group, NEVER), None)
    return None if id_ is None else group.pending[id_].handed_ms


@dataclass(slots=True)
class _Again:
    """Pending entries: to be handed out, not in the stream any more, spent."""

    ids: list[EntryID]
    entries: list[bytes]
    gone: list[EntryID]
    spent: list[EntryID]


_NOTHING_AGAIN: Final = _Again([], [], [], [])


def _due_again(group: Group, kept: _Again, latest_ms: int | None) -> Iterator[EntryID]:
    """Owed entries, then claims that are idle since ``latest_ms`` at the latest."""
    if group.mode.redelivers:
        yield from group.owed_from()
    if latest_ms is not None:
        planned = {*kept.ids, *kept.gone, *kept.spent}
        for id_ in longest_idle(group, latest_ms):
            if id_ not in planned:
                yield id_


def _plan_again(
    group: Group, ids: Iterator[EntryID], room: int, bytes_max: int
) -> _Again:
    stream, plan = group.stream, _Again([], [], [], [])
    for id_ in ids:
        spent = is_spent(group, group.tally(id_))
        if spent and not may_be_gone(stream, id_):  # It need not be read.
            plan.spent.append(id_)
            continue
        try:
            entry = stream.entry(id_)
        except NotResident:
            need(
                stream,
                chain((id_,), ids),
                room=room - len(plan.ids),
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
            if len(plan.ids) == room or bytes_max <= 0:
                break
    return plan


class _New:
    """Entries to be handed out for the first time."""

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
        # After them, the head is ``scanned`` live entries further on, and Redis counts
        # ``entries_read``.
        self.head = head
        self.scanned = scanned
        self.entries_read = entries_read


_NOTHING_NEW: Final = _New([], [], 0, 0)


def _plan_new(group: Group, room: int, bytes_max: int, *, joined: bool) -> _New:
    stream, head = group.stream, group.head
    if head >= group.out_of_turn:
        unread = stream.length - group.passed
        ids, entries = stream.nodes[-1].newest(unread, room)
        if not ids or total_bytes(entries) >= bytes_max:
            ids, entries = stream.read_after(head, room, bytes_max, joined=joined)
        if not ids:
            return _NOTHING_NEW
        read = entries_read_after(group, ids)
        return _New(ids, entries, ids[-1], len(ids), read)
    # Some entries above the head were finished, claimed or buried out of turn.
    taken: list[Container[EntryID]] = [group.dead_letters.listed]
    if group.mode.leases:  # To Redis they are new.
        taken += group.pending, group.ahead
    plan, step = _New([], [], head, 0), room
    while room > len(plan.ids) and bytes_max > 0:
        ids, entries = stream.read_after(plan.head, step, bytes_max)
        if not ids:
            break
        step *= 2  # After a step back nearly all may be taken.
        for id_, entry in zip(ids, entries, strict=True):
            plan.head = id_
            plan.scanned += 1
            if not any(id_ in known for known in taken):
                plan.ids.append(id_)
                plan.entries.append(entry)
                bytes_max -= len(entry)
                if len(plan.ids) == room:
                    break
    if plan.scanned:
        plan.entries_read = entries_read_after(group, plan.ids or [plan.head])
    return plan


def _past(group: Group, id_: EntryID, now_ms: int) -> Past:
    """What nobody holds is idle since 1970, as in Redis."""
    idle_ms = max(now_ms - group.pending[id_].handed_ms, 0)
    return Past(idle_ms, group.tally(id_).deliveries)


def _record_over(group: Group, plan: _Again, how: bytes, now_ms: int) -> None:
    """What cannot be handed out any more. To Redis the gone ones stay pending."""
    if not group.mode.leases:
        if group.idle_order is not None:
            group.idle_order.pass_over(plan.gone)
    elif plan.gone or plan.spent:
        letters = letters_for(group, plan.spent, now_ms)
        record_losses(group, plan.gone, letters, how)


def _room(group: Group, count: int) -> int:
    """How many entries the poll may have, in flight or not."""
    settings = group.settings
    if group.paused:
        return 0
    if is_list_full(group):
        group.turn_away("polls_blocked_by_dead_letters")
        tell_filling(group)  # After a restart nobody was told.
        return 0
    return min(count, settings.group_max_poll_entries)


def _under_cap(group: Group, room: int) -> int:
    """How many of them may be in flight besides those that are."""
    left = group.settings.group_max_in_flight - group.in_flight
    if left < room:
        room = left
        if left <= 0:
            group.activity.polls_capped += 1
            group.turn_away("polls_capped")
    return room


def _ranges_full(group: Group) -> bool:
    # Nearly every poll ends here, without a call.
    if len(group.pending) < group.settings.group_max_acked_ahead_ranges:
        return False
    if not group.is_acked_ahead:
        return False
    group.turn_away("polls_blocked_by_acked_ahead")
    return True


class _Hand:
    """One hand-out: to whom, until when, under which nonce."""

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

    def give(
        self, reserved: Sequence[EntryID], again: Sequence[EntryID], new: _New
    ) -> None:
        if reserved or again:
            self._again(reserved, b"reclaim")
            self._again(again, b"takeover")
            self.member.consumer.active_ms = self.now_ms
        if new.ids:
            self._new(new)
        elif new.scanned:
            _pass_over(self.group, new)

    def _again(self, ids: Sequence[EntryID], how: bytes) -> None:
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

    def _new(self, new: _New) -> None:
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
        keyspace = group.ledger
        keyspace.changes.append(change)
        keyspace.handed.append(handout)
        if self.deadline_ms:
            group.arm(handout)


def _finish_at_once(group: Group, again: Sequence[EntryID], new: _New) -> None:
    """NOACK: what is handed out is finished; a lost reply loses it. To Redis that
    is so of new entries only."""
    if again and group.mode.leases:
        group.record(Finished(group, list(again)))
        group.activity.finished += len(again)
        if group.starved:  # What CLAIM took over was in flight.
            group.ready()
    if new.scanned:
        _pass_over(group, new)
        group.activity.finished += len(new.ids)


def _pass_over(group: Group, new: _New) -> None:
    passed = group.passed + new.scanned
    group.record(Passed(group, new.head, new.entries_read, passed))
