"""Consumers and their connections: attach, detach, RECLAIM, and consumer expiry.

A connection is attached to a member from its first XREADGROUP, XPOLL, XCLAIM or
XAUTOCLAIM under that name until it is closed, reset, or authenticates as another user.
"""

from __future__ import annotations

from collections.abc import Iterator
from heapq import heappop, heappush

from felixresp.engine.changes import (
    ConsumerCreated,
    ConsumerDeleted,
    Finished,
    HandedBack,
)
from felixresp.engine.groups.claims import (
    follow_deadline,
    is_out_of_attempts,
    still_claimed,
)
from felixresp.engine.groups.consumers.handouts import (
    DEFAULT_USER,
    NOT_DISCONNECTED,
    Consumer,
    Member,
)
from felixresp.engine.groups.consumers.held import held_from
from felixresp.engine.groups.consumers.learning import (
    lower_learned_timeout,
    needs_learned,
)
from felixresp.engine.groups.group import Group
from felixresp.engine.ids import EntryID

# The bits of a client ID from this one up identify the router that assigned it, if any.
ROUTER_SHIFT = 32
_RECONNECT_MS = 60_000  # Time for clients to reconnect after startup.
_SWEEP_INTERVAL_MS = 1000  # Minimum interval between sweeps for unused consumers.
# An expired consumer that is still connected or holds entries is rechecked this many
# times per expiry period.
_RECHECKS = 24
# A sweep checks this many consumers at a time, and then lets clients be served.
_CONSUMERS_PER_STEP = 250


class SweepOrder:
    """When to check each consumer for expiry, during one period of consumer-expiry-ms.

    Consumers that are created or seen meanwhile cannot expire within the period, so
    commands need not update this. It holds names, to keep no deleted consumer in
    memory.
    """

    __slots__ = ("due_times", "expiry_ms", "unchecked", "until_ms")

    def __init__(self, group: Group, now_ms: int) -> None:
        self.expiry_ms = group.settings.group_consumer_expiry_ms
        self.until_ms = now_ms + self.expiry_ms
        self.unchecked = list(group.consumers)
        self.unchecked.reverse()  # The oldest is popped first.
        self.due_times: list[tuple[int, bytes]] = []  # A heap of (next check, name).

    def has_due(self, now_ms: int) -> bool:
        return bool(self.unchecked) or (
            bool(self.due_times) and self.due_times[0][0] <= now_ms
        )

    def pop(self) -> bytes:
        return self.unchecked.pop() if self.unchecked else heappop(self.due_times)[1]

    def push(self, name: bytes, due_ms: int) -> None:
        if due_ms < self.until_ms:
            heappush(self.due_times, (due_ms, name))


def member_named(
    group: Group,
    name: bytes,
    now_ms: int,
    client_id: int = 0,
    user: bytes = DEFAULT_USER,
) -> Member:
    """Return the member, creating its consumer if needed, and mark it as seen.

    With ``client_id`` 0, no connection is attached.
    """
    consumer = consumer_named(group, name, now_ms)
    member = consumer.members.get(user) or consumer.member(user)
    if client_id and client_id not in member.connections:
        _attach(group, member, client_id, now_ms)
    return member


def consumer_named(group: Group, name: bytes, now_ms: int) -> Consumer:
    """Return the consumer, creating it if needed, and mark it as seen."""
    consumer = group.consumers.get(name)
    if consumer is None:
        consumer = Consumer(group.next_consumer_number, name)
        consumer.min_idle_ms = 0
        group.record(ConsumerCreated(group, consumer))
        if group.sweep_ms is None:
            expiry_ms = group.settings.group_consumer_expiry_ms
            group.sweep_at(now_ms + expiry_ms)

    consumer.seen_ms = now_ms
    return consumer


