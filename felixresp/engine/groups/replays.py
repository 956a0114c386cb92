"""Find the jobs that a replay would drop.

XGROUP SEEK finishes every entry up to its new position. A seek forward is meant to do
that. Whoever seeks back wants jobs to run again, and means to lose none.
"""

from __future__ import annotations

from itertools import takewhile

from felixresp.engine.groups.group import Group
from felixresp.engine.groups.lanes.passed_over import count_bits, lowest_bit
from felixresp.engine.groups.lanes.reports import last_delivered
from felixresp.engine.ids import EntryID


def is_replay(group: Group, head: EntryID) -> bool:
    """Whether a seek to ``head`` goes back. Raises NotResident.

    With keys or priorities, the group's own head is only where its look-ahead stands.
    The seek then goes back if the group has delivered an entry after ``head``.
    """
    if head >= group.head:
        return False
    if head < last_delivered(group):
        return True

    stream, passed_over = group.stream, group.passed_over
    read_after = group.entries_up_to_head - stream.count_until(head)
    waiting_before = passed_over.below(stream, head + 1, len(passed_over.masks))
    return read_after > passed_over.count - count_bits(waiting_before)


def first_pending_until(group: Group, head: EntryID) -> EntryID:
    """The oldest pending job that a seek to ``head`` would drop; 0 if there is none.

    Raises NotResident.
    """
    stream = group.stream
    for id_ in takewhile(head.__ge__, group.pending_from(stream.first_id())):
        if id_ not in group.dead_letters.redriven and stream.contains(id_):
            return id_
    return 0


def first_waiting_until(group: Group, head: EntryID) -> EntryID:
    """Like first_pending_until(), for the new jobs that wait in the look-ahead."""
    if not group.passed_over.count:
        return 0
    mask = group.passed_over.masks[0]
    id_ = group.stream.view(mask.node).ids[lowest_bit(mask.bits)]
    return id_ if id_ <= head else 0
