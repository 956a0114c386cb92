"""XOVERVIEW's aggregates: over the groups of a stream, and over all streams."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from felixresp.engine.groups.stats.first_wait import first_timestamp_id
from felixresp.engine.groups.stats.holds import Hold
from felixresp.engine.groups.stats.overview import GroupStatus, State
from felixresp.engine.partitions import holds_up, unexpected_expiries, unexpected_wait
from felixresp.engine.rates import MINUTE_MS, MINUTES, RECENT_MINUTES, sum_of_minutes
from felixresp.engine.streams.gaps import next_known
from felixresp.engine.streams.stream import Stream

_GROUPS_MAX: Final = 20  # The most groups shown per row.
_HOURS_MAX: Final = 100


class StreamRow:
    """A stream and the aggregate of its groups."""

    __slots__ = (
        "_has_refused",
        "added_rate",
        "beyond_maxlen",
        "dead_letters",
        "finished_hour",
        "finished_rate",
        "first_wait_ms",
        "group_count",
        "groups",
        "held_up",
        "holds",
        "in_progress",
        "is_at_limit",
        "is_full_of_paused_jobs",
        "needs_attention",
        "oldest_ms",
        "overdue_run_ms",
        "paused_groups",
        "paused_jobs",
        "paused_keys",
        "recent_jobs",
        "recently_expired",
        "recently_refused",
        "retrying",
        "routine_retries",
        "state",
        "stream",
        "trimmed_hour",
        "unexpected_wait_ms",
        "waiting",
    )  # fmt: skip

    def __init__(self, stream: Stream, now_ms: int) -> None:
        self.stream = stream
        rates = stream.ledger.rates
        added = _added_in_this_minute(stream)
        self.added_rate = rates.per_second(stream.number, added, now_ms)

        self.state, self.needs_attention = State.IDLE, False
        self.waiting = self.in_progress = self.dead_letters = self.group_count = 0
        self.retrying = self.held_up = self.first_wait_ms = self.overdue_run_ms = 0
        # The retrying jobs that need no attention: those of paused keys, and those in
        # groups with a failing-ms of 0.
        self.routine_retries = 0
        self.paused_groups = self.paused_keys = self.paused_jobs = 0
        self.trimmed_hour = self.beyond_maxlen = self.unexpected_wait_ms = 0

        self.is_at_limit = _is_full_outside_groups(stream)
        self.is_full_of_paused_jobs = False
        self._has_refused = _has_just_refused(stream, now_ms)
        refused = stream.refused_by_minute
        self.recently_refused = sum_of_minutes(refused, now_ms, RECENT_MINUTES)
        self.recently_expired = self.recent_jobs = 0

        self.oldest_ms, self.finished_rate = 0, 0.0
        self.groups: list[GroupStatus] = []
        self.holds: list[Hold | None] = []
        self.finished_hour: Sequence[int] = ()

    @property
    def backlog(self) -> int:
        """``waiting``, as it counts for totals and sorting. The entries of a stream
        without groups are taken for events, not jobs, unless they are tasks."""
        return self.waiting if self.group_count or self.needs_attention else 0

    @property
    def is_full(self) -> bool:
        """Whether MAX-BACKLOG refuses jobs. Each ack makes room for a moment, so a
        recent refusal counts too, unless the backlog has drained."""
        unfinished = self.waiting + self.in_progress + self.retrying
        return self.is_at_limit or (self._has_refused and unfinished > 0)

    @property
    def is_expiring(self) -> bool:
        """Whether the stream has an expiry and is not a queue, like the streams in
        which RQ keeps results."""
        stream = self.stream
        return not (stream.expire_ms is None or stream.groups or self.needs_attention)

    def add(self, status: GroupStatus) -> None:
        self.state = min(self.state, status.state)
        self.needs_attention |= status.needs_attention
        self.waiting = max(self.waiting, status.waiting)
        if status.waiting and holds_up(status.name.decode()):
            self.held_up = max(
                self.held_up, status.waiting - status.paused_keys.waiting
            )
        self.in_progress += status.in_progress
        self.retrying += status.delayed
        if status.group.settings.group_failing_ms:
            self.routine_retries += status.paused_keys.retrying
        else:
            self.routine_retries += status.delayed

        self.paused_groups += status.group.paused
        self.paused_keys += status.paused_keys.keys
        self.paused_jobs += status.paused_keys.jobs
        self.is_at_limit |= status.is_full
        self.is_full_of_paused_jobs |= status.is_full_of_paused_jobs
        # A trim deletes the same jobs for every group.
        self.trimmed_hour = max(self.trimmed_hour, status.trimmed_hour)
        self.beyond_maxlen = max(self.beyond_maxlen, status.beyond_maxlen)
        if status.group.settings.group_max_age_ms or status.group.activity.expired:
            self._add_expiries(status)

        self.first_wait_ms = max(self.first_wait_ms, status.first_wait_ms)
        late_ms = status.group.settings.group_late_ms
        wait_ms = unexpected_wait(status.first_wait_ms, late_ms)
        self.unexpected_wait_ms = max(self.unexpected_wait_ms, wait_ms)
        self.overdue_run_ms = max(self.overdue_run_ms, status.overdue_run_ms)

        self.dead_letters += status.dead_letters
        if status.oldest_ms:
            self.oldest_ms = min(self.oldest_ms or status.oldest_ms, status.oldest_ms)
        if not self.group_count or status.finished_rate < self.finished_rate:
            self.finished_rate = status.finished_rate
        self.group_count += 1

    def _add_expiries(self, status: GroupStatus) -> None:
        """Keep the figures of the group in which max-age-ms has dropped the most jobs.

        The recent jobs are the most of those added, finished and dropped. Their sum
        would count a job twice, since a worker may acknowledge an expired job.
        """
        stream, expired = self.stream, status.recently_expired
        if expired >= self.recently_expired:
            earlier = stream.ledger.rates.hour(stream.number, RECENT_MINUTES)
            added = sum(earlier) + _added_in_this_minute(stream)
            self.recently_expired = expired
            self.recent_jobs = max(added, status.recently_finished, expired)

    def add_unread(self, now_ms: int, wall_ahead_ms: int, *, holds_tasks: bool) -> None:
        """Fill in the row of a stream without groups. All its entries count as waiting,
        unless it is a log of events, such as BullMQ keeps beside each queue."""
        if holds_tasks or not self.stream.key.endswith(b":events"):
            self.waiting = self.stream.length

        if holds_tasks:
            self.state, self.needs_attention = State.NOGROUP, True
            self.held_up = self.waiting
            first = next_known(self.stream, 0) or self.stream.nodes[0].first
            self.oldest_ms = max((first >> 64) - wall_ahead_ms, 1)
            if timed := first_timestamp_id(self.stream):
                self.first_wait_ms = max(now_ms + wall_ahead_ms - (timed >> 64), 0)
                self.unexpected_wait_ms = self.first_wait_ms

    def add_hour(self, finished: Sequence[int]) -> None:
        """Use the per-minute counts of the group that finished the fewest entries."""
        if not self.finished_hour or sum(finished) < sum(self.finished_hour):
            self.finished_hour = finished

    def keep(self, status: GroupStatus) -> None:
        """Keep the group for display if it is among the worst."""
        self.groups.append(status)
        if len(self.groups) >= 2 * _GROUPS_MAX:
            self.groups = self.worst()

    def worst(self) -> list[GroupStatus]:
        return sorted(self.groups, key=_group_order)[:_GROUPS_MAX]


def _added_in_this_minute(stream: Stream) -> int:
    moved = stream.ledger.rates.moved
    return stream.entries_added - moved.get(stream, stream.entries_added)


def _is_full_outside_groups(stream: Stream) -> bool:
    """Whether MAX-BACKLOG is reached by the scheduled jobs, or by the entries of a
    stream without groups."""
    scheduled = 0 if stream.schedule is None else stream.schedule.length
    unread = 0 if stream.groups else stream.length
    return 0 < stream.settings.max_backlog <= max(scheduled, unread)


def _has_just_refused(stream: Stream, now_ms: int) -> bool:
    """Whether the present MAX-BACKLOG has refused a job within the last minute."""
    if stream.last_refusal is None:
        return False
    refused_ms, limit = stream.last_refusal
    return limit == stream.settings.max_backlog and now_ms < refused_ms + MINUTE_MS


def _group_order(status: GroupStatus) -> tuple[int, int, int, bytes]:
    return status.state, -status.beyond_maxlen, -status.waiting, status.group.name


class Sums:
    """Totals over all rows."""

    def __init__(self) -> None:
        self.streams = self.retrying = self.paused_keys = self.paused_jobs = 0
        self.waiting = self.in_progress = self.dead_letters = self.oldest_ms = 0
        self.added_rate = self.finished_rate = 0.0
        self.scheduled = self.first_wait_ms = self.overdue_run_ms = 0
        self.unexpected_wait_ms = self.trimmed_hour = 0
        self.full_backlogs = self.paused_backlogs = 0
        self.recently_refused = self.unexpected_expired = 0

    def add(self, row: StreamRow) -> None:
        self.streams += 1
        self.retrying += row.retrying
        self.paused_keys += row.paused_keys
        self.paused_jobs += row.paused_jobs
        self.waiting += row.backlog
        self.in_progress += row.in_progress
        self.dead_letters += row.dead_letters

        self.first_wait_ms = max(self.first_wait_ms, row.first_wait_ms)
        self.unexpected_wait_ms = max(self.unexpected_wait_ms, row.unexpected_wait_ms)
        self.overdue_run_ms = max(self.overdue_run_ms, row.overdue_run_ms)

        self.trimmed_hour += row.trimmed_hour
        self.full_backlogs += int(row.is_full)
        self.paused_backlogs += int(row.is_full_of_paused_jobs)
        self.recently_refused += row.recently_refused
        if expired := row.recently_expired:
            self.unexpected_expired += unexpected_expiries(expired, row.recent_jobs)

        if row.stream.schedule is not None:
            self.scheduled += row.stream.schedule.length
        self.added_rate += row.added_rate
        self.finished_rate += row.finished_rate
        if row.oldest_ms:
            self.oldest_ms = min(self.oldest_ms or row.oldest_ms, row.oldest_ms)


class Hours:
    """Sums per-minute counts. Adding them in batches is several times faster."""

    def __init__(self) -> None:
        self._hours: list[Sequence[int]] = [[0] * MINUTES]

    def add(self, hour: Sequence[int]) -> None:
        if hour:
            self._hours.append(hour)
            if len(self._hours) > _HOURS_MAX:
                self._hours = [self.total()]

    def total(self) -> Sequence[int]:
        return list(map(sum, zip(*self._hours, strict=True)))
