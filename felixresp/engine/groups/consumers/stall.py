"""Give claims back the time in which no worker could ack, extend or reconnect."""

from __future__ import annotations

from collections.abc import Iterable

from felixresp.engine.groups.claims import extend_all
from felixresp.engine.groups.consumers.handouts import is_armed
from felixresp.engine.groups.consumers.prefetch import update_deadlines
from felixresp.engine.groups.group import Group
from felixresp.engine.streams.stream import Stream


def prolong_claims(streams: Iterable[Stream], began_ms: int, lost_ms: int) -> None:
    """Move the end of the claims and grace periods from before a stall."""
    for stream in streams:
        for group in stream.groups.values():
            if group.deadlines:
                _prolong(group, began_ms, lost_ms)


def _prolong(group: Group, began_ms: int, lost_ms: int) -> None:
    update_deadlines(group, group.consumers.values())
    for departure in group.departures.values():
        departure.due_ms += lost_ms
    for handout in dict.fromkeys(item[2] for item in group.deadlines if is_armed(item)):
        if handout.timed_from_ms > began_ms:
            continue
        deadline_ms = handout.deadline_ms + lost_ms
        if handout.member_left:
            handout.deadline_ms, deadline_ms = deadline_ms, handout.returns_ms + lost_ms
        extend_all(group, handout, deadline_ms)
