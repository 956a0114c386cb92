"""Find the oldest job that waits for its first delivery, and estimate how long the
backlog takes.

That job's age, the first wait, can raise an alert. So where the search would need a
disk read or take too long, it errs towards a younger job, or none.
"""

from __future__ import annotations

from contextlib import suppress
from itertools import chain, islice
from typing import TYPE_CHECKING, Final

from felixresp.engine.errors import NotResident
from felixresp.engine.groups.lanes.fields import key_of
from felixresp.engine.groups.lanes.passed_over import lowest_bit
from felixresp.engine.groups.lanes.reports import sample_lanes
from felixresp.engine.groups.lanes.retry_waits import RetryWaits, added_ms_at
from felixresp.engine.ids import EARLIEST_TIME_MS, EntryID
from felixresp.engine.rates import MINUTE_MS
from felixresp.engine.streams.gaps import next_known

if TYPE_CHECKING:
    from felixresp.engine.groups.group import Group
    from felixresp.engine.streams.stream import Stream

# IDs up to this one, such as 1-1, are not timestamps.
_TIMELESS_ID_MAX: Final = EARLIEST_TIME_MS << 64
_SKIPS_MAX: Final = 100  # A search gives up after this many entries or nodes.
_SAMPLE_JOBS: Final = 10  # A rate that is measured from fewer jobs is mostly chance.


def waits_since_ms(group: Group, wall_ahead_ms: int) -> int:
    """Return since when the group's oldest new job has waited; 0 if there is none.

    The result is on the engine's clock. The wall clock, which IDs use, is
    ``wall_ahead_ms`` ahead of that.
    """
    if group.paused:
        return 0

    counts, over = group.evicted_counts, group.passed_over
    if counts.has_retry_waits if counts is not None else may_have_retry_waits(group):
        since_ms = _waits_since_among_keys(group, wall_ahead_ms)
    else:
        if over.count:
            added_ms = added_ms_at(over.masks[0], lowest_bit(over.masks[0].bits))
        else:
            added_ms = _first_above_head(group) >> 64
        since_ms = added_ms and added_ms - wall_ahead_ms

    # A job has not waited for this group before the group was created or rewound.
    return since_ms and max(since_ms, group.activity.positioned_ms)


def unstarted_since_ms(group: Group, wall_ahead_ms: int) -> int:
    """Like waits_since_ms(), for the oldest job that a worker has returned unstarted.

    The result is 0 while such a job may be waiting for a retry or a pause of its key.
    """
    if group.paused or not group.resident or may_have_retry_waits(group):
        return 0

    for id_ in islice(group.owed_from(_TIMELESS_ID_MAX + 1), _SKIPS_MAX):
        if group.is_unstarted(id_):
            return max((id_ >> 64) - wall_ahead_ms, group.activity.positioned_ms)
    return 0


def may_have_retry_waits(group: Group) -> bool:
    """Whether new jobs may wait, or have waited, for a retry or a pause of their
    key."""
    limits = group.limits
    if limits is None or not limits.key_field:
        return False
    if limits.rules.paused:
        return True
    if limits.lanes is None or limits.lanes.unread_pending:
        return bool(group.pending)
    waits = limits.lanes.retry_waits
    return waits is not None and bool(waits.began_ms or waits.since_ms)


def _waits_since_among_keys(group: Group, wall_ahead_ms: int) -> int:
    """Like waits_since_ms(), but without the time for which a job's key was paused or
    held by a retry."""
    limits, over = group.limits, group.passed_over
    lanes = None if limits is None else limits.lanes
    if limits is None or lanes is None or lanes.unread_pending or not over.count:
        return 0

    mask, waits = over.masks[0], lanes.retry_waits or RetryWaits()
    # Fast path: if nothing has held up the oldest new job, its age is the answer.
    if mask.node.resident:
        position = lowest_bit(mask.bits)
        lane = lanes.by_key.get(key_of(mask.node.entry_at(position), limits.key_field))
        since_ms = 0 if lane is None else waits.waits_since(lane, wall_ahead_ms)
        if since_ms == added_ms_at(mask, position) - wall_ahead_ms:
            return since_ms

    # Otherwise take the longest wait in a sample: the oldest lanes, and the lane that
    # is next at each priority.
    next_up = [ring.first for ring in lanes.rings if ring.first is not None]
    sample = chain(sample_lanes(lanes.by_key.values()), next_up)
    times = [waits.waits_since(one, wall_ahead_ms) for one in sample if one.queues]
    return min([ms for ms in times if ms], default=0)


def first_timestamp_id(stream: Stream, above: EntryID = 0) -> EntryID:
    """Return the first live ID above ``above`` that is a timestamp; 0 if none is found.
    If finding it would need a disk read, return an upper bound instead."""
    above = max(above, _TIMELESS_ID_MAX)
    known = next_known(stream, above)
    if known is not None or not stream.length:
        return known or 0

    at = stream.node_index(max(above + 1, stream.nodes[0].first))
    for node in stream.nodes[at : at + _SKIPS_MAX]:
        # A node with deleted entries surely has a live one above ``above`` only if the
        # whole node lies above it.
        if node.live and above < (node.first if node.dead else node.last):
            return node.last
    return 0


def _first_above_head(group: Group) -> EntryID:
    """Return the first new ID above the head that is a timestamp, or a higher ID if
    finding it would need a disk read or take too long; 0 if none is found."""
    stream, id_ = group.stream, group.head
    if id_ >= group.out_of_order_max:
        cached = group.first_id_above_head
        if cached > max(id_, _TIMELESS_ID_MAX) and next_known(stream, id_) is None:
            return cached
        return first_timestamp_id(stream, id_)

    # Slow path: skip the entries that were claimed or finished out of order.
    with suppress(NotResident):
        for _ in range(_SKIPS_MAX):
            id_ = next_known(stream, max(id_, _TIMELESS_ID_MAX)) or 0
            if not id_:
                break
            if group.is_new(id_):
                return id_
    return first_timestamp_id(stream, group.out_of_order_max)


def backlog_ms(group: Group, waiting: int, since_ms: int, now_ms: int) -> int:
    """Estimate how long the waiting jobs take; 0 if none has finished lately.

    The rate is measured over the last minute, or over as many minutes as it takes to
    see ten finished jobs, up to an hour. It goes back no further than ``since_ms`` or
    the end of a pause, because workers may have been idle before that.
    """
    rates, since_ms = group.ledger.rates, max(since_ms, group.activity.resumed_ms)
    done, from_ms = group.activity.finished_since_sample, rates.end_ms
    for count in reversed(rates.hour(group.number)):
        is_enough = done >= _SAMPLE_JOBS and now_ms >= from_ms + MINUTE_MS
        if is_enough or from_ms <= since_ms:
            break
        done, from_ms = done + count, from_ms - MINUTE_MS

    span_ms = now_ms - max(from_ms, rates.began_ms)
    return waiting * span_ms // done if done else 0