def reclaim(group: Group, member: Member, client_id: int) -> None:
    """Reserve for this connection the claims that its member got on older ones.

    Works once per connection and member, even if it finds nothing.
    """
    attachment = member.connections.get(client_id)
    if attachment is None or attachment.reclaimed:
        return
    attachment.reclaimed = True

    ids = [
        id_
        for handout in member.handouts()
        if _is_older(handout.client_id, client_id)
        for id_ in still_claimed(group, handout)
        if _is_older(group.reserved.get(id_, 0), client_id)
    ]
    group.reserved.update(dict.fromkeys(ids, client_id))
    attachment.reserved = sorted(ids, reverse=True)


def _is_older(other_id: int, client_id: int) -> bool:
    """Whether the connection ``other_id`` counts as older than ``client_id``.

    Client IDs are ordered only within one router. A connection of another router always
    counts as older, so the later RECLAIM wins.
    """
    return other_id < client_id or other_id >> ROUTER_SHIFT != client_id >> ROUTER_SHIFT


def reserved_for(group: Group, member: Member, client_id: int) -> Iterator[EntryID]:
    """Yield the IDs that RECLAIM has reserved for the connection, then those that a
    shortened history read has left out."""
    attachment = member.connections.get(client_id)
    if attachment is None:
        return

    reserved, ids = group.reserved, attachment.reserved
    while ids and reserved.get(ids[-1]) != client_id:
        ids.pop()
    for id_ in reversed(ids):
        if reserved.get(id_) == client_id:
            yield id_

    if member.is_history_truncated and group.mode.leases:
        yield from _omitted_from_history(group, member)


def _omitted_from_history(group: Group, member: Member) -> Iterator[EntryID]:
    """Yield the claims from before a worker's restart that its history read left out.

    Many workers read their history only once, so these entries would otherwise wait
    until their claims expire.
    """
    has_old_claims = False
    for id_ in held_from(group, member.consumer, 0):
        handout = group.pending[id_]
        if handout.member is not member or not group.is_claimed(id_):
            continue

        if member.has_restarted_since(handout):
            has_old_claims = True
            if id_ not in group.reserved:
                yield id_
        elif is_out_of_attempts(group, group.tally(id_)):
            # A job's last attempt is still running. It may kill the worker again, which
            # would cost the remaining entries another attempt.
            return

    member.is_history_truncated = has_old_claims


def detach(group: Group, member: Member, client_id: int, now_ms: int) -> None:
    """Detach a connection from a member. If it was the member's last connection, the
    disconnect grace period of its claims begins."""
    attachment = member.connections.pop(client_id, None)
    if attachment is None:
        return

    for id_ in attachment.reserved:
        if group.reserved.get(id_) == client_id:
            group.unreserve([id_])
    attachment.end()
    member.consumer.disconnected_ms = now_ms

    if group.mode.leases and not member.connections:
        _set_disconnected(group, member, now_ms)
        # A client that connected only to poll probably opens a connection for each
        # command. So its earlier disconnects do not mean that it died.
        if attachment.polls and not member.has_read_history:
            member.outlived_rank = member.since_rank


def remove_consumer(
    group: Group, consumer: Consumer, user: bytes | None, now_ms: int
) -> int:
    """XGROUP DELCONSUMER: redeliver the consumer's entries, or drop them in mode redis.

    ``user`` restricts this to that user's claims; None means all users. Returns the
    number of entries released.
    """
    ids = group.held_by(consumer)
    if user is not None and group.mode.by_user:
        ids = [id_ for id_ in ids if _belongs_to(group, id_, user)]
    still_holds = len(ids) < consumer.pending

    if not group.mode.leases:
        if ids:
            group.record(Finished(group, ids))
    elif ids:
        redeliver_at_ms = dict.fromkeys(ids, 0)
        group.record(HandedBack(group, redeliver_at_ms, {}, now_ms, b"removed", b""))
        if group.has_refused_poll:
            group.ready()

    if not still_holds:
        group.record(ConsumerDeleted(group, consumer))
        lower_learned_timeout(group)
    return len(ids)


