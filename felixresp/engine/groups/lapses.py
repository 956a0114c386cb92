"""Expire claims (the visibility timeout) and delays, and compute retry backoff.

When a claim's timer is due, timeouts.py says whether the claim has expired or has more
time. A claim also ends when its reply could not be sent. An entry with attempts left is
redelivered, at once or after a backoff; one without is dead-lettered.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from heapq import heappop, heappush
from typing import Final

from felixresp.config import SETTINGS
from felixresp.engine.changes import Claimed, Due, Extended, HandedBack, Lapsed, Tally
from felixresp.engine.errors import NotResident
from felixresp.engine.groups.applying import apply_extended
from felixresp.engine.groups.claims import (
    count_down,
    extend_to,
    follow_deadline,
    is_out_of_attempts,
    set_timer,
    still_claimed,
    still_claimed_from,
)
from felixresp.engine.groups.consumers.handouts import HandOut, is_current_timer
from felixresp.engine.groups.consumers.prefetch import (
    restart_timeouts,
    unstarted,
)
from felixresp.engine.groups.dlq.dead_letters import (
    finish_deleted_and_dead,
    letters_for,
)
from felixresp.engine.groups.dlq.isolation import random_delay_ms
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.stats.duplicates import watch_expiries
from felixresp.engine.groups.stats.task_runs import note_lost
from felixresp.engine.groups.timeouts import (
    ends_by_disconnect,
    handout_deadline,
    has_more_time,
    has_set_grace,
    outage_grace_ms,
    renewed_deadline,
)
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.gaps import deleted_among

# One call of expire() ends about this many delays, and as many claims, so that other
# clients do not wait for long.
_ENTRIES_PER_CALL: Final = 1000
_DEFAULT_ATTEMPTS: Final = int(SETTINGS["group-max-attempts"].default)
_EXPONENT_MAX = 1024  # The largest exponent of a float.

_Timer = tuple[int, int, HandOut]  # An item of Group.claim_timers.
_Claims = dict[HandOut, list[EntryID]]  # Claimed entries, by their hand-out.


def expire(group: Group, now_ms: int) -> None:
    """End the delays and claims that are due, dead-lettering entries out of attempts.

    Handles about a thousand entries at most; the rest stay due for the next call.
    """
    # An ack that was sent in time may still be unread in a socket, so go no further
    # than the time up to which the server has read its input.
    until_ms = min(now_ms, group.ledger.caught_up_ms)

    if group.delay_timers and group.delay_timers[0][0] <= until_ms:
        _end_delays(group, until_ms)
    if group.claim_timers and group.claim_timers[0][0] <= until_ms:
        _expire_claims(group, until_ms, now_ms)


def _end_delays(group: Group, now_ms: int) -> None:
    """Queue for redelivery the entries whose backoff or suspension is over."""
    due: list[EntryID] = []
    timers, budget = group.delay_timers, _ENTRIES_PER_CALL
    while budget and timers and timers[0][0] <= now_ms:
        budget -= 1
        until_ms, id_ = heappop(timers)
        if group.delayed_until(id_) == until_ms:  # Otherwise the timer is outdated.
            due.append(id_)
            group.pending[id_].due_ms = until_ms

    if due:
        group.record(Due(group, tuple(due)))


# --- claims whose timers are due


def _expire_claims(group: Group, until_ms: int, now_ms: int) -> None:
    """End the due claims that have no time left, and renew the others."""
    popped_timers, due = _pop_due_claims(group, until_ms)
    to_renew, timed_out, disconnected = _split_by_outcome(group, due, now_ms)
    expired = timed_out | disconnected

    # A disconnect is a failure, like a timeout, unless disconnect-grace-ms is set.
    disconnect_is_failure = not has_set_grace(group)

    # Planning may need entries from disk, so it comes before any claim ends.
    try:
        timeout_plan = _plan_expiry(group, timed_out, b"lapse", is_failure=True)
        disconnect_plan = _plan_expiry(
            group, disconnected, b"disconnect", is_failure=disconnect_is_failure
        )
    except NotResident:
        # Put the timers back, so that the call after the load finds the same claims.
        group.partly_expired = None
        for timer in popped_timers:
            heappush(group.claim_timers, timer)
        raise

    entries = sum([len(ids) for ids in expired.values()])
    group.ledger.counts["claims_lapsed"] += entries
    group.activity.lapsed += entries
    failed = expired if disconnect_is_failure else timed_out
    _tell_circuit_breaker(group, failed, popped_timers, now_ms)
    watch_expiries(group, timed_out)

    never_started = {id_ for h, ids in expired.items() for id_ in unstarted(h, ids)}
    for plan in timeout_plan, disconnect_plan:
        _refund_last_attempts(group, plan, never_started, now_ms)
        _apply_expiry(group, plan, now_ms)

    # Mark the expired claims as having no timer, or a reconnect would set one again.
    for _, _, handout in popped_timers:
        if handout in expired:
            handout.timer_ms = 0
    _warn_of_connected_workers(group, expired)

    for handout, ids in to_renew.items():
        _renew(group, handout, tuple(ids), now_ms)


def _pop_due_claims(group: Group, until_ms: int) -> tuple[list[_Timer], _Claims]:
    """Pop the timers of about a thousand due claims; return the timers and the claims.

    A hand-out that does not fit is returned in part, and keeps its timer for the next
    call. Claims whose timeouts an ack has restarted get a new timer, and are left out.
    """
    timers, budget = group.claim_timers, _ENTRIES_PER_CALL
    popped: list[_Timer] = []
    due: _Claims = {}
    while timers and timers[0][0] <= until_ms and budget > 0:
        timer = heappop(timers)
        handout = timer[2]
        if not is_current_timer(timer) or handout in due:
            continue

        start = 0
        if group.partly_expired is not None and group.partly_expired[0] is handout:
            start = group.partly_expired[1]
        ids, end = still_claimed_from(group, handout, start, budget)

        group.partly_expired = None
        if end < len(handout.ids):
            group.partly_expired = handout, end
            heappush(timers, timer)
            budget = 0
        else:
            popped.append(timer)
            budget -= max(len(ids), 1)

        not_restarted = restart_timeouts(group, handout, ids)
        # A hand-out with no claims left is returned too, to have its timer cleared.
        if not_restarted or not ids:
            due[handout] = not_restarted
    return popped, due


def _split_by_outcome(
    group: Group, due: _Claims, now_ms: int
) -> tuple[_Claims, _Claims, _Claims]:
    """Return the claims to renew, those that their timeout ends, and those that a
    disconnect ends."""
    to_renew: _Claims = {}
    timed_out: _Claims = {}
    disconnected: _Claims = {}
    for handout, ids in due.items():
        if ids and has_more_time(group, handout, now_ms):
            to_renew[handout] = ids
        elif ends_by_disconnect(group, handout):
            disconnected[handout] = ids
        else:
            timed_out[handout] = ids
    return to_renew, timed_out, disconnected


# --- expired claims


@dataclass(slots=True)
class _ExpiryPlan:
    """What becomes of the entries of expired claims."""

    outcome: bytes  # For the entries' histories: b"lapse" or b"disconnect".
    is_failure: bool  # Whether max-attempts and lapse-backoff apply.
    deleted: list[EntryID]  # No longer in the stream, so they are just finished.
    to_dead_letter: list[EntryID]
    to_redeliver: list[EntryID]


def _plan_expiry(
    group: Group, claims: _Claims, outcome: bytes, *, is_failure: bool
) -> _ExpiryPlan:
    """Decide what becomes of each entry, and change nothing. Raises NotResident."""
    ids = [id_ for claimed in claims.values() for id_ in claimed]
    deleted = deleted_among(group.stream, ids)

    plan = _ExpiryPlan(outcome, is_failure, list(deleted), [], [])
    for id_ in ids:
        if id_ in deleted:
            continue
        if is_failure and is_out_of_attempts(group, group.tally(id_)):
            plan.to_dead_letter.append(id_)
        else:
            plan.to_redeliver.append(id_)
    return plan


def _refund_last_attempts(
    group: Group, plan: _ExpiryPlan, never_started: set[EntryID], now_ms: int
) -> None:
    """Redeliver, instead of dead-lettering, jobs that only waited in a worker's buffer.

    A deploy can pass a batch from worker to worker, and so use up the attempts of jobs
    that never ran. A max-attempts below the default is obeyed exactly.
    """
    refunded = [id_ for id_ in plan.to_dead_letter if id_ in never_started]
    if not refunded or group.settings.group_max_attempts < _DEFAULT_ATTEMPTS:
        return
    plan.to_dead_letter = [i for i in plan.to_dead_letter if i not in never_started]

    attempts = group.settings.group_max_attempts - 1
    tallies = {id_: group.tally(id_)._replace(attempts=attempts) for id_ in refunded}
    at_once = dict.fromkeys(refunded, 0)
    group.record(HandedBack(group, at_once, tallies, now_ms, plan.outcome, b""))


def _apply_expiry(group: Group, plan: _ExpiryPlan, now_ms: int) -> None:
    letters = letters_for(group, plan.to_dead_letter, now_ms)
    finish_deleted_and_dead(group, plan.deleted, letters, plan.outcome)
    if not plan.to_redeliver:
        return

    if group.activity.tasks is not None:
        note_lost(group, plan.to_redeliver, plan.outcome, now_ms)

    policy = group.settings.group_lapse_backoff
    if plan.is_failure and policy != "none":
        redeliver_at_ms = {
            id_: backoff_until(group, group.tally(id_).attempts, policy, now_ms)
            for id_ in plan.to_redeliver
        }
        group.record(HandedBack(group, redeliver_at_ms, {}, now_ms, plan.outcome, b""))
    else:
        _redeliver_without_backoff(group, plan, now_ms)


def _redeliver_without_backoff(group: Group, plan: _ExpiryPlan, now_ms: int) -> None:
    """Redeliver the entries at once, except those that may be a poison job's batch."""
    redeliver_at_ms: dict[EntryID, int] = {}
    at_once: list[EntryID] = []
    for id_ in plan.to_redeliver:
        if delay := _isolating_delay_ms(group, plan, id_):
            redeliver_at_ms[id_] = now_ms + delay
        else:
            at_once.append(id_)

    if redeliver_at_ms:
        group.record(HandedBack(group, redeliver_at_ms, {}, now_ms, plan.outcome, b""))
    if at_once:
        group.record(Lapsed(group, tuple(at_once), now_ms, plan.outcome))


