"""A group's counts and health state, for XOVERVIEW and XGROUP DESCRIBE.

Nothing here reads from disk, since an overview may cover ten thousand groups. An
evicted group keeps the few numbers needed in ``EvictedCounts``.
"""

from __future__ import annotations

from contextlib import suppress
from enum import IntEnum
from typing import TYPE_CHECKING, Final

from felixresp.engine.errors import NotResident
from felixresp.engine.groups.dlq.limit import blocks_at_limit, is_overfull
from felixresp.engine.groups.holding import count_held
from felixresp.engine.groups.lanes.reports import first_passed_over
from felixresp.engine.groups.stats.abandoned import count_abandoned
from felixresp.engine.groups.stats.first_wait import (
    may_have_retry_waits,
    unstarted_since_ms,
    waits_since_ms,
)
from felixresp.engine.groups.stats.joint_deaths import (
    NO_JOINT_DEATH,
    latest_joint_death,
    search_cost,
)
from felixresp.engine.groups.stats.paused_keys import count_paused, paused_number
from felixresp.engine.groups.stats.refetches import refetched_job
from felixresp.engine.groups.stats.trim_losses import trimmed_in_last_hour
from felixresp.engine.groups.stats.trouble import (
    find_failing_job,
    longest_run,
    oldest_pending,
)
from felixresp.engine.ids import MAX_ID, EntryID
from felixresp.engine.partitions import LONG_WAIT_MS
from felixresp.engine.rates import MINUTE_MS, MINUTES, RECENT_MINUTES, sum_of_minutes
from felixresp.engine.streams.gaps import next_known
from felixresp.job_format import GROUP, relayed_key

if TYPE_CHECKING:
    from felixresp.engine.groups.consumers.handouts import Consumer
    from felixresp.engine.groups.dlq.dead_letter_rate import DeadLetterRate
    from felixresp.engine.groups.group import Group


class State(IntEnum):
    """Worst first. States before PAUSED need attention; PAUSED does if entries wait."""

    FULL = 0  # The DLQ is full, so nothing is delivered.
    STUCK = 1  # Too many out-of-order acks, so new entries are held back.
    BREAKER = 2  # The circuit breaker is open, and entries are unfinished.
    UNREAD = 3  # Entries wait, or rows of an outbox may, and no worker polls.
    NOGROUP = 4  # A stream's state: it holds jobs of tasks, and has no group.
    OVERDUE = 5  # A job has run for overdue-ms, and others wait.
    LATE = 6  # A job has waited for its first delivery for longer than late-ms.
    BEHIND = 7  # Entries are added faster than they are finished.
    CAP = 8  # At max-in-flight, with entries waiting.
    ABANDONED = 9  # In mode redis, dead workers hold entries that nothing recovers.
    OVERFULL = 10  # The group goes on beyond max-dead-letters.
    DYING = 11  # Entries were dead-lettered within the last hour.
    FAILING = 12  # An entry keeps failing and is still retried, or jobs run twice.
    PAUSED = 13
    RUNS = 14
    IDLE = 15


STATES: Final = {state: state.name.lower().encode() for state in State}
_BEHIND_MINUTES: Final = 5
_LOOKS_MAX: Final = 1000  # The most entries to check for deletion in one call.


class EvictedCounts:
    """The counts of an evicted group. Such a group has nothing in flight."""

    __slots__ = (
        "consumers",
        "dlq_rate",
        "first_letter",
        "has_retry_waits",
        "joint_death",
        "letters",
        "oldest",
        "owed",
        "taken",
    )

    def __init__(self, group: Group) -> None:
        self.owed = len(group.owed)
        self.oldest = next(group.pending_from(), 0)
        self.letters = len(group.dead_letters.listed)
        letters = group.dead_letters.between(next_known(group.stream, 0) or 0, MAX_ID)
        letter = next(letters, None)
        self.first_letter = 0 if letter is None else letter.id
        self.joint_death = latest_joint_death(group)
        self.dlq_rate = group.dead_letters.rate
        self.consumers = len(group.consumers)
        self.has_retry_waits = may_have_retry_waits(group)
        # The entries above the head that were taken out of order, and so are not new.
        self.taken = _count_not_handed_out(group) - _count_unread(group)


