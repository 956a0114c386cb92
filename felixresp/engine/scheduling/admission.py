"""What becomes of an XADD to a stream with a due field, a unique field or a limit.

admit() decides and changes nothing, so the stream need not exist yet. enter() then
carries out the decision.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from felixresp.engine.errors import BacklogFull, BadDueTime, DueWithID
from felixresp.engine.ids import EntryID, format_id
from felixresp.engine.rates import RECENT_MINUTES, add_to_minute
from felixresp.engine.scheduling.schedule import schedule_entry
from felixresp.engine.streams import unique
from felixresp.engine.streams.stream_settings import StreamSettings, field_value

if TYPE_CHECKING:
    from felixresp.engine.streams.stream import Stream

# The due field is 0, a Unix time in ms, or + and a delay. A time must have 12 or 13
# digits, so that one in seconds is refused instead of being taken for a date in 1970.
_DUE = re.compile(rb"0|[0-9]{12,13}|\+[0-9]{1,12}")


class Admission(NamedTuple):
    """The decision on one entry."""

    digest: bytes = b""  # The hash of the unique value to remember, if any.
    duplicate: EntryID = 0  # A waiting entry with that value. If so, nothing is added.
    due_ms: int = 0  # When a scheduled entry is due; 0 to append it now.


def admit(
    stream: Stream | None,
    settings: StreamSettings,
    fields: Sequence[bytes],
    wall_ms: int,
    *,
    own_id: bool = False,
    limited: bool = True,
) -> Admission:
    """Decide by the due field, the unique field, and then the limit if ``limited``.

    ``own_id`` says that the client chose the ID. Raises BadDueTime, DueWithID,
    BacklogFull, NotResident.
    """
    due_ms = parse_due(field_value(fields, settings.due_field), wall_ms)
    if due_ms and own_id:
        raise DueWithID

    digest = b"" if own_id else unique.digest_of(settings, fields)
    if stream is None:
        return Admission(digest, 0, due_ms)

    duplicate = unique.waiting_duplicate(stream, digest, fields, wall_ms)
    if not duplicate and limited and settings.max_backlog and _is_full(stream, due_ms):
        stream.last_refusal = stream.ledger.now_ms, settings.max_backlog
        raise BacklogFull
    return Admission(digest, duplicate, due_ms)


def count_refusal(stream: Stream) -> None:
    stream.refused_by_minute = add_to_minute(
        stream.refused_by_minute, 1, stream.ledger.now_ms, RECENT_MINUTES
    )


def enter(
    stream: Stream,
    id_: EntryID,
    fields: list[bytes],
    admission: Admission,
    wall_ms: int,
) -> bytes:
    """Add an admitted entry, unless it has a duplicate; return XADD's reply.

    Raises NotResident.
    """
    if admission.duplicate:
        return format_id(admission.duplicate)

    if admission.due_ms:
        text = schedule_entry(stream, id_, admission.due_ms, fields)
    else:
        text = stream.append(id_, fields)
    unique.note(stream, admission.digest, id_, wall_ms)
    return text


def parse_due(value: bytes, wall_ms: int) -> int:
    """Parse a due field; return 0 unless the time is in the future."""
    if not value:
        return 0
    if not _DUE.fullmatch(value):
        raise BadDueTime
    due_ms = int(value) + (wall_ms if value.startswith(b"+") else 0)
    return due_ms if due_ms > wall_ms else 0


def _is_full(stream: Stream, due_ms: int) -> bool:
    """Whether MAX-BACKLOG refuses the entry.

    For a scheduled entry, the limit applies to the number of scheduled entries. For any
    other, it applies to each group's backlog, or without groups to the stream's length.
    """
    limit = stream.settings.max_backlog
    if due_ms:
        return stream.schedule is not None and stream.schedule.length >= limit
    if not stream.groups:
        return stream.length >= limit
    return any(group.has_backlog(limit) for group in stream.resident_groups())