def _isolating_delay_ms(group: Group, plan: _ExpiryPlan, id_: EntryID) -> int:
    if plan.is_failure:
        return random_delay_ms(group, id_, group.visibility_ms)

    # A set disconnect-grace-ms has ended the claim, which uses an attempt too. Celery's
    # workers, the ones that announce heartbeats, find their poison job themselves.
    member = group.pending[id_].member
    if (member and member.heartbeat_ms) or is_out_of_attempts(group, group.tally(id_)):
        return 0
    # A short grace period keeps the delays short. The default one is a third of the
    # default visibility timeout.
    timeout_ms = min(3 * group.settings.group_disconnect_grace_ms, group.visibility_ms)
    return random_delay_ms(group, id_, timeout_ms)


def _tell_circuit_breaker(
    group: Group, failed: _Claims, popped_timers: list[_Timer], now_ms: int
) -> None:
    """Count one failure for each reply whose claims have expired.

    A reply may have been split into several hand-outs, which share their member, time
    and nonce. A large hand-out counts in the call that expires its last entries.
    """
    limits = group.limits
    if limits is None:
        return

    replies = {
        (handout.member, handout.idle_since_ms, handout.nonce)
        for _, _, handout in popped_timers
        if handout in failed and limits.unexpired(failed[handout])
    }
    limits.note_failures(len(replies), now_ms)


