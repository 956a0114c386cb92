"""Ack, nack and extend claims, by entry ID or by the receipt of a specific claim.

A request that matches nothing returns 0 and changes nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from felixresp.engine.changes import (
    COUNT_MAX,
    Discarded,
    Finished,
    HandedBack,
    Tally,
)
from felixresp.engine.groups.applying import apply_finished
from felixresp.engine.groups.claims import extend_to, force, is_out_of_attempts
from felixresp.engine.groups.consumers.handouts import (
    NOT_DISCONNECTED,
    SUSPEND,
    HandOut,
    Member,
    brief_reason,
    is_own_wait,
)
from felixresp.engine.groups.consumers.progress import (
    note_entry,
    note_settled,
    note_whole,
)
from felixresp.engine.groups.consumers.redeliveries import credit_holders
from felixresp.engine.groups.dlq.dead_letters import (
    finish_deleted_and_dead,
    letters_for,
)
from felixresp.engine.groups.group import UNDELIVERED, Group
from felixresp.engine.groups.lanes.passed_over import Bits
from felixresp.engine.groups.lapses import backoff_until, end_without_history, expire
from felixresp.engine.groups.stats.duplicates import note_late_acks
from felixresp.engine.groups.stats.task_runs import note_done, note_runs
from felixresp.engine.groups.timeouts import has_expired
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.cache import require_resident
from felixresp.engine.streams.gaps import may_be_deleted

SILENT, FAIL, FATAL = b"SILENT", b"FAIL", b"FATAL"
Receipt = tuple[EntryID, int]  # The entry's ID and its hand-out's nonce.
_Tallies = dict[EntryID, Tally]
# With more entries than this in flight or awaiting redelivery, a long nack reason is
# cut to one line. Otherwise tracebacks would fill the memory when all jobs fail.
_FULL_REASONS_MAX = 10_000


@dataclass(frozen=True, slots=True)
class Nack:
    """XNACK's options. Times are in ms."""

    mode: bytes
    retry_count: int | None = None
    force: bool = False
    delay_ms: int | None = None  # With None, FAIL uses the group's backoff.
    reason: bytes = b""
    # The option CONSUMER sets ``by_holder``: then only the claims of ``holder`` are
    # nacked. ``holder`` is None if the user has no such consumer.
    holder: Member | None = None
    by_holder: bool = False
    suspend: bool = False  # Only with SILENT and a delay.
    unstarted: bool = False  # It needs SILENT, and allows only CONSUMER beside it.


def ack(group: Group, ids: list[EntryID]) -> int:
    """Acknowledge entries, and return how many were finished."""
    return len(acked(group, ids))


def acked(group: Group, ids: list[EntryID]) -> list[EntryID]:  # noqa: PLR0912 - a fast path
    """Acknowledge entries, and return those that were finished.

    A plain ID is accepted from any consumer, even after the claim expired. A late ack
    for an entry that ran out of attempts removes it from the DLQ.
    """
    pending = group.pending
    late: list[EntryID] = []
    masks: Bits | None = None
    if len(group.owed) > 0 and group.stream.settings.unique_field:
        ids = [id_ for id_ in ids if not _may_have_absorbed(group, id_)]

    # Find the pending entries, and note the worker's progress through its batch.
    handout = pending.get(ids[0]) if ids else None
    if handout is not None and handout.live == len(ids) and handout.ids == ids:
        # Fast path: exactly one whole hand-out, so each ID is pending and unique.
        done = handout.ids
        note_whole(handout)
    elif handout is not None and len(ids) == 1:
        # Fast path: one job of a batch.
        done = ids
        note_entry(handout, ids[0])
    else:
        ascend = _is_ascending(ids)
        ids = ids if ascend else list(dict.fromkeys(ids))
        done = note_settled(group, ids, ascend=ascend)

    # The other IDs may be of dead letters, or of deliveries that a crash has lost.
    if len(done) != len(ids) and group.mode.leases:
        lost, late = _ackable_outside_pel(group, ids)
        masks = group.passed_over.among(group.stream, lost)
        done += lost
        note_late_acks(group, ids)

    if group.earlier_holders is not None:
        credit_holders(group, ids)
    limits = group.limits
    if limits is not None and (limits.unexpired(done) or late):
        limits.close_breaker()
    activity = group.activity
    if activity.tasks is not None:
        note_done(group, done + late)
    if activity.measurements is not None:
        activity.measurements.note_acks(group, done)

    if done:
        change = Finished(group, done)
        apply_finished(group, change)
        group.ledger.changes.append(change)
        activity.finished += len(done)
        if masks is not None:
            group.take(masks)
        if group.has_refused_poll:
            group.ready()

    if late:
        group.record(Discarded(group, tuple(late)))
        activity.finished += len(late)
    return done + late if late else done


