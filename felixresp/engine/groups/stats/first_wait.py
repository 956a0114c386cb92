"""Find the oldest job that waits for its first delivery, and estimate how long the
backlog takes.

An alert goes by that job's age. So where the search would need a disk read or take too
long, it returns a younger job or none, but never an older one.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from felixresp.engine.errors import NotResident
from felixresp.engine.groups.lanes.passed_over import Mask, lowest_bit
from felixresp.engine.groups.stats.blocked_keys import RETRY, sample_lanes
from felixresp.engine.ids import EARLIEST_TIME_MS, EntryID
from felixresp.engine.rates import MINUTE_MS
from felixresp.engine.streams.gaps import next_known

if TYPE_CHECKING:
    from felixresp.engine.groups.group import Group
    from felixresp.engine.groups.lanes.lanes import Lanes, Queue
    from felixresp.engine.streams.stream import Stream

_NO_TIME: Final = EARLIEST_TIME_MS << 64  # Nor is any lower ID a time.
_SKIPS_MAX: Final = 100  # Entries that are no longer new, before a search gives up.
_SAMPLE_JOBS: Final = 10  # A rate of fewer jobs is mostly chance.


def first_waiting(group: Group) -> EntryID:
    """Return that job's ID, or a higher one; 0 if there is none."""
    if group.paused:
        return 0
    counts = group.evicted_counts
    if counts.holds_keys if counts is not None else may_hold_keys(group):
        lanes = None if group.limits is None else group.limits.lanes
        return 0 if lanes is None or lanes.unknown else _first_in_lanes(group, lanes)
    if group.passed_over.count:
        mask = group.passed_over.masks[0]
        return _id_at(mask, lowest_bit(mask.bits))
    return _first_above_head(group)


def may_hold_keys(group: Group) -> bool:
    """Whether a pending job may keep new ones of its key waiting."""
    settings = group.settings
    if not (group.pending and settings.group_key_field):
        return False
    lanes = None if group.limits is None else group.limits.lanes
    if lanes is not None and not (lanes.unknown or lanes.started or lanes.blocked):
        return False
    return settings.group_key_max_in_flight > 0


def first_timed(stream: Stream, above: EntryID = 0) -> EntryID:
    """Return the first ID above that one which is a time, or a higher one; or 0."""
    above = max(above, _NO_TIME)
    known = next_known(stream, above)
    if known is not None or not stream.length:
        return known or 0
    at = stream.node_index(max(above + 1, stream.nodes[0].first))
    for node in stream.nodes[at : at + _SKIPS_MAX]:
        # A live entry at or below ``above`` proves none above it.
        if node.live and above < (node.first if node.dead else node.last):
            return node.last
    return 0


def _first_above_head(group: Group) -> EntryID:
    stream, id_ = group.stream, group.head
    if id_ >= group.out_of_turn:
        if group.new_from > max(id_, _NO_TIME) and next_known(stream, id_) is None:
            return group.new_from
        return first_timed(stream, id_)
    with suppress(NotResident):
        for _ in range(_SKIPS_MAX):
            id_ = next_known(stream, max(id_, _NO_TIME)) or 0
            if not id_:
                break
            if group.is_new(id_):
                return id_
    return first_timed(stream, group.out_of_turn)


def _first_in_lanes(group: Group, lanes: Lanes) -> EntryID:
    ids = [
        _first_in_queue(queue)
        for lane, blocker in sample_lanes(group, lanes).items()
        if blocker != RETRY
        for queue in lane.queues
    ]
    return min([id_ for id_ in ids if id_], default=0)


def _first_in_queue(queue: Queue) -> EntryID:
    items = queue.items
    for at in range(queue.at, min(len(items), queue.at + 2 * _SKIPS_MAX), 2):
        mask: Mask = items[at]
        position: int = items[at + 1]
        if mask.bits >> position & 1:
            return _id_at(mask, position)
    return 0


def _id_at(mask: Mask, position: int) -> EntryID:
    """Return the entry's ID, or a higher one; 0 if it may be no time."""
    node = mask.node
    if node.resident:
        id_ = node.id_at(position)
        return id_ if id_ > _NO_TIME else 0
    if node.first <= _NO_TIME:
        return 0
    return node.last if position else node.first


def backlog_ms(group: Group, waiting: int, since_ms: int, now_ms: int) -> int:
    """Estimate how long the waiting jobs take; 0 if none has finished lately.

    The rate is that of the last minute, or of as many more as a slow queue needs. It
    goes back no further than ``since_ms``: before that, workers may have been idle.
    """
    rates = group.ledger.rates
    done, from_ms = group.activity.finished_since_sample, rates.end_ms
    for count in reversed(rates.hour(group.number)):
        is_enough = done >= _SAMPLE_JOBS and now_ms >= from_ms + MINUTE_MS
        if is_enough or from_ms <= since_ms:
            break
        done, from_ms = done + count, from_ms - MINUTE_MS
    span_ms = now_ms - max(from_ms, rates.began_ms)
    return waiting * span_ms // done if done else 0
