"""The reply of XTASKS as one row for each task, with percentiles and its outage."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import accumulate, compress, count
from operator import attrgetter
from typing import Any, NamedTuple

from felixresp.client.reply_maps import named
from felixresp.engine.rates import MINUTE_MS
from felixresp.engine.task_stats import (
    HOUR_MS,
    HOURS,
    NAME_BYTES,
    NAMES_MAX,
    bucket_of,
    bucket_start,
    has_recovered,
)
from felixresp.tools.queries.connection import Arg
from felixresp.tools.queries.reports.outages import Outage, find_outage

_Row = Mapping[str, Any]
_JSON_KEYS = (
    "queue", "group", "task", "done", "failed", "dead", "run.p50", "run.p99",
    "wait.p50", "wait.p99", "outage", "reason", "last_failed", "last_reason",
    "done_by_minute", "failed_by_minute", "mean_run_by_hour",
)  # fmt: skip


class Percentiles(NamedTuple):
    p50: int | None
    p99: int | None


class TaskRow:
    """The statistics of one task.

    Times are in ms. The row without a queue sums up the tasks that got no row of their
    own. Some figures are computed only when they are used: a page shows few of many
    rows.
    """

    def __init__(self, parts: Sequence[_Row], now: int) -> None:
        latest = max(parts, key=lambda part: part["last-failed"])
        self._parts = parts
        self.queue: bytes | None = latest["queue"]
        self.group: bytes | None = latest["group"]
        self.task: bytes = latest["task"]
        self.last_failed: int = latest["last-failed"]
        self.last_reason: bytes = latest["last-reason"]
        self.dead: int = sum(part["dead"] for part in parts)

        # key-paused is about the key of the task's last failed job.
        self.is_key_paused = bool(latest["key-paused"])
        self._is_allowed_to_fail = all(part["failing-ms"] == 0 for part in parts)
        keys = (part["suspects-in"] for part in parts)
        # The key of a stream in which isolated jobs of the task wait to run one by one.
        self.suspects_in: bytes | None = next(filter(None, keys), None)

        # The keys are Unix minutes. For a task without failures, the done jobs may be
        # summed by quarter of an hour.
        self.done_by_minute = self._series("done")
        self.failed_by_minute = self._series("failed")
        self.done = sum(self.done_by_minute.values())
        self.failed = sum(self.failed_by_minute.values())

        last_done = max(part["last-done"] for part in parts)
        self.outage = find_outage(
            self.failed_by_minute,
            self.done_by_minute,
            has_recovered=has_recovered(self.last_failed, last_done, now),
        )

    @property
    def reason(self) -> bytes:
        """Return the commonest pattern: of the outage, if there is one."""
        counts = [one for part in self._parts for one in part["reasons"]]
        return _commonest_pattern(counts, self.outage)

    @cached_property
    def run(self) -> Percentiles:
        return _percentiles(self.run_histogram)

    @property
    def run_histogram(self) -> dict[int, int]:
        return self._series("run")

    @cached_property
    def wait(self) -> Percentiles:
        return _percentiles(self._series("wait"))

    @property
    def mean_run_by_hour(self) -> dict[int, int]:
        run_ms = self._series("run-ms")
        return {
            hour: run_ms.get(hour, 0) // runs
            for hour, runs in self._series("runs").items()
        }

    @property
    def is_failing(self) -> bool:
        return self.outage is not None and not self.outage.is_over

    @property
    def needs_attention(self) -> bool:
        """Tell whether it is failing in a queue whose failing-ms is not 0, and last
        failed for a key that is not paused."""
        return self.is_failing and not (self._is_allowed_to_fail or self.is_key_paused)

    @property
    def is_cut(self) -> bool:
        """Tell whether ``task`` is only the start of a long name."""
        return len(self.task) > NAME_BYTES

    def _asdict(self) -> dict[str, Any]:
        return {name.replace(".", "_"): attrgetter(name)(self) for name in _JSON_KEYS}

    def _series(self, name: str) -> dict[int, int]:
        first, *others = (_parse_counts(part[name]) for part in self._parts)
        for other in others:
            for key, value in other.items():
                first[key] = first.get(key, 0) + value
        return dict(sorted(first.items())) if others else first


@dataclass(frozen=True, slots=True)
class Tasks:
    now: int
    since: int  # Since when every shard has counted.
    shards_down: int
    rows: Sequence[TaskRow]

    @property
    def is_whole_day(self) -> bool:
        return self.now - self.since >= HOURS * HOUR_MS

    @property
    def failing(self) -> Sequence[TaskRow]:
        return [row for row in self.rows if row.is_failing]

    @property
    def is_alarming(self) -> bool:
        """Tell whether a task is failing, other than for a paused key."""
        return any(not row.is_key_paused for row in self.failing)

    @property
    def needing_attention(self) -> Sequence[TaskRow]:
        return [row for row in self.rows if row.needs_attention]

    @property
    def outages(self) -> Sequence[TaskRow]:
        """Return the tasks that have or had an outage, worst first."""
        return sorted(
            [row for row in self.rows if row.outage], key=_severity, reverse=True
        )


NO_TASKS = Tasks(0, 0, 0, ())


def _severity(row: TaskRow) -> tuple[int, ...]:
    in_outage = row.outage.failed if row.outage else 0
    return row.is_failing, in_outage, row.dead, row.failed, row.done


# The highest comes first, and the name breaks ties.
SORTS: Mapping[str, Callable[[TaskRow], Any]] = {
    "failing": _severity,
    "name": lambda _: 0,
    "done": lambda row: row.done,
    "failed": lambda row: row.failed,
    "dead": lambda row: row.dead,
    "run-p50": lambda row: row.run.p50 or 0,
    "run-p99": lambda row: row.run.p99 or 0,
    "wait-p50": lambda row: row.wait.p50 or 0,
    "wait-p99": lambda row: row.wait.p99 or 0,
}


def tasks_request(queue: bytes | None, *tasks: bytes) -> Sequence[Arg]:
    of_queue = () if queue is None else ("QUEUE", queue)
    return "XTASKS", *of_queue, *(word for task in tasks for word in ("TASK", task))


def failed_request(queue: bytes | None) -> Sequence[Arg]:
    """Build the request for the names of the tasks that may be failing, or of all in
    ``queue`` that have failed.

    Their rows take a second request, since shards without a failure have some of the
    done jobs.
    """
    return *tasks_request(queue), "FAILED" if queue else "FAILING"


def failed_names(reply: Any) -> Sequence[bytes]:
    """Read the names in a reply to FAILED or FAILING, as many as a request takes."""
    counts = Counter[bytes]()
    for name, failures in named(reply)["names"]:
        counts[name] += failures
    return [name for name, _ in counts.most_common(NAMES_MAX)]


def read_tasks(reply: Any, sort: str = "failing") -> Tasks:
    """Parse the reply of XTASKS into one row for each task.

    A router sends a task once for each shard that has some of its partitions.
    """
    found = named(reply)
    parts: dict[tuple[bytes, ...], list[_Row]] = {}
    for row in map(named, found["rows"]):
        parts.setdefault((row["queue"], row["group"], row["task"]), []).append(row)
    rows = [TaskRow(each, found["now"]) for each in parts.values()]
    rows.sort(key=lambda row: (row.task, row.queue or b"", row.group or b""))
    rows.sort(key=SORTS[sort], reverse=True)
    return Tasks(found["now"], found["since"], found["shards-down"], rows)


def by_period(
    by_minute: Mapping[int, int], now: int, minutes: int, periods: int
) -> Sequence[int]:
    """Return the sums of the last ``periods``, the current one included."""
    sums = [0] * periods
    first = now // MINUTE_MS // minutes + 1 - periods
    for minute, value in by_minute.items():
        if (at := minute // minutes - first) >= 0:
            sums[min(at, periods - 1)] += value
    return sums


def _parse_counts(text: bytes) -> dict[int, int]:
    """Parse runs such as ``5:1,2 9:3``: a first key, and the counts of it and of the
    following keys. Converting the text to JSON makes that several times faster."""
    counts: dict[int, int] = {}
    if text:
        words = b"[[%b]]" % text.replace(b":", b",").replace(b" ", b"],[")
        for first, *values in json.loads(words.decode()):
            counts.update(compress(zip(count(first), values), values))
    return counts


def run_percentiles(rows: Sequence[TaskRow]) -> Percentiles:
    """Return the percentiles of the runs of all these tasks."""
    total = Counter[int]()
    for row in rows:
        total.update(row.run_histogram)
    return _percentiles(dict(sorted(total.items())))


def _percentiles(histogram: Mapping[int, int]) -> Percentiles:
    return Percentiles(_percentile(histogram, 50), _percentile(histogram, 99))


def _percentile(histogram: Mapping[int, int], percent: int) -> int | None:
    """Return the middle of the bucket that the percentile falls in."""
    total = sum(histogram.values())
    for start, below in zip(histogram, accumulate(histogram.values()), strict=True):
        if 100 * below >= percent * total:
            return (start + bucket_start(bucket_of(start) + 1)) // 2
    return None


def _commonest_pattern(
    counts: Sequence[tuple[int, bytes, int]], outage: Outage | None
) -> bytes:
    """Return the commonest pattern of the outage, or of all failures.

    Counts are by the hour. Each pattern's usual count, from the hours outside the
    outage, is subtracted, so that the usual failures do not outnumber those of a short
    outage.
    """
    inside = Counter[bytes]()
    outside = Counter[bytes]()
    hours_inside = set()
    hours_outside = set()

    for minute, pattern, failures in counts:
        start = minute * MINUTE_MS
        if not outage or outage.since - HOUR_MS < start < outage.until:
            inside[pattern] += failures
            hours_inside.add(minute)
        else:
            outside[pattern] += failures
            hours_outside.add(minute)

    weight = len(hours_inside) / max(len(hours_outside), 1)
    return max(inside, key=lambda one: inside[one] - weight * outside[one], default=b"")
