"""Jobs that are cancelling: their entry is deleted, but their code has not ended.

Deleting an entry with DELREF normally ends its claim. A consumer that polls with
CANCELLABLE keeps the claim, so the job's ordering key stays occupied. The replies to
its heartbeats tell it of the cancel, and the heartbeats renew the claim until it acks
or nacks. However the claim ends, there is no entry to redeliver.

The cancel is stored as the end of an attempt, after which the same claim goes on. In
place of a failure's reason, that attempt holds an excerpt of the deleted entry. So all
of this survives a failover.
"""

from __future__ import annotations

from collections.abc import Iterable

from felixresp.engine.changes import Claimed, HandedBack
from felixresp.engine.groups.claims import hand_over, set_timer
from felixresp.engine.groups.consumers.handouts import CANCEL, KILL, Attempt
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.lanes.fields import key_of, value_of
from felixresp.engine.ids import EntryID, format_id
from felixresp.engine.streams.nodes import decode_fields, encode_entry
from felixresp.job_format import ID_FIELDS

_LANE = b"lane"
_SHOWN_FIELDS = b"task", *ID_FIELDS, b"args", b"kwargs", b"key", b"once"
_VALUE_BYTES_MAX = 500


def keep_claims(group: Group, ids: Iterable[EntryID], now_ms: int) -> None:
    """Mark the jobs with cancellable claims as cancelling. Call before their entries
    are deleted, which must be in memory."""
    for id_ in ids:
        if _is_cancellable(group, id_) and (entry := group.stream.entry(id_)):
            _record_cancel(group, id_, CANCEL, _excerpt(group, id_, entry), now_ms)


def request_kill(group: Group, id_: EntryID, now_ms: int) -> bool:
    """Ask the worker to end a job's code. Return whether the job is cancelling."""
    cancel = cancel_of(group, id_)
    if cancel is not None and cancel.outcome != KILL:
        _record_cancel(group, id_, KILL, cancel.reason, now_ms)
    return cancel is not None


def cancel_of(group: Group, id_: EntryID) -> Attempt | None:
    """Return the record of the job's cancel, if the job is cancelling."""
    history = group.histories.get(id_)
    if not history or history[-1].outcome not in (CANCEL, KILL):
        return None
    return history[-1] if id_ in group.pending and group.is_claimed(id_) else None


def kept_key(group: Group, id_: EntryID) -> bytes:
    """Return a cancelling job's ordering key; empty for any other job."""
    cancel = cancel_of(group, id_)
    return value_of(cancel.reason, _LANE) if cancel else b""


def cancelling_entry(group: Group | None, id_: EntryID) -> bytes | None:
    """Return a cancelling job's entry, with only the fields that name the job."""
    cancel = cancel_of(group, id_) if group else None
    if cancel is None:
        return None
    # Skip the excerpt's first field, which holds the ordering key.
    _, _, *shown = decode_fields(cancel.reason)
    return encode_entry(format_id(id_), shown)


def _is_cancellable(group: Group, id_: EntryID) -> bool:
    claim = group.pending.get(id_)
    if claim is None or claim.consumer is None or not claim.nonce:
        return False
    if not (group.mode.leases and group.is_claimed(id_)):
        return False

    if claim.consumer.is_cancellable is None:
        # After a restart, the flag is unknown until the worker is back. With ordering
        # keys, keep the claim, so that two jobs of one key cannot run at once.
        return bool(group.settings.group_key_field)
    return claim.consumer.is_cancellable


def _excerpt(group: Group, id_: EntryID, entry: bytes) -> bytes:
    """Encode what outlasts the entry: its ordering key, and the fields that name the
    job."""
    fields = [_LANE, key_of(entry, group.limits.key_field) if group.limits else b""]
    for name in _SHOWN_FIELDS:
        if value := value_of(entry, name):
            fields += name, value[:_VALUE_BYTES_MAX]
    return encode_entry(format_id(id_), fields)


def _record_cancel(
    group: Group, id_: EntryID, outcome: bytes, excerpt: bytes, now_ms: int
) -> None:
    """End the attempt, and give the worker the same claim again."""
    old, tallies = group.pending[id_], {id_: group.tally(id_)}
    assert old.member is not None
    group.record(HandedBack(group, {id_: 0}, {}, now_ms, outcome, excerpt))

    times = old.idle_since_ms, old.began_ms, old.deadline_ms
    change = Claimed(group, old.member, tallies, *times, old.nonce)
    claim = hand_over(group, change, old.client_id)
    claim.has_own_deadline = old.has_own_deadline
    claim.disconnected_ms = old.disconnected_ms
    if old.is_disconnected:
        set_timer(group, claim, old.timer_ms)