def would_ack(group: Group, id_: EntryID) -> bool:
    """Whether acked() would finish the entry. Raises NotResident."""
    if id_ in group.pending:
        return not _may_have_absorbed(group, id_)
    if not group.mode.leases:
        return False
    letter = group.dead_letters.listed.get(id_)
    if letter is not None:
        return letter.cause == b"attempts"
    return bool(_lost_deliveries(group, [id_]))


def _may_have_absorbed(group: Group, id_: EntryID) -> bool:
    """Whether an ack of the pending entry could lose a duplicate of its job.

    A crash may have lost the delivery of an unstarted entry. The entry then absorbs
    duplicates while its job runs, so it must be delivered again.
    """
    return bool(group.stream.settings.unique_field) and group.is_unstarted(id_)


def _ackable_outside_pel(
    group: Group, ids: list[EntryID]
) -> tuple[Sequence[EntryID], list[EntryID]]:
    """Return the IDs that an ack finishes although they are not pending: deliveries
    that a crash may have lost, and dead letters that ran out of attempts."""
    listed = group.dead_letters.listed
    lost: list[EntryID] = []
    late: list[EntryID] = []
    for id_ in ids:
        if id_ in group.pending:
            continue
        letter = listed.get(id_)
        if letter is None:
            lost.append(id_)
        elif letter.cause == b"attempts":
            late.append(id_)

    return _lost_deliveries(group, lost), late


def _is_ascending(ids: list[EntryID]) -> bool:
    """Whether the IDs strictly ascend, as is usual, which rules out duplicates."""
    previous = -1
    for id_ in ids:
        if id_ <= previous:
            return False
        previous = id_
    return True


def by_receipt(
    group: Group, receipts: Iterable[Receipt], now_ms: int
) -> Sequence[EntryID]:
    """The IDs of the receipts whose claims are still held."""
    expire(group, now_ms)
    return [
        id_ for id_, nonce in receipts if _is_valid_receipt(group, id_, nonce, now_ms)
    ]


def nack(group: Group, ids: Sequence[EntryID], options: Nack, now_ms: int) -> int:
    """Release entries for retry or dead-letter them; return how many were affected."""
    expire(group, now_ms)
    occurrences = _occurrences(group, ids)
    pending, deleted, forced = _plan_nack(group, occurrences, options, now_ms)

    # A nack shows the worker's progress through its batch, just as an ack does.
    note_settled(group, pending + deleted)
    if group.earlier_holders is not None:
        credit_holders(group, ids)

    # SILENT normally returns a job that never ran. With RETRYCOUNT or SUSPEND the job
    # did start, so its delivery still counts against the rate limits.
    is_started = options.retry_count is not None or options.suspend
    is_unstarted = options.mode == SILENT and not is_started
    ended = _tell_limits(group, pending + deleted, options, is_unstarted=is_unstarted)
    if group.activity.tasks is not None and (options.mode != SILENT or options.suspend):
        note_runs(group, pending, None if options.suspend else options.reason, now_ms)

    if forced:
        force(group, forced, now_ms)
    nacked = {*pending, *forced}
    tallies = {
        id_: _nacked_tally(group, id_, options, count)
        for id_, count in occurrences.items()
        if id_ in nacked
    }

    dead, retried = _split_dead(group, tallies, options)
    _dead_letter(group, dead, options, now_ms)
    finish_deleted_and_dead(group, deleted, ())
    if options.unstarted:
        _undo_first_claims(group, retried, now_ms)
    if retried:
        _schedule_retries(group, retried, options, now_ms)

    limits = group.limits
    if limits is not None and is_unstarted:
        limits.return_turns(ended)
    elif limits is not None and options.mode != SILENT:
        limits.note_failures(len(ended), now_ms)

    if group.has_refused_poll and (retried or dead):
        group.ready()
    return sum(occurrences[id_] for id_ in tallies) + len(deleted)


