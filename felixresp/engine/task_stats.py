"""Counts and times of the last day for each group and task name, in bounded memory.

Nothing here is stored. groups/stats/task_runs.py does the counting as jobs run.
"""

from __future__ import annotations

from array import array
from collections import OrderedDict
from collections.abc import Callable
from operator import add
from typing import TYPE_CHECKING, Final

from felixresp.engine.rates import MINUTE_MS

if TYPE_CHECKING:
    from felixresp.engine.groups.group import Group

HOUR_MS: Final = 60 * MINUTE_MS
HOURS: Final = 24  # The hours that are kept besides the current one.
BUCKETS: Final = 88  # Buckets in a histogram. The last one begins at 9.3 days.
# Offsets of the four parts of Hour.counts: jobs done in each minute, jobs failed in
# each minute, a histogram of run times, and a histogram of waiting times.
DONE: Final = 0
FAILED: Final = 60
RUN: Final = 120
WAIT: Final = RUN + BUCKETS
_ZEROS: Final = bytes(4 * (WAIT + BUCKETS))

NAME_BYTES: Final = 200
NAMES_MAX: Final = 1000  # In one XTASKS request, or its list of names.
BYTES_MAX: Final = 64 * 1024 * 1024
# Upper bounds for the memory of a Task, an Hour and an hour's reasons, assuming the
# longest names and reasons.
_TASK_BYTES: Final = 1600
_HOUR_BYTES: Final = 1600
_REASONS_BYTES: Final = 1000
_REASONS_MAX: Final = 3


def bucket_of(ms: int) -> int:
    """Return the histogram bucket of a duration.

    Up to 6 ms each millisecond has a bucket. Above that, each doubling has three.
    """
    doublings = 0
    while ms >= 96:
        ms >>= 4
        doublings += 4
    while ms >= 6:
        ms >>= 1
        doublings += 1
    return min(3 * doublings + max(ms, 0), BUCKETS - 1)