def _warn_of_connected_workers(group: Group, expired: _Claims) -> None:
    """Count claims that expired with their worker connected, and warn that the
    visibility timeout may be too short."""
    entries = 0
    for handout, ids in expired.items():
        if handout.member and handout.member.connections:
            entries += len(ids)
    if not entries:
        return

    group.activity.lapsed_connected += entries
    group.ledger.counts["lapsed_while_connected"] += entries
    if not group.ledger.group_log.admits(group, "with claims that lapsed"):
        return
    group.ledger.notices.append(
        f"{group}: {entries} claims lapsed while their workers were connected: if"
        f" they still work on them, raise group-visibility-timeout-ms or use XEXTEND"
    )


# --- claims that have more time


def _renew(
    group: Group, handout: HandOut, ids: tuple[EntryID, ...], now_ms: int
) -> None:
    """Set the next timer of a claim that has more time."""
    deadline_ms = handout_deadline(group, handout)
    if handout.counts_down and group.durable_claims and deadline_ms > now_ms:
        # The claim is in its grace period after a server restart: store the time left.
        for part in _grant_outage_grace(group, handout, ids, now_ms):
            count_down(group, part, now_ms)
    elif deadline_ms > min(now_ms, group.ledger.caught_up_ms):
        # The timer was early, for example because a long script moved the deadline.
        set_timer(group, handout, deadline_ms)
    elif renewed_ms := renewed_deadline(group, handout, now_ms):
        # The claim is renewed because its worker is still connected.
        for part in extend_to(group, ids, handout.idle_since_ms, renewed_ms):
            follow_deadline(group, part)
    else:
        _grant_outage_grace(group, handout, ids, now_ms)