def _tell_limits(
    group: Group, ids: list[EntryID], options: Nack, *, is_unstarted: bool
) -> list[EntryID]:
    """Before a nack ends the claims, refund the rates or close the circuit breaker.

    Return the entries that count for the limits: those that are claimed, and were not
    delivered as older than max-age-ms.
    """
    limits = group.limits
    if limits is None:
        return []

    ended = limits.unexpired(list(filter(group.is_claimed, ids)))
    if is_unstarted:
        limits.refund(ended)
    if options.suspend and _closes_breaker(group, ended, options):
        limits.close_breaker()
    return ended


def _closes_breaker(group: Group, ids: list[EntryID], options: Nack) -> bool:
    """Whether suspending these jobs counts as a success for the circuit breaker.

    A job's first suspension does, since its ack may be days away. A later one does not:
    a workflow may have woken only to check on its children. Nor does the suspension of
    a task that a service has told to wait.
    """
    if not is_own_wait(options.reason):
        return False
    return not all(_has_waited(group, id_) for id_ in ids)


def _has_waited(group: Group, id_: EntryID) -> bool:
    """Whether the job has suspended itself before, by its own choice."""
    history = group.histories.get(id_, ())
    return any(one.outcome == SUSPEND and is_own_wait(one.reason) for one in history)


def _plan_nack(
    group: Group, ids: Iterable[EntryID], options: Nack, now_ms: int
) -> tuple[list[EntryID], list[EntryID], list[EntryID]]:
    """Return the entries to nack: the pending ones, those that are pending but deleted
    from the stream, and those that FORCE makes pending. Raises NotResident."""
    forced, deleted, pending = [], [], []
    require_resident(
        group.stream,
        (i for i in ids if may_be_deleted(group.stream, i) or options.force),
    )

    for id_ in ids:
        if id_ not in group.pending:
            if options.force and not options.by_holder and group.stream.contains(id_):
                forced.append(id_)
        elif not _may_nack(group, id_, options, now_ms):
            continue
        elif (
            group.mode.leases  # In Redis a deleted entry stays pending.
            and may_be_deleted(group.stream, id_)
            and not group.stream.contains(id_)
        ):
            deleted.append(id_)
        else:
            pending.append(id_)
    return pending, deleted, forced


def extend(group: Group, id_: EntryID, ms: int, now_ms: int) -> int:
    """Extend a claim to ``ms`` from now, and return the time granted.

    The caller has checked that the client owns the claim.
    """
    granted_ms = min(ms, group.visibility_max_ms)
    for handout in extend_to(group, (id_,), now_ms, now_ms + granted_ms):
        handout.has_own_deadline, handout.reread = True, False
        handout.disconnected_ms = NOT_DISCONNECTED
    return granted_ms


def holds(group: Group, member: Member | None, id_: EntryID, now_ms: int) -> bool:
    """Whether the member holds an unexpired claim on the entry."""
    handout = group.pending.get(id_)
    return (
        handout is not None
        and member is not None
        and handout.member is member
        and _is_held(group, id_, now_ms)
    )


def is_held_by_other_user(group: Group, user: bytes, id_: EntryID, now_ms: int) -> bool:
    """Whether another user holds an unexpired claim on the entry."""
    handout = group.pending.get(id_)
    member = handout.member if handout is not None else None
    return member is not None and member.user != user and _is_held(group, id_, now_ms)


def _is_valid_receipt(group: Group, id_: EntryID, nonce: int, now_ms: int) -> bool:
    handout = group.pending.get(id_)
    return (
        handout is not None
        and nonce != 0
        and handout.nonce == nonce
        and _is_held(group, id_, now_ms)
    )


def _is_held(group: Group, id_: EntryID, now_ms: int) -> bool:
    """Whether the pending entry is claimed and the claim has not expired."""
    return group.is_claimed(id_) and not has_expired(group, id_, now_ms)


def _may_nack(group: Group, id_: EntryID, options: Nack, now_ms: int) -> bool:
    if options.by_holder:
        return holds(group, options.holder, id_, now_ms)
    if not group.mode.leases:
        return True
    return options.mode == FATAL or _is_held(group, id_, now_ms)