def bucket_start(bucket: int) -> int:
    return bucket if bucket < 6 else (3 + bucket % 3) << (bucket // 3 - 1)


def has_recovered(failed_ms: int, done_ms: int, now_ms: int) -> bool:
    """Whether a task's latest job was done, and its last failure is some time ago."""
    return failed_ms < min(done_ms, now_ms - MINUTE_MS)


class Hour:
    __slots__ = ("counts", "dead", "number", "reasons", "run_ms")

    def __init__(self, number: int) -> None:
        self.number = number
        self.counts = array("I", _ZEROS)
        self.dead = 0
        self.run_ms = 0  # The sum of the run times.
        # The counts of the most common failure reasons, by their pattern.
        self.reasons: dict[bytes, int] | None = None

    def add_reason(self, pattern: bytes, count: int) -> None:
        """Count failures with this pattern of reason.

        When the table is full, a new pattern replaces the rarest, whose count is
        dropped. So a count may be too low, but never too high.
        """
        if self.reasons is None:
            self.reasons = {}
        reasons = self.reasons
        if pattern not in reasons and len(reasons) == _REASONS_MAX:
            del reasons[min(reasons, key=reasons.__getitem__)]
        reasons[pattern] = reasons.get(pattern, 0) + count


class Task:
    """The statistics of one task name in one group.

    A Task without a group is a database's overflow: it sums up the tasks that were
    evicted, and the jobs whose task name is not known.
    """

    __slots__ = (
        "done_ms", "failed_key", "failed_ms", "group", "hours", "jobs", "name",
        "reason", "size",
    )  # fmt: skip

    def __init__(self, group: Group | None, name: bytes) -> None:
        self.group = group
        self.name = name
        self.hours: list[Hour] = []  # The hours with any activity, oldest first.
        self.jobs = 0  # The number of first deliveries.
        # When a job last succeeded, and when one last failed.
        self.done_ms = self.failed_ms = 0
        self.reason = b""  # The reason of the latest failure.
        self.failed_key = b""  # The ordering key of the job that failed last.
        self.size = 0  # The bytes that TaskStats.size counts for this task.

    def hour(self, number: int) -> Hour:
        """Find or add the hour with this number, and drop hours that are too old."""
        hours = self.hours
        at = len(hours)
        while at and hours[at - 1].number >= number:
            at -= 1
            if hours[at].number == number:
                return hours[at]

        hour = Hour(number)
        hours.insert(at, hour)
        while hours[0].number < hours[-1].number - HOURS:
            del hours[0]
        return hour

    def absorb(self, other: Task) -> None:
        """Add the statistics of an evicted task to this one."""
        for theirs in other.hours:
            hour = self.hour(theirs.number)
            hour.counts = array("I", map(add, hour.counts, theirs.counts, strict=False))
            hour.dead += theirs.dead
            hour.run_ms += theirs.run_ms
            for pattern, count in (theirs.reasons or {}).items():
                hour.add_reason(pattern, count)

        self.done_ms = max(self.done_ms, other.done_ms)
        if other.failed_ms > self.failed_ms:
            self.failed_ms, self.reason = other.failed_ms, other.reason


class TaskStats:
    """The tasks of all groups, as a segmented LRU cache.

    A task stays in the probation segment until its second job, and then moves to the
    protected one. So a flood of names that occur only once evicts other such names, and
    a new task still gets in.
    """

    def __init__(self, now: Callable[[], int]) -> None:
        self.now = now  # The time of the current command.
        self.since_ms = 0
        self.bytes_max = BYTES_MAX
        self.size = 0
        self.overflow: dict[int, Task] = {}  # By database.
        self._probation: OrderedDict[Task, None] = OrderedDict()
        self._protected: OrderedDict[Task, None] = OrderedDict()

    def tasks(self) -> list[Task]:
        return [*self._protected, *self._probation]

    def task(self, group: Group, name: bytes | None) -> Task:
        """Find or add a task; None is for a name that is not known."""
        if name is None:
            return self._overflow_of(group)
        tasks = group.activity.tasks
        assert tasks is not None
        task = tasks.get(name)
        if task is None:
            task = tasks[name] = Task(group, name)
            self._probation[task] = None
        return task

    def note_job(self, task: Task) -> None:
        task.jobs += 1
        if task.jobs == 2:
            del self._probation[task]
            self._protected[task] = None
        elif task.jobs > 2:
            self._protected.move_to_end(task)

    def hour(self, task: Task, now_ms: int) -> Hour:
        """Find or add the task's current hour. Call trim() afterwards."""
        number, hours = now_ms // HOUR_MS, task.hours
        if hours and hours[-1].number == number:
            return hours[-1]
        hour = task.hour(number)
        self.resize(task)
        return hour

    def resize(self, task: Task) -> None:
        """Count the task's memory, and mark it as used."""
        if task.group is None:
            return
        size = _TASK_BYTES
        for hour in task.hours:
            size += _HOUR_BYTES + (0 if hour.reasons is None else _REASONS_BYTES)
        self.size += size - task.size
        task.size = size
        self._segment(task).move_to_end(task)

    def trim(self) -> None:
        """Evict tasks until the rest fit, adding their counts to the overflow Task."""
        while self.size > self.bytes_max:
            from_probation = 4 * len(self._probation) > len(self._protected)
            task = next(iter(self._probation if from_probation else self._protected))
            group = task.group
            assert group is not None and group.activity.tasks is not None  # noqa: PT018

            del group.activity.tasks[task.name]
            # An emptied dict keeps its memory, so replace it.
            if not group.activity.tasks:
                group.activity.tasks = {}

            self._remove(task)
            self._overflow_of(group).absorb(task)

    def forget(self, group: Group) -> None:
        """Drop the tasks of a group that is gone."""
        tasks, group.activity.tasks = group.activity.tasks, None
        if tasks is not None:
            for task in tasks.values():
                self._remove(task)

    def swap(self, first: int, second: int) -> None:
        other = {first: second, second: first}
        self.overflow = {other.get(db, db): task for db, task in self.overflow.items()}

    def _remove(self, task: Task) -> None:
        del self._segment(task)[task]
        self.size -= task.size

    def _segment(self, task: Task) -> OrderedDict[Task, None]:
        return self._probation if task.jobs < 2 else self._protected

    def _overflow_of(self, group: Group) -> Task:
        db = group.stream.db
        if db not in self.overflow:
            self.overflow[db] = Task(None, b"")
        return self.overflow[db]