class GroupStatus:
    """One group's counts and state at ``now_ms``, a time on the engine's clock. Entry
    IDs use the wall clock, which is ``ahead_ms`` ahead of that."""

    __slots__ = (
        "_now_ms",
        "abandoned",
        "consumers",
        "dead_hour",
        "dead_letters",
        "delayed",
        "failing_deliveries",
        "failing_id",
        "failing_ms",
        "finished_rate",
        "first_wait_ms",
        "group",
        "in_progress",
        "joint_death",
        "longest_id",
        "longest_ms",
        "new_ms",
        "oldest_ms",
        "overdue_run_ms",
        "owed",
        "paused_keys",
        "ran_twice",
        "state",
        "suspended",
        "unpaused",
        "unread",
        "waiting",
    )  # fmt: skip

    def __init__(self, group: Group, now_ms: int, ahead_ms: int = 0) -> None:
        self.group, self._now_ms = group, now_ms
        if group.limits is not None:
            group.limits.tick(now_ms)

        # Count the entries in each state.
        counts, self.suspended = group.evicted_counts, len(group.suspended)
        if counts is None:
            letters = group.dead_letters
            self.owed, self.delayed = len(group.owed), len(group.delayed)
            self.in_progress = group.in_flight - self.delayed
            self.consumers = len(group.consumers)
            self.dead_letters = len(letters.listed)
            self.unread = _count_unread(group)
            self.waiting = self.unread + self.owed - _count_deleted_owed(group)
            oldest = oldest_pending(group) if group.pending else 0
            dlq_rate = letters.rate
        else:
            self.owed, self.delayed, self.in_progress = counts.owed, 0, 0
            self.consumers, self.dead_letters = counts.consumers, counts.letters
            self.unread = max(_count_not_handed_out(group) - counts.taken, 0)
            self.waiting = self.unread + self.owed
            oldest, dlq_rate = counts.oldest, counts.dlq_rate

        paused = self.paused_keys = count_paused(group)
        # The waiting entries whose keys are not paused. Only these can raise an alarm.
        self.unpaused = max(self.waiting - paused.waiting - paused.unseen, 0)

        # new_ms is when the first new entry was added. If any key is paused, it is the
        # start of the first wait instead, which leaves such keys out.
        self.new_ms, self.first_wait_ms = now_ms, 0
        if self.unread > 0:
            since_ms = waits_since_ms(group, ahead_ms) or now_ms
            self.first_wait_ms = max(now_ms - since_ms, 0)
            new = first_new(group)
            added_ms = _unless_in_future((new >> 64) - ahead_ms, now_ms)
            self.new_ms = since_ms if paused.keys else added_ms
            oldest = min(oldest, new) if oldest else new
        if self.owed and (since_ms := unstarted_since_ms(group, ahead_ms)):
            self.first_wait_ms = max(now_ms - since_ms, self.first_wait_ms)
        # When the oldest unfinished entry that is not suspended was added, or 0.
        self.oldest_ms = max((oldest >> 64) - ahead_ms, 1) if oldest else 0

        self.dead_hour = dlq_rate.within_hour(now_ms) if dlq_rate.newest_ms else 0
        rates, done = group.ledger.rates, group.activity.finished_since_sample
        self.finished_rate = rates.per_second(group.number, done, now_ms)

        self._find_troubled_jobs(group, now_ms)
        self.joint_death = NO_JOINT_DEATH  # find_joint_death() sets this field.
        self.state = self._find_state(now_ms)

    def _find_troubled_jobs(self, group: Group, now_ms: int) -> None:
        """Find the jobs that run long, are abandoned, keep failing or ran twice."""
        longest = longest_run(group) if self.in_progress else (0, 0)
        self.longest_id, self.longest_ms = longest
        self.overdue_run_ms = 0  # The longest run, if it has reached overdue-ms.
        overdue_ms = group.settings.group_overdue_ms
        if self.longest_id and 0 < overdue_ms <= now_ms - self.longest_ms:
            self.overdue_run_ms = now_ms - self.longest_ms
        self.abandoned = count_abandoned(group, now_ms) if self.in_progress else 0

        self.failing_id, self.failing_deliveries = refetched_job(group), 0
        if self.failing_id:
            tally = group.tally(self.failing_id)
            self.failing_ms, self.failing_deliveries = tally.first_ms, tally.deliveries
        else:
            self.failing_id, self.failing_ms = find_failing_job(group, now_ms)
        duplicates = group.activity.duplicates
        self.ran_twice = 0 if duplicates is None else duplicates.count(group, now_ms)

    @property
    def name(self) -> bytes:
        return STATES[self.state]

    @property
    def needs_attention(self) -> bool:
        if self.state == State.PAUSED:
            return self.waiting > 0
        return self.state < State.PAUSED

    @property
    def trimmed_hour(self) -> int:
        return trimmed_in_last_hour(self.group, self._now_ms)

    @property
    def beyond_maxlen(self) -> int:
        return count_held(self.group)

    @property
    def recently_expired(self) -> int:
        by_minute = self.group.activity.expired_by_minute
        return sum_of_minutes(by_minute, self._now_ms, RECENT_MINUTES)

    @property
    def recently_finished(self) -> int:
        group = self.group
        earlier = group.ledger.rates.hour(group.number, RECENT_MINUTES)
        return sum(earlier) + group.activity.finished_since_sample

    @property
    def is_full(self) -> bool:
        """Whether the group's backlog has reached MAX-BACKLOG."""
        backlog = self.waiting + self.in_progress + self.delayed + self.suspended
        return 0 < self.group.stream.settings.max_backlog <= backlog

    @property
    def is_full_of_paused_jobs(self) -> bool:
        """Whether paused keys alone reach MAX-BACKLOG, so no worker can make room."""
        return 0 < self.group.stream.settings.max_backlog <= self.paused_keys.jobs

    @property
    def advised_timeout_ms(self) -> int:
        duplicates = self.group.activity.duplicates
        return duplicates.advised_ms if duplicates is not None and self.ran_twice else 0

    @property
    def last_recovery_ms(self) -> int:
        """When a worker's recovery loop last sent a command; 0 for never.

        It is also 0 for a group with keys or priorities. Such a group's workers were
        written for claims that expire, so they have no such loop: Celery's, for
        example, send CLAIM only to get the delivery counts.
        """
        limits = self.group.limits
        has_lanes = limits is not None and limits.has_lanes
        return 0 if has_lanes else self.group.activity.last_recovery_ms

    def find_joint_death(self) -> int:
        """Set ``joint_death``, and return the cost: the most dead letters searched."""
        group, counts = self.group, self.group.evicted_counts
        looks = search_cost(group)
        self.joint_death = counts.joint_death if counts else latest_joint_death(group)
        return looks

    def count_workers(self) -> int:
        """Count the connected consumers. A dead worker's consumer stays for a day."""
        return sum([each.is_connected for each in self.group.consumers.values()])

    def count_deliverable(self) -> int:
        """Estimate how many of the waiting entries more workers could take now."""
        group, limits = self.group, self.group.limits
        if group.paused or self.state == State.FULL:
            return 0

        count = self.owed if self.state == State.STUCK else self.unpaused
        count = min(count, group.room_in_flight)
        if limits is not None:
            count, lanes = min(count, limits.capacity()), limits.lanes
            if lanes is not None:
                unseen = limits.unseen if limits.free_bytes(lanes) > 0 else 0
                count = min(count, lanes.available() + unseen)
        return max(count, int(self._needs_expiry()))

    def _needs_expiry(self) -> bool:
        """Whether paused keys fill the backlog, and some entry is older than
        max-age-ms.

        Only a poll removes such entries. The full backlog refuses new jobs, so nothing
        else would make an autoscaler start a worker.
        """
        age_max_ms = self.group.settings.group_max_age_ms
        has_expired = 0 < age_max_ms < self._now_ms - self.oldest_ms
        return self.is_full_of_paused_jobs and has_expired

    def since_ms(self, now_ms: int) -> int:
        """When the group entered its current state; 0 if unknown."""
        group, rates = self.group, self.group.ledger.rates
        since_ms = 0
        match self.state:
            case State.FULL:
                since_ms = _dead_letter_rate(group).newest_ms
            case State.BREAKER:
                since_ms = blocked_since(group, b"breaker")
            case State.UNREAD:
                since_ms = self._unpolled_since_ms() + MINUTE_MS
            case State.OVERDUE:
                since_ms = self.longest_ms + group.settings.group_overdue_ms
            case State.LATE:
                since_ms = now_ms - self.first_wait_ms + group.settings.group_late_ms
            case State.FAILING:
                since_ms = self.failing_ms
            case State.BEHIND:
                extra = _minutes_behind(group) - _BEHIND_MINUTES
                since_ms = rates.end_ms - extra * MINUTE_MS
            case State.STUCK | State.CAP:
                since_ms = group.activity.at_limit_since_ms
            case State.DYING:
                since_ms = _dead_letter_rate(group).began_ms(now_ms)
            case State.PAUSED:
                since_ms = group.paused_ms
            case State.IDLE:
                ended_ms = rates.ended_ms(group.number)
                since_ms = ended_ms and min(ended_ms + MINUTE_MS, now_ms)
            case _:
                pass  # The other states have no recorded start.
        return since_ms

    def _find_state(self, now_ms: int) -> State:
        problem = self._find_problem(now_ms)
        if problem is None and self.abandoned:
            problem = State.ABANDONED
        if problem is not None:
            return problem

        if self.dead_letters and is_overfull(self.group):
            return State.OVERFULL
        if self.dead_hour:
            return State.DYING
        if self.group.paused:
            return State.PAUSED
        if self.failing_id or self.ran_twice:
            return State.FAILING

        is_active = self.in_progress or self.delayed or self.finished_rate
        return State.RUNS if is_active or self.waiting > 0 else State.IDLE

    def _find_problem(self, now_ms: int) -> State | None:
        """The state that explains why entries are not being processed, if any."""
        group = self.group
        is_at_cap, is_stuck = is_capped(group), is_acked_ahead(group)
        group.activity.note_limit(now_ms, is_reached=is_at_cap or is_stuck)

        letters_max = group.settings.group_max_dead_letters
        if self.dead_letters >= letters_max and blocks_at_limit(group):
            return State.FULL

        # Jobs in flight count as well as waiting ones. Otherwise the state would flap
        # whenever the only job is the breaker's probe, running or in backoff.
        is_open = group.limits is not None and group.limits.breaker.is_open
        in_flight = group.in_flight - self.paused_keys.retrying
        if is_open and not group.paused and self.unpaused + in_flight > 0:
            return State.BREAKER

        if group.paused and self.waiting > 0:  # Nothing else matters until the resume.
            return State.PAUSED
        if not self.unpaused:
            return State.UNREAD if self._may_wait_in_outbox(now_ms) else None
        if is_stuck and self.unread:
            return State.STUCK

        state = self._find_worker_problem(now_ms) or (State.CAP if is_at_cap else None)
        return self._judge_by_late_ms(state)

    def _judge_by_late_ms(self, state: State | None) -> State | None:
        late_ms = self.group.settings.group_late_ms
        if 0 < late_ms < self.first_wait_ms:
            return min(state or State.LATE, State.LATE)

        # A backlog within late-ms is normal. Without a first wait, as when only retries
        # wait, late-ms cannot judge the backlog, so the state stays.
        is_backlog = state in (State.BEHIND, State.CAP)
        return None if is_backlog and late_ms and self.first_wait_ms else state

    def _find_worker_problem(self, now_ms: int) -> State | None:
        """Return UNREAD if there are no workers, OVERDUE if a long job blocks one,
        BEHIND if there are too few, or else None."""
        limits = self.group.limits
        if limits is not None and not limits.rate.capacity:
            return None  # The entries wait for the group's rate, as intended.
        if self._is_overdue(now_ms):
            return State.OVERDUE
        if limits is not None and limits.waits_for_keys():
            return None
        if self._has_no_workers(now_ms):
            return State.UNREAD

        # If a poll reached a rate or a key's limit within the last minute, more workers
        # would not help, even if that limit has room just now.
        if limits is not None and limits.limited_ms > max(now_ms - MINUTE_MS, 0):
            return None
        return State.BEHIND if self._is_behind(now_ms) else None

    def _is_overdue(self, now_ms: int) -> bool:
        """Whether a job has run for overdue-ms while others wait: one awaits
        redelivery, or a new one has waited for a minute (or overdue-ms, if that is
        less)."""
        if not self.overdue_run_ms:
            return False
        limit_ms = self.group.settings.group_overdue_ms
        has_owed = self.owed > self.paused_keys.owed
        return has_owed or now_ms >= self.new_ms + min(limit_ms, MINUTE_MS)

    def _has_no_workers(self, now_ms: int) -> bool:
        """Whether entries have waited for a minute without any poll, and no worker is
        busy."""
        # A worker on a long job need not poll. Where claims expire, any claim counts as
        # a busy worker, because that of a dead worker will end by itself.
        if self.in_progress and self.group.mode.leases:
            return False
        is_unpolled = now_ms >= self._unpolled_since_ms() + MINUTE_MS
        return is_unpolled and not self._has_busy_worker(now_ms)

    def _has_busy_worker(self, now_ms: int) -> bool:
        """Whether a connected worker holds a job. In mode redis a dead worker's claim
        stays, so only the connection tells a busy worker from a dead one."""
        if not self.in_progress:
            return False

        # A hung worker normally shows as a growing first wait (the age of the oldest
        # new job). If the group has no first wait, a very old claim must count as "No
        # workers", or nothing would reveal the hang.
        if not self.first_wait_ms and now_ms >= self.longest_ms + LONG_WAIT_MS:
            return False
        return any(map(self._is_busy, self.group.consumers.values()))

    def _is_busy(self, consumer: Consumer) -> bool:
        """Whether the consumer is connected and works on a job."""
        activity = self.group.activity
        # A worker whose recovery loop still runs, although it no longer polls, is not
        # held up by a job: it has stopped reading.
        recovers = consumer.seen_ms >= activity.last_recovery_ms > activity.last_poll_ms
        return consumer.pending > 0 and consumer.is_connected and not recovers

    def _may_wait_in_outbox(self, now_ms: int) -> bool:
        """Whether an outbox feeds the queue, and its workers are gone. Workers also
        move the outbox's rows to the queue, so it then stays empty however many jobs
        wait."""
        group, stream = self.group, self.group.stream
        if group.name != GROUP.encode() or group.paused:
            return False
        if not self._has_no_workers(now_ms) or self.count_workers():
            return False

        key = relayed_key(stream.key.decode("latin-1")).encode("latin-1")
        return group.ledger.lookup(stream.db, key) is not None

    def _unpolled_since_ms(self) -> int:
        """Since when entries have been waiting without any poll."""
        group = self.group
        began_ms = max(group.activity.positioned_ms, group.ledger.rates.began_ms)
        # Count from a key's resume, to give an autoscaler time to start workers.
        if group.limits is not None:
            began_ms = max(began_ms, group.limits.opened_ms)

        paused = self.paused_keys
        oldest_ms = _unless_in_future(self.oldest_ms, self._now_ms)
        if paused.jobs and self.first_wait_ms and self.owed <= paused.owed:
            oldest_ms = self.new_ms  # The oldest entry may be a paused one.
        return max(group.activity.last_poll_ms, began_ms, oldest_ms)

    def _is_behind(self, now_ms: int) -> bool:
        """Whether more was added than finished for several minutes, and the backlog
        exceeds the last minute's throughput."""
        group = self.group
        if self.unpaused <= group.ledger.rates.last(group.number):
            return False

        may_be_failing = self.failing_id or not group.settings.group_failing_ms
        if may_be_failing and self.delayed - self.paused_keys.retrying >= self.unpaused:
            # At least as many jobs retry as wait, so more workers would not help.
            return False
        if self.suspended and now_ms < self.new_ms + MINUTE_MS:
            # New jobs start within a minute, and suspended ones finish late on purpose.
            return False
        return _minutes_behind(group, _BEHIND_MINUTES) == _BEHIND_MINUTES