def _grant_outage_grace(
    group: Group, handout: HandOut, ids: tuple[EntryID, ...], now_ms: int
) -> list[HandOut]:
    """Extend a durable claim after an outage, and return the affected hand-outs.

    The claim's idle time restarts now, so that the same outage cannot extend it twice.
    """
    until_ms = now_ms + outage_grace_ms(group, handout, now_ms)
    change = Extended(group, ids, now_ms, max(until_ms, handout.deadline_ms))
    parts = apply_extended(group, change)
    for part in parts:
        set_timer(group, part, until_ms)

    # Journal nothing while the server is stalled. If the cause is a full disk, the
    # change could not be written, and the replies to reads would wait for it.
    if not group.ledger.outages.stalls.is_ongoing:
        group.ledger.changes.append(change)
    return parts


# --- replies that were never sent


def undo_delivery(handout: HandOut, now_ms: int) -> None:
    """Queue for redelivery the entries of a reply that was never sent.

    The delivery counts neither as an attempt nor against a rate limit. In mode redis
    the entries stay with their consumer, as in Redis.
    """
    group = handout.group
    ids = still_claimed(group, handout)
    if not ids or handout.member is None or not group.mode.leases:
        return

    tallies = {id_: group.tally(id_).undone() for id_ in ids}
    if group.limits is not None:
        group.limits.refund(ids)
    end_without_history(handout, tallies, now_ms)
    if group.limits is not None:
        group.limits.return_turns(ids)


def end_without_history(
    handout: HandOut, tallies: dict[EntryID, Tally], now_ms: int
) -> None:
    """End the hand-out's claims on these entries, and give them these counts."""
    group, member = handout.group, handout.member
    assert member is not None
    times = handout.idle_since_ms, handout.began_ms, handout.deadline_ms

    # The first change stores the lower counts, and the second ends the claim.
    group.record(Claimed(group, member, tallies, *times))
    group.record(Lapsed(group, tuple(tallies), now_ms, b""))


# --- backoff


def backoff_until(group: Group, attempts: int, policy: str, now_ms: int) -> int:
    """When an entry may be redelivered; 0 for at once."""
    delay = delay_ms(policy, attempts, group.ledger.random64)
    return now_ms + delay if delay else 0


def delay_ms(policy: str, attempts: int, random64: Callable[[], int]) -> int:
    """The backoff after an entry's n-th failed attempt; 0 for none.

        none | auto | fixed MS | linear MS MAX | exponential MS FACTOR MAX [JITTER]

    That is MS, n * MS, or MS * FACTOR ** (n - 1), capped at MAX. JITTER (0 to 1) is the
    largest fraction that is subtracted at random. ``auto`` is 0, so that another worker
    can retry at once, then 1 s, doubling up to a minute. config.py has validated the
    policy; ``random64`` returns 64 random bits.
    """
    kind, *params = policy.split()
    if kind == "none" or (kind == "auto" and attempts <= 1):
        return 0
    if kind == "auto":
        return min(1000 << min(attempts - 2, 6), 60_000)

    first_ms, attempts = int(params[0]), max(attempts, 1)
    if kind == "fixed":
        return first_ms
    if kind == "linear":
        return min(first_ms * attempts, int(params[1]))

    factor, max_ms = float(params[1]), int(params[2])
    try:
        uncapped_ms = first_ms * factor ** min(attempts - 1, _EXPONENT_MAX)
    except OverflowError:
        uncapped_ms = float(max_ms)
    delay = min(uncapped_ms, max_ms)

    if len(params) > 3:
        jitter = float(params[3])
        delay -= delay * jitter * (random64() / 2**64)
    return int(delay)
