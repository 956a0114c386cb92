"""Count and log the unfinished jobs that a trim deletes. Doubtful cases do not count.

A waiting job counts at once. A running one counts only if its group drops it: until
then its worker can still acknowledge it. Dead letters were logged when they died.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import TYPE_CHECKING, Final

from felixresp.engine.errors import NotResident
from felixresp.engine.group_log import Events
from felixresp.engine.ids import EntryID
from felixresp.engine.rates import MINUTES, add_to_minute, sum_of_minutes
from felixresp.engine.streams.gaps import count_taken, may_be_deleted

if TYPE_CHECKING:
    from felixresp.engine.groups.consumers.handouts import Member
    from felixresp.engine.groups.group import Group
    from felixresp.engine.streams.stream import Stream

_TRIMMED: Final = Events(
    "unfinished job was trimmed, and will not be delivered; raise the trim's limit,"
    " or keep such jobs with XCFGSET and RETENTION ACKED",
    "unfinished jobs were trimmed, and will not be delivered; raise the trim's limit,"
    " or keep such jobs with XCFGSET and RETENTION ACKED",
)
# The most pending entries that one trim checks, and the most trimmed running jobs that
# a group remembers.
PENDING_MAX: Final = 10_000


class TrimLosses:
    """The jobs that one group loses in a trim of the IDs in [start, before).

    Create it before the trim, and call log() after it. Neither reads from disk.
    """

    def __init__(self, group: Group, start: EntryID, before: EntryID) -> None:
        self._group = group
        self._new = _count_new(group)
        if group.head < group.out_of_order_max:
            self._new -= count_taken(group, start, before - 1)
            # Of an evicted group, only the store knows which entries it took out of
            # order. So count no new entries as lost.
            if not group.resident:
                self._new = 0

        self._pending: list[EntryID] = []
        if group.pending:
            for id_ in islice(group.indexed_from(start), PENDING_MAX):
                if id_ >= before:
                    break
                if id_ in group.pending and _surely_exists(group.stream, id_):
                    self._pending.append(id_)

    def log(self) -> None:
        group = self._group
        lost = max(self._new - _count_new(group), 0)
        for id_ in self._pending:
            if not _is_surely_deleted(group.stream, id_):  # The trim may have kept it.
                continue
            if group.is_claimed(id_):
                _remember_running(group, id_)
            else:
                lost += 1
        if lost:
            _count_lost(group, lost)


def losses_in(stream: Stream, start: EntryID, before: EntryID) -> list[TrimLosses]:
    """Watch the groups that may lose jobs in a trim of the IDs in [start, before)."""
    groups = [group for group in stream.groups.values() if _may_need(group, before - 1)]
    return [TrimLosses(group, start, before) for group in groups]


def trim_below(stream: Stream, before: EntryID) -> int:
    """Like ``Stream.trim_below``, and log what groups lose. Raises NotResident."""
    last = before - 1
    for group in stream.groups.values():
        if _may_need(group, last):
            break
    else:  # Fast path: all these jobs are finished.
        return stream.trim_below(before)

    start = stream.padded_nodes[stream.padding].first if stream.length else before
    losses = losses_in(stream, start, before)

    deleted = stream.trim_below(before)
    for one in losses:
        one.log()
    return deleted


def spare_running(
    group: Group, ids: Sequence[EntryID], cutoff_ms: int, sender: Member | None = None
) -> None:
    """Keep jobs that are still running from being counted as lost. Call it before
    XCLAIM or XAUTOCLAIM drops their trimmed entries.

    These commands drop a trimmed entry whatever its idle time. Its job is still running
    if its worker sends that command as a heartbeat (``sender``), or if the worker is
    connected and got the first attempt after ``cutoff_ms``.
    """
    running = group.activity.trimmed_running
    if not running:
        return

    for id_ in running.intersection(ids):
        handout = group.pending[id_]
        member = handout.member
        if member is None or not member.connections or not group.is_claimed(id_):
            continue
        is_fresh = handout.idle_since_ms > cutoff_ms and group.tally(id_).attempts <= 1
        if member is sender or is_fresh:
            running.discard(id_)


def log_dropped(group: Group, ids: Sequence[EntryID]) -> None:
    """Log those of the group's dropped entries that were trimmed while they ran."""
    running = group.activity.trimmed_running
    if running and (lost := running.intersection(ids)):
        running -= lost
        _count_lost(group, len(lost))


def trimmed_in_last_hour(group: Group, now_ms: int) -> int:
    return sum_of_minutes(group.activity.trimmed, now_ms, MINUTES)


def _count_lost(group: Group, lost: int) -> None:
    ledger = group.ledger
    ledger.counts["entries_trimmed"] += lost
    ledger.group_log.count(group, _TRIMMED, lost)

    activity = group.activity
    activity.trimmed = add_to_minute(activity.trimmed, lost, ledger.now_ms, MINUTES)


def _may_need(group: Group, last: EntryID) -> bool:
    """Whether the group may have unfinished entries up to the ID ``last``."""
    return group.cursor < last or len(group.pending_below_cursor) > 0


def _remember_running(group: Group, id_: EntryID) -> None:
    running = group.activity.trimmed_running or set()
    # To stay fast, an ack leaves its ID in this set. So drop finished IDs here.
    if len(running) > 2 * len(group.pending):
        running = {each for each in running if each in group.pending}
    if len(running) < PENDING_MAX:
        running.add(id_)
    group.activity.trimmed_running = running


def _count_new(group: Group) -> int:
    """Count the new entries. Those above the head that were taken out of order count
    too."""
    return group.stream.length - group.entries_up_to_head + group.passed_over.count


def _surely_exists(stream: Stream, id_: EntryID) -> bool:
    try:
        return stream.contains(id_)
    except NotResident:
        return not may_be_deleted(stream, id_)


def _is_surely_deleted(stream: Stream, id_: EntryID) -> bool:
    try:
        return not stream.contains(id_)
    except NotResident:
        return False