def _unless_in_future(added_ms: int, now_ms: int) -> int:
    """Return the time from an entry's ID, or 0 if it lies far in the future.

    Such an ID says nothing about the entry's age, and must not pass for a new entry.
    """
    return added_ms if added_ms <= now_ms + MINUTE_MS else 0


def blocked_since(group: Group, reason: bytes) -> int:
    """Since when a reason from blocked_by() has applied; 0 if unknown."""
    if reason == b"dead-letters":
        return _dead_letter_rate(group).newest_ms
    if reason == b"paused":
        return group.paused_ms
    if reason == b"breaker" and group.limits is not None:
        return group.limits.breaker.opened_ms
    return group.activity.at_limit_since_ms


def other_limits(group: Group) -> list[bytes]:
    """Name the limits in force that reports.held_back_by() does not cover. The group's
    state may not show them, since it names only the worst problem."""
    limits = (
        (b"cap", is_capped(group)),
        (b"acked-ahead", is_acked_ahead(group)),
        (b"paused", group.paused),
    )
    return [name for name, applies in limits if applies]


def is_capped(group: Group) -> bool:
    return group.room_in_flight <= 0


def is_acked_ahead(group: Group) -> bool:
    """Like Group.is_acked_ahead, but without reading from disk: if the cursor's node is
    not in memory, all entries of that node count as finished."""
    try:
        return group.is_acked_ahead
    except NotResident:
        stream = group.stream
        node = stream.nodes[stream.node_index(group.cursor)]
        return group.has_acked_ahead(stream.count_until(node.last))