def sweep_soon(group: Group, now_ms: int) -> None:
    """Schedule an early sweep: with new settings, consumers may have expired."""
    soon_ms = now_ms + _SWEEP_INTERVAL_MS
    if group.consumers and (group.sweep_ms is None or group.sweep_ms > soon_ms):
        group.sweep_at(soon_ms)


def begin_sweeps(group: Group, now_ms: int) -> None:
    """Schedule the first sweep and look-ahead of a group loaded from a store or a
    RESTORE payload."""
    group.just_restored, group.sweep_order = bool(group.owed), None
    group.look_ahead()

    due_ms = now_ms + group.settings.group_consumer_expiry_ms
    # Until the first sweep clears ``just_restored``, the lag includes deleted entries
    # that await redelivery. So sweep once the clients have had time to reconnect.
    if group.owed:
        group.sweep_at(min(due_ms, now_ms + _RECONNECT_MS))
    elif group.consumers:
        group.sweep_at(due_ms)


def drop_unused(group: Group, now_ms: int) -> None:
    """Delete expired consumers that have no pending entries and no connection, and
    unlearn the visibility timeout that only they needed."""
    group.just_restored = False
    order = group.sweep_order
    if (
        order is None
        or order.expiry_ms != group.settings.group_consumer_expiry_ms
        or (order.until_ms <= now_ms and not order.unchecked)
    ):
        order = SweepOrder(group, now_ms)

    is_new = order is not group.sweep_order
    if _drop_expired_consumers(group, order, now_ms) or is_new:
        lower_learned_timeout(group)

    group.sweep_order = order if len(group.consumers) > _CONSUMERS_PER_STEP else None
    if order.has_due(now_ms):
        group.sweep_at(now_ms + 1)
    elif group.consumers:
        due_ms = order.due_times[0][0] if order.due_times else order.until_ms
        group.sweep_at(max(due_ms, now_ms + _SWEEP_INTERVAL_MS))


def _drop_expired_consumers(group: Group, order: SweepOrder, now_ms: int) -> bool:
    """Check some of the consumers that are due, and delete the expired ones. Returns
    whether the learned visibility timeout may be lowered now."""
    budget, may_be_lower = _CONSUMERS_PER_STEP, False
    recheck_ms = now_ms + max(order.expiry_ms // _RECHECKS, _SWEEP_INTERVAL_MS)
    while budget and order.has_due(now_ms):
        budget -= 1
        consumer = group.consumers.get(order.pop())
        if consumer is None:
            continue

        due_ms = consumer.seen_ms + order.expiry_ms
        if due_ms > now_ms:
            order.push(consumer.name, due_ms)
        elif consumer.holds_any or consumer.is_connected:
            order.push(consumer.name, recheck_ms)
        else:
            may_be_lower = may_be_lower or needs_learned(group, consumer)
            group.record(ConsumerDeleted(group, consumer))
            group.ledger.counts["consumers_expired"] += 1
    return may_be_lower


def _attach(group: Group, member: Member, client_id: int, now_ms: int) -> None:
    if not member.connections:
        member.since_ms, member.since_rank = now_ms, group.ledger.next_rank()
        member.has_read_history = member.is_history_truncated = False
        if group.mode.leases:
            _set_disconnected(group, member, NOT_DISCONNECTED)
    group.ledger.connections.add(client_id, group, member)


def _set_disconnected(group: Group, member: Member, at_ms: int) -> None:
    """Start or end the grace period of the member's claims."""
    for handout in member.handouts():
        if handout.timer_ms and handout.disconnected_ms != at_ms:
            handout.disconnected_ms, handout.counts_down = at_ms, False
            follow_deadline(group, handout)


def _belongs_to(group: Group, id_: EntryID, user: bytes) -> bool:
    member = group.pending[id_].member
    return member is not None and member.user == user