def _split_dead(
    group: Group, tallies: _Tallies, options: Nack
) -> tuple[_Tallies, _Tallies]:
    """Return the nacked entries that become dead letters, and those to retry."""
    dead: _Tallies = {}
    retried: _Tallies = {}
    for id_, tally in tallies.items():
        if group.mode.leases and _is_fatal(group, options, tally):
            dead[id_] = tally
        else:
            retried[id_] = tally
    return dead, retried


def _is_fatal(group: Group, options: Nack, tally: Tally) -> bool:
    if options.mode == FAIL:
        return is_out_of_attempts(group, tally)
    return options.mode == FATAL


def _occurrences(group: Group, ids: Iterable[EntryID]) -> dict[EntryID, int]:
    """How many times to nack each ID. In mode redis a repeated ID is nacked once per
    occurrence, and takes the place of its last occurrence in the order."""
    if group.mode.leases:
        return dict.fromkeys(ids, 1)
    counts: dict[EntryID, int] = {}
    for id_ in ids:
        counts[id_] = counts.pop(id_, 0) + 1
    return counts


def _nacked_tally(group: Group, id_: EntryID, options: Nack, occurrences: int) -> Tally:
    """The entry's counts of attempts and deliveries after the nack."""
    tally = group.tally(id_)
    if options.retry_count is not None:
        return Tally(options.retry_count, options.retry_count, tally.first_ms)
    if options.unstarted and group.is_first_claim(id_):
        return UNDELIVERED
    if options.mode == SILENT:
        return tally.undone(occurrences)
    if options.mode == FATAL and not group.mode.leases:
        return Tally(tally.attempts, COUNT_MAX, tally.first_ms)
    return tally


def _dead_letter(group: Group, dead: _Tallies, options: Nack, now_ms: int) -> None:
    cause = b"consumer" if options.mode == FATAL else b"attempts"
    reason = options.reason or None
    letters = letters_for(
        group, list(dead), now_ms, cause=cause, reason=reason, tallies=dead
    )
    finish_deleted_and_dead(group, (), letters, options.mode.lower())


def _undo_first_claims(group: Group, retried: _Tallies, now_ms: int) -> None:
    """End the first claims among these, as if their reply had never been sent. The
    empty history is what tells later that their jobs have never started."""
    by_handout: dict[HandOut, _Tallies] = {}
    for id_ in retried:
        if group.is_first_claim(id_):
            by_handout.setdefault(group.pending[id_], {})[id_] = UNDELIVERED
    for handout, tallies in by_handout.items():
        end_without_history(handout, tallies, now_ms)


def _schedule_retries(
    group: Group, retried: _Tallies, options: Nack, now_ms: int
) -> None:
    """Release nacked entries for redelivery, at once or after a delay."""
    redeliver_at_ms = {
        id_: _nacked_until(group, tally.attempts, options, now_ms)
        for id_, tally in retried.items()
    }

    outcome = SUSPEND if options.suspend else options.mode.lower()
    reason = options.reason
    if options.suspend or group.in_flight + len(group.owed) > _FULL_REASONS_MAX:
        reason = brief_reason(reason)
    group.record(HandedBack(group, redeliver_at_ms, retried, now_ms, outcome, reason))


def _nacked_until(group: Group, attempts: int, options: Nack, now_ms: int) -> int:
    """When a nacked entry may be redelivered; 0 for at once."""
    if not group.mode.leases:
        return 0
    if options.delay_ms is not None:
        delay = min(options.delay_ms, group.visibility_max_ms)
        return now_ms + delay if delay else 0
    if options.mode == FAIL:
        return backoff_until(group, attempts, group.backoff, now_ms)
    return 0


def _lost_deliveries(group: Group, ids: Iterable[EntryID]) -> Sequence[EntryID]:
    """Return the IDs that count as new, but may have been delivered just before a crash
    that lost the record of it. Raises NotResident."""
    last_id, finished = group.last_id_at_crash, group.finished_above_head
    # New entries are above the head, unless the look-ahead has passed over some.
    low = group.cursor if group.passed_over.count else group.head
    candidates = [id_ for id_ in ids if low < id_ <= last_id and id_ not in finished]

    if candidates:
        require_resident(group.stream, candidates)
    return [i for i in candidates if group.stream.contains(i) and group.is_new(i)]
