"""What an operator sees of one job and does to it: its state, run it now, cancel it.

``group`` is None for a stream without groups, all of whose entries wait.
"""

from __future__ import annotations

from felixresp.engine.changes import HandedBack
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.references import DELREF, delete
from felixresp.engine.ids import EntryID
from felixresp.engine.scheduling.schedule import Waiting
from felixresp.engine.streams import unique
from felixresp.engine.streams.nodes import decode_fields
from felixresp.engine.streams.stream import Stream

WAITING, SCHEDULED = b"waiting", b"scheduled"
RUNNING, RETRYING, SUSPENDED = b"running", b"retrying", b"suspended"


def job_state(group: Group | None, id_: EntryID) -> bytes:
    """The state of an entry that is in the stream. Raises NotResident."""
    if group is None or id_ in group.owed:
        return WAITING
    if id_ in group.suspended:
        return SUSPENDED
    if id_ in group.pending:
        return RETRYING if id_ in group.delayed else RUNNING
    if id_ in group.dead_letters.listed:
        return b"dead"
    return WAITING if group.is_new(id_) else b"finished"


def job_reason(group: Group, id_: EntryID) -> bytes:
    """What a suspended job waits for; of any other, why it failed last."""
    if id_ in group.suspended:
        return group.histories[id_][-1].reason
    return group.reason(id_)


def scheduled(stream: Stream, ticket: EntryID) -> Waiting | None:
    """The scheduled entry with this ticket. Raises NotResident."""
    if stream.schedule is None or stream.schedule.due_ms(ticket) is None:
        return None
    return next(stream.schedule.between(ticket, ticket, 1))


def append_now(stream: Stream, ticket: EntryID, wall_ms: int) -> bool:
    """Append a scheduled entry ahead of its time, if there is one. Its due field
    becomes 0, so that no worker takes it for an entry that came early.

    Raises NotResident, IDsExhausted.
    """
    waiting = scheduled(stream, ticket)
    if waiting is None or stream.schedule is None:
        return False
    fields, due_field = decode_fields(waiting.entry), stream.settings.due_field
    if due_field and due_field in fields[::2]:
        fields[2 * fields[::2].index(due_field) + 1] = b"0"
    stream.append_next(wall_ms, fields)
    stream.schedule.cancel((ticket,), b"")
    unique.follow(stream, fields, ticket, stream.last_id)
    return True


def end_delay(group: Group, id_: EntryID, now_ms: int) -> None:
    """End an entry's backoff or suspension. It keeps its attempts and history."""
    group.record(HandedBack(group, {id_: 0}, {}, now_ms, b"", b""))
    if group.starved:
        group.ready()


def cancel(
    stream: Stream, group: Group | None, id_: EntryID, *, force: bool = False
) -> bool:
    """Delete a job that has not ended; a running one only by ``force``. Raises
    NotResident."""
    if stream.contains(id_):
        state = job_state(group, id_)
        if state not in (WAITING, RETRYING, SUSPENDED) and not (
            force and state == RUNNING
        ):
            return False
    elif scheduled(stream, id_) is None:
        return False
    delete(stream, (id_,), DELREF)
    return True
