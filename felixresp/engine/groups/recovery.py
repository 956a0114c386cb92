"""How a group leaves memory and comes back: idle, after a stop, after a crash.

An idle group that left memory keeps what commands on its stream need (head, counts,
what is finished above the head); its consumers, pending entries and dead letters are
in the store. Only a group whose every change is stored may go.

After a crash every claim is over, unless the group writes its claims before
their replies. A clean stop wrote them all down. Deadlines on disk are wall
times: what is left of them is never more than a claim may last.
"""

from __future__ import annotations

from felixresp.engine.changes import Extended, Lapsed
from felixresp.engine.groups.claims import extend_to
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.handouts import HandOut
from felixresp.engine.groups.liveness import goes_on_until
from felixresp.engine.groups.members import begin_sweeps
from felixresp.engine.groups.overview import Remains
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.stream import Stream

_IDLE_MS_MIN = 600_000
_RECORDS_MAX = 2000  # Everybody would wait while a larger group is read again.


def resume_group(group: Group, now_ms: int, *, crashed: bool) -> None:
    """Start the clocks again; what was held by a lost claim is owed."""
    group.forget_clocks()
    kept = group.durable_claims or not crashed
    if crashed and not kept:
        group.forgive_acks()
    held: dict[HandOut, list[EntryID]] = {}
    for id_, handout in group.pending.items():
        if group.is_claimed(id_):
            held.setdefault(handout, []).append(id_)
    restored = [h for h in held if kept and _may_stand(group, h, now_ms)]
    lost = [id_ for h in held.keys() - restored for id_ in held[h]]
    if lost:
        group.record(Lapsed(group, tuple(sorted(lost)), now_ms, b"restart"))
    for handout in restored:
        ids, handed_ms = tuple(held[handout]), min(handout.handed_ms, now_ms)
        if group.mode.leases:
            _restore(group, handout, ids, handed_ms, now_ms)
        elif handed_ms < handout.handed_ms:
            # The clock was ahead: it is idle from now on.
            group.record(Extended(group, ids, handed_ms, 0))
    latest_ms = now_ms + group.visibility_max_ms
    for id_, until_ms in list(group.delayed.items()):
        group.delay(id_, min(until_ms, latest_ms))
    begin_sweeps(group, now_ms)


def _may_stand(group: Group, handout: HandOut, now_ms: int) -> bool:
    """Its time is not over, or nobody could tell it that it was."""
    if handout.member is None:
        return False
    if not group.mode.leases or group.settings.group_claims_follow == "connection":
        return True
    return max(handout.deadline_ms, goes_on_until(group, handout)) > now_ms


def _restore(
    group: Group,
    handout: HandOut,
    ids: tuple[EntryID, ...],
    handed_ms: int,
    now_ms: int,
) -> None:
    deadline_ms = min(handout.deadline_ms, now_ms + group.visibility_max_ms)
    # Members get time to come back.
    back_ms, latest_ms = now_ms + group.visibility_ms, goes_on_until(group, handout)
    if group.settings.group_claims_follow == "connection":
        deadline_ms = back_ms
    else:
        deadline_ms = max(deadline_ms, min(back_ms, latest_ms))
    # More time than the group gives is what the client asked for.
    chosen = deadline_ms > max(back_ms, latest_ms)
    for restored in extend_to(group, ids, handed_ms, deadline_ms):
        restored.chosen = chosen


def evict_idle_groups(stream: Stream, now_ms: int) -> None:
    """For a store that has all but what changed since the last cut.

    A group that was used since the last look is idle from now on at the earliest.
    """
    for group in stream.groups.values():
        if group.used:
            group.rest(now_ms)
        elif _may_go(group, now_ms):
            group.clear(Remains(group))
            stream.ledger.counts["groups_evicted"] += 1


def is_idle(group: Group) -> bool:
    """Nothing of it is on its way: no claim, no delay, nobody who might wait."""
    return not group.in_flight and not any(
        consumer.is_connected for consumer in group.consumers.values()
    )


def _may_go(group: Group, now_ms: int) -> bool:
    idle_ms = max(_IDLE_MS_MIN, 2 * group.visibility_ms)
    records = len(group.pending) + len(group.dead_letters.listed) + len(group.consumers)
    return (
        group.resident
        and not group.changed
        and now_ms >= group.idle_since_ms + idle_ms
        and is_idle(group)
        and records <= _RECORDS_MAX
    )