def _dead_letter_rate(group: Group) -> DeadLetterRate:
    counts = group.evicted_counts
    return counts.dlq_rate if counts else group.dead_letters.rate


def _count_not_handed_out(group: Group) -> int:
    """Count the entries above the head, and those passed over."""
    return group.stream.length - group.entries_up_to_head + group.passed_over.count


def _count_unread(group: Group) -> int:
    """Count the new entries. Entries taken out of order are assumed to still exist if
    checking would be slow or need a disk read."""
    upper_bound = _count_not_handed_out(group)
    if group.head >= group.out_of_order_max:
        return upper_bound

    letters, finished = group.dead_letters, group.finished_above_head
    if len(group.pending) + len(finished) + len(letters.listed) <= _LOOKS_MAX:
        with suppress(NotResident):
            return group.unread

    # Subtract the entries above the head that are dead, finished or pending. After a
    # rewind most may be dead letters, so count those through their index.
    taken = letters.by_id.count_above(group.head)
    taken += len(finished) - sum(map(letters.listed.__contains__, finished))
    taken += len(set(group.pending_from(group.head + 1)))
    return max(upper_bound - taken, 0)


def _count_deleted_owed(group: Group) -> int:
    """Count the owed entries known to be deleted from the stream."""
    if not group.owed or group.just_restored:
        return 0
    if group.deleted_owed is None and len(group.owed) > _LOOKS_MAX:
        return 0
    try:
        return group.count_deleted_owed()
    except NotResident:
        return 0


def first_new(group: Group) -> EntryID:
    """The ID of the first new entry. If that needs a disk read, return what the last
    checkpoint cached, or else an upper bound."""
    if group.passed_over.count:
        return first_passed_over(group)

    stream, head = group.stream, group.head
    known = next_known(stream, head)
    if known is not None:
        return known
    if group.first_id_above_head > head:
        return group.first_id_above_head
    return stream.nodes[stream.node_index(max(head, stream.nodes[0].first))].last


def _minutes_behind(group: Group, limit: int = MINUTES) -> int:
    """Count the consecutive minutes, up to the last full one, in which more entries
    were added than finished. Those of paused keys are left out."""
    rates = group.ledger.rates
    added = rates.hour(group.stream.number, limit)
    paused = rates.hour(paused_number(group), limit)
    done = rates.hour(group.number, limit)

    count = 0
    for minute in reversed(range(limit)):
        if added[minute] - paused[minute] <= done[minute]:
            break
        count += 1
    return count
