"""What an operator sees of a job and does to it: run it now, cancel it, give it up.

``group`` is None for a stream without groups, in which every entry counts as waiting.
"""

from __future__ import annotations

from collections.abc import Sequence

from felixresp.engine.changes import HandedBack, Passed
from felixresp.engine.groups.cancelling import cancel_of
from felixresp.engine.groups.claims import force as make_pending
from felixresp.engine.groups.dlq.dead_letters import (
    finish_deleted_and_dead,
    letters_for,
)
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.references import DELREF, delete
from felixresp.engine.ids import EntryID
from felixresp.engine.scheduling.schedule import Waiting
from felixresp.engine.streams import unique
from felixresp.engine.streams.nodes import decode_fields
from felixresp.engine.streams.stream import Stream

WAITING, SCHEDULED, DEAD = b"waiting", b"scheduled", b"dead"
RUNNING, RETRYING, SUSPENDED = b"running", b"retrying", b"suspended"
CANCELLING = b"cancelling"


def job_state(group: Group | None, id_: EntryID) -> bytes:
    """The state of an entry that is in the stream, or pending. Raises NotResident."""
    if group is None or id_ in group.owed:
        return WAITING
    if id_ in group.suspended:
        return SUSPENDED
    if id_ in group.delayed:
        return RETRYING
    if id_ in group.pending:
        return CANCELLING if cancel_of(group, id_) else RUNNING
    if id_ in group.dead_letters.listed:
        return DEAD
    return WAITING if group.is_new(id_) else b"finished"


def job_reason(group: Group, id_: EntryID) -> bytes:
    """What a suspended job waits for, or else the reason for the job's last failure."""
    if id_ in group.suspended:
        return group.histories[id_][-1].reason
    if (letter := group.dead_letters.listed.get(id_)) is not None:
        return letter.reason
    return group.reason(id_)


def scheduled(stream: Stream, ticket: EntryID) -> Waiting | None:
    """The scheduled entry with this ticket. Raises NotResident."""
    found = stream.schedule.among((ticket,)) if stream.schedule else []
    return found[0] if found else None


def append_now(
    stream: Stream, entries: Sequence[Waiting], wall_ms: int
) -> dict[EntryID, EntryID]:
    """Append scheduled entries before they are due, and return each ticket's new ID.

    Their due field becomes 0, so that no worker thinks that they were delivered too
    early. Raises NotResident, IDsExhausted.
    """
    due_field, ids = stream.settings.due_field, {}
    for waiting in entries:
        fields = decode_fields(waiting.entry)
        if due_field and due_field in fields[::2]:
            fields[2 * fields[::2].index(due_field) + 1] = b"0"

        stream.append_next(wall_ms, fields)
        unique.follow(stream, fields, waiting.ticket, stream.last_id)
        ids[waiting.ticket] = stream.last_id

    if stream.schedule is not None:
        stream.schedule.cancel(ids, b"")
    return ids


def end_delays(group: Group, ids: Sequence[EntryID], now_ms: int) -> None:
    """End backoffs or suspensions. The entries keep their attempts and history."""
    group.record(HandedBack(group, dict.fromkeys(ids, 0), {}, now_ms, b"", b""))
    if group.has_refused_poll:
        group.ready()


def dead_letter(
    group: Group, ids: Sequence[EntryID], now_ms: int, reason: bytes | None = None
) -> None:
    """Dead-letter pending entries. Without ``reason``, each keeps its last reason."""
    letters = letters_for(group, ids, now_ms, cause=b"consumer", reason=reason)
    finish_deleted_and_dead(group, (), letters, b"fatal")


def dead_letter_new(
    group: Group, ids: Sequence[EntryID], reason: bytes, now_ms: int
) -> None:
    """Dead-letter the entries that were just appended."""
    make_pending(group, ids, now_ms)
    dead_letter(group, ids, now_ms, reason)

    # Finished entries above the head slow down polls. So if there is no other entry
    # above the head, move the head past these.
    if group.entries_up_to_head + len(ids) == group.stream.length:
        read = None if group.entries_read is None else group.entries_read + len(ids)
        group.record(Passed(group, ids[-1], read, group.stream.length))


def cancel(
    stream: Stream, group: Group | None, id_: EntryID, *, force: bool = False
) -> bool:
    """Delete a job that has not ended, and return whether it was deleted. A running job
    needs ``force``. Raises NotResident."""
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
