"""What becomes of an XADD to a stream with a due field, a unique field or a limit.

admit() decides and changes nothing, so the stream need not exist yet. enter() then
carries out the decision.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from felixresp.engine.errors import BacklogFull
from felixresp.engine.ids import EntryID, format_id
from felixresp.engine.streams import unique
from felixresp.engine.streams.stream_settings import StreamSettings

if TYPE_CHECKING:
    from felixresp.engine.streams.stream import Stream


class Admission(NamedTuple):
    """The decision on one entry."""

    digest: bytes = b""  # Of the unique value to remember, if any.
    twin: EntryID = 0  # The waiting entry that absorbs this one, if any.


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

    ``own_id`` says that the client chose the ID. Raises BacklogFull, NotResident.
    """
    digest = b"" if own_id else unique.digest_of(settings, fields)
    if stream is None:
        return Admission(digest)
    twin = unique.waiting_twin(stream, digest, wall_ms)
    if not twin and limited and 0 < settings.max_backlog <= _backlog(stream):
        raise BacklogFull
    return Admission(digest, twin)


def enter(
    stream: Stream,
    id_: EntryID,
    fields: list[bytes],
    admission: Admission,
    wall_ms: int,
) -> bytes:
    """Add an admitted entry, unless it has a twin; return XADD's reply.

    Raises NotResident.
    """
    if admission.twin:
        return format_id(admission.twin)
    text = stream.append(id_, fields)
    unique.note(stream, admission.digest, id_, wall_ms)
    return text


def _backlog(stream: Stream) -> int:
    """The largest backlog of a group; without groups, the stream's length."""
    groups = stream.resident_groups()
    return max([group.backlog for group in groups], default=stream.length)
