"""Give a job's last attempt a reply of its own, so that a poison job dies alone.

Without a nack, nothing says which job of a batch has failed, and all lose an attempt.
A worker that polls while its jobs run would collect the whole batch again, so jobs that
keep expiring together also return after random delays.

Replies with a single job would slow down a worker that reads rarely and in bulk, so
they are used only for a limited period. The jobs that still wait at its end are
delivered together, and jobs that fail later begin a new period. None of this is stored.
"""

from __future__ import annotations

from typing import Final

from felixresp.engine.groups.consumers.handouts import (
    EXPIRIES,
    NACKS,
    SUSPEND,
    Attempt,
    brief_reason,
    is_own_wait,
)
from felixresp.engine.groups.group import Group
from felixresp.engine.ids import EntryID

# The lowest max-attempts with isolation. With 2, the first redelivery is already the
# last attempt, so the batch of every dead worker would be delivered one job at a time.
_ATTEMPTS_MIN: Final = 3
_PERIOD_MIN_MS = 30_000
# A random delay is at most a third of the visibility timeout, doubled for each earlier
# expiry. A longer timeout counts as _TIMEOUT_MAX_MS.
_TIMEOUT_MAX_MS: Final = 30_000
_DELAY_MAX_MS: Final = 300_000


def isolates(group: Group) -> bool:
    return group.settings.group_poison_isolation == "yes"


def should_run_alone(group: Group, id_: EntryID, attempt: int) -> bool:
    """Whether the attempt that was just delivered is the job's last, and follows one
    that ended without a nack. It does not matter whether the reply has other jobs."""
    return _is_last(group, attempt) and _attempt_without_nack(group, id_) is not None


def random_delay_ms(group: Group, id_: EntryID, timeout_ms: int) -> int:
    """How long an entry whose claim is expiring waits for redelivery; 0 for not at all.

    One expiry is routine. If it happens again, and the consumer holds other jobs too,
    any of them may be the cause, and they must not come back together. The delay is in
    proportion to ``timeout_ms``.
    """
    consumer = group.pending[id_].consumer
    if consumer is None or consumer.pending < 2 or not isolates(group):
        return 0
    # Without max-attempts no job is buried, and task workers isolate jobs themselves.
    if not group.settings.group_max_attempts:
        return 0

    lost = _earlier_attempts_without_nack(group, id_)
    if not lost:
        return 0
    span_ms = (min(timeout_ms, _TIMEOUT_MAX_MS) << lost) // 3
    return group.ledger.random64() % min(max(span_ms, 1), _DELAY_MAX_MS)


def _earlier_attempts_without_nack(group: Group, id_: EntryID) -> int:
    """Count the attempts in a row, just before the current one, that no nack ended."""
    lost, first_ms = 0, group.tally(id_).first_ms
    for attempt in group.histories.get(id_, ()):
        # Neither XNACK SILENT nor an attempt before a redrive counts.
        if attempt.outcome != b"silent" and attempt.began_ms >= first_ms:
            lost = 0 if attempt.outcome in NACKS else lost + 1
    return lost


def lost_attempts(group: Group, id_: EntryID, attempt: int) -> tuple[list[int], bytes]:
    """Describe the job's latest unbroken series of expired claims, for XPOLL's LOST.

    Returns how long each of those attempts lasted, oldest first, and the reason of the
    nack just before them, if any. Attempts before a redrive do not count. This is for
    workers that count attempts, and isolate poison jobs, themselves.
    """
    lasted_ms: list[int] = []
    for earlier in reversed(group.histories.get(id_, ())):
        if len(lasted_ms) == attempt - 1:
            break
        if _was_interrupted(earlier):
            continue

        if earlier.outcome not in EXPIRIES:
            reason = brief_reason(earlier.reason) if earlier.outcome in NACKS else b""
            return lasted_ms, reason
        lasted_ms.insert(0, max(earlier.ended_ms - earlier.began_ms, 0))
    return lasted_ms, b""


def _was_interrupted(delivery: Attempt) -> bool:
    """Whether the run was cut short by a worker that shut down, or by a service that
    told the job to wait. Such a run does not show that the job is harmless."""
    if delivery.outcome == SUSPEND:
        return not is_own_wait(delivery.reason)
    return delivery.outcome == b"silent" and not delivery.reason


def _is_last(group: Group, attempt: int) -> bool:
    """Whether this attempt is the last one, in a group that isolates last attempts."""
    is_last = _ATTEMPTS_MIN <= attempt == group.settings.group_max_attempts
    return is_last and isolates(group)


def _attempt_without_nack(group: Group, id_: EntryID) -> Attempt | None:
    """The last attempt that has ended, unless a nack ended it."""
    for attempt in reversed(group.histories.get(id_, ())):
        if attempt.outcome != b"silent":  # XNACK SILENT does not count as an attempt.
            return None if attempt.outcome in NACKS else attempt
    return None


class SharedReply:
    """The state of the reply to one XREADGROUP, which all its streams share."""

    __slots__ = ("has_jobs", "is_single")

    def __init__(self) -> None:
        self.has_jobs = False
        self.is_single = False  # The reply has a last attempt, which must stay alone.


class Isolation:
    """Decides where one group's part of a reply ends, to keep a last attempt alone.

    Only commit() changes the group. A group without tallies needs no Isolation, because
    all its entries are in their first attempt.
    """

    __slots__ = (
        "_group", "_had_redeliveries", "_is_single", "_min_idle_ms", "_now_ms",
        "_shared", "has_jobs", "is_closed",
    )  # fmt: skip

    def __init__(
        self,
        group: Group,
        now_ms: int,
        shared: SharedReply | None,
        min_idle_ms: int | None = None,
    ) -> None:
        self._group = group
        self._now_ms = now_ms
        self._shared = shared
        self._min_idle_ms = min_idle_ms or 0
        self._had_redeliveries = _has_redeliveries(group)
        self._is_single = False
        self.has_jobs = shared is not None and shared.has_jobs
        # The reply takes no more entries: it has a last attempt, or ends before one.
        self.is_closed = False

    def admits(self, id_: EntryID) -> bool:
        """Add the entry's next attempt to the reply, and return True, unless the reply
        must end before it."""
        if self.ends_before(id_):
            return False
        self.add(id_)
        return True

    def ends_before(self, id_: EntryID) -> bool:
        """Close the reply if the entry's next attempt needs a reply of its own, and
        this one has jobs already. Returns whether the reply is closed."""
        if self.has_jobs and self._goes_alone(id_):
            self.is_closed = True
        return self.is_closed

    def add(self, id_: EntryID) -> None:
        """Note that the entry's next attempt is in the reply."""
        if not self.has_jobs and self._goes_alone(id_):
            self._is_single = self.is_closed = True
        self.has_jobs = True

    def commit(self) -> None:
        """Update the group's state of isolation. Call after the delivery."""
        group, now_ms = self._group, self._now_ms
        # If the reply was closed, the next read of several streams begins with this
        # one.
        group.is_isolating = self.is_closed
        if self._is_single and self._shared is not None:
            self._shared.is_single = True

        if self._had_redeliveries and not _has_redeliveries(group):
            # End the period now, so that the next poison job gets a whole one.
            group.isolates_until_ms = 0
        elif self._is_single and now_ms >= group.isolates_until_ms:
            group.isolates_until_ms = now_ms + _period_ms(group)

    def _goes_alone(self, id_: EntryID) -> bool:
        """Whether the entry's next attempt needs a reply of its own."""
        group = self._group
        tally = group.tallies.get(id_)
        if tally is None or not _is_last(group, tally.attempts + 1):
            return False

        # Find out since when the job has waited for its last attempt. If it is still
        # claimed, this delivery takes it over, and so ends the previous attempt.
        if group.is_claimed(id_):
            waits_since_ms = group.pending[id_].idle_since_ms + self._min_idle_ms
        elif (previous := _attempt_without_nack(group, id_)) is not None:
            waits_since_ms = previous.ended_ms
        else:
            return False

        until_ms = group.isolates_until_ms
        if not until_ms or self._now_ms < until_ms:
            return True

        # The period is over. A new one begins only for a job that failed after its end,
        # or was first delivered after its start. A failure in the future does not
        # count: stored times may be from before the clock was set back.
        is_new = tally.first_ms > until_ms - _period_ms(group)
        return (is_new or waits_since_ms > until_ms) and waits_since_ms <= self._now_ms


def _period_ms(group: Group) -> int:
    return max(group.visibility_ms, _PERIOD_MIN_MS)


def _has_redeliveries(group: Group) -> bool:
    return len(group.owed) + len(group.reserved) > 0
