"""The reply of XTASKS as one row for each task, with percentiles and its outage."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Any

from felixresp.client.connection import Arg
from felixresp.client.outages import Outage, find_outage
from felixresp.client.reply_maps import named
from felixresp.engine.rates import MINUTE_MS
from felixresp.engine.task_stats import HOUR_MS, NAME_BYTES, bucket_of, bucket_start

_Row = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class TaskRow:
    """Times are in ms. Without a queue, it has all tasks that did not fit."""

    queue: bytes | None
    group: bytes | None
    task: bytes
    done: int
    failed: int
    dead: int
    run_p50: int | None
    run_p99: int | None
    wait_p50: int | None
    wait_p99: int | None
    outage: Outage | None
    reason: bytes  # The commonest pattern: of the outage, if there is one.
    last_failed: int
    last_reason: bytes
    # By Unix minute. Without failures, ``done`` may be by quarter of an hour.
    done_by_minute: dict[int, int]
    failed_by_minute: dict[int, int]
    mean_run_by_hour: dict[int, int]

    @property
    def is_failing(self) -> bool:
        return self.outage is not None and not self.outage.is_over

    @property
    def is_cut(self) -> bool:
        """Whether ``task`` is only the start of a long name."""
        return len(self.task) > NAME_BYTES


@dataclass(frozen=True, slots=True)
class Tasks:
    now: int
    since: int  # Since when every shard has counted.
    shards_down: int
    rows: Sequence[TaskRow]

    @property
    def failing(self) -> Sequence[TaskRow]:
        return [row for row in self.rows if row.is_failing]

    @property
    def outages(self) -> Sequence[TaskRow]:
        """The tasks that have or had one, worst first."""
        return sorted([row for row in self.rows if row.outage], key=_harm, reverse=True)


def _harm(row: TaskRow) -> tuple[int, ...]:
    in_outage = row.outage.failed if row.outage else 0
    return row.is_failing, in_outage, row.dead, row.failed, row.done


# The highest comes first, and the name breaks ties.
SORTS: Mapping[str, Callable[[TaskRow], Any]] = {
    "failing": _harm,
    "name": lambda _: 0,
    "done": lambda row: row.done,
    "failed": lambda row: row.failed,
    "dead": lambda row: row.dead,
    "run-p50": lambda row: row.run_p50 or 0,
    "run-p99": lambda row: row.run_p99 or 0,
    "wait-p50": lambda row: row.wait_p50 or 0,
    "wait-p99": lambda row: row.wait_p99 or 0,
}


def tasks_request(queue: bytes | None, task: bytes | None = None) -> Sequence[Arg]:
    of_queue = () if queue is None else ("QUEUE", queue)
    return "XTASKS", *of_queue, *(() if task is None else ("TASK", task))


def read_tasks(reply: Any, sort: str = "failing") -> Tasks:
    """A router sends a task once for each shard that has some of its partitions."""
    found = named(reply)
    parts: dict[tuple[bytes, ...], list[_Row]] = {}
    for row in map(named, found["rows"]):
        parts.setdefault((row["queue"], row["group"], row["task"]), []).append(row)
    rows = [_row(each, found["now"]) for each in parts.values()]
    rows.sort(key=lambda row: (row.task, row.queue or b"", row.group or b""))
    rows.sort(key=SORTS[sort], reverse=True)
    return Tasks(found["now"], found["since"], found["shards-down"], rows)


def by_period(
    by_minute: Mapping[int, int], now: int, minutes: int, count: int
) -> Sequence[int]:
    """The sums of the last ``count`` periods, the current one included."""
    sums, first = [0] * count, now // MINUTE_MS // minutes + 1 - count
    for minute, value in by_minute.items():
        if (at := minute // minutes - first) >= 0:
            sums[min(at, count - 1)] += value
    return sums


def _row(parts: Sequence[_Row], now: int) -> TaskRow:
    done, failed, run, wait, runs, run_ms = (
        _added([part[name] for part in parts])
        for name in ("done", "failed", "run", "wait", "runs", "run-ms")
    )
    latest = max(parts, key=lambda part: part["last-failed"])
    last_failed, last_done = latest["last-failed"], max(p["last-done"] for p in parts)
    has_recovered = last_failed < min(last_done, now - MINUTE_MS)
    outage = find_outage(failed, done, has_recovered=has_recovered)
    return TaskRow(
        queue=latest["queue"],
        group=latest["group"],
        task=latest["task"],
        done=sum(done.values()),
        failed=sum(failed.values()),
        dead=sum(part["dead"] for part in parts),
        run_p50=_percentile(run, 50),
        run_p99=_percentile(run, 99),
        wait_p50=_percentile(wait, 50),
        wait_p99=_percentile(wait, 99),
        outage=outage,
        reason=_reason([one for part in parts for one in part["reasons"]], outage),
        last_failed=last_failed,
        last_reason=latest["last-reason"],
        done_by_minute=done,
        failed_by_minute=failed,
        mean_run_by_hour={at: run_ms.get(at, 0) // n for at, n in runs.items()},
    )


def _added(texts: Sequence[bytes]) -> dict[int, int]:
    """Add up counts that are written as ``KEY:COUNT,NEXT KEY:COUNT``, by key."""
    counts: dict[int, int] = {}
    for item in b" ".join(texts).split():
        first, _, values = item.partition(b":")
        for key, count in enumerate(map(int, values.split(b",")), int(first)):
            if count:
                counts[key] = counts.get(key, 0) + count
    return dict(sorted(counts.items()))


def _percentile(histogram: Mapping[int, int], percent: int) -> int | None:
    """The middle of the bucket that it falls in."""
    total = sum(histogram.values())
    for start, count in zip(histogram, accumulate(histogram.values()), strict=True):
        if 100 * count >= percent * total:
            return (start + bucket_start(bucket_of(start) + 1)) // 2
    return None


def _reason(counts: Sequence[tuple[int, bytes, int]], outage: Outage | None) -> bytes:
    """Counts are by the hour. What an hour outside the outage has is subtracted, so
    that the usual failures do not outnumber those of a short outage."""
    inside, outside, hours = Counter[bytes](), Counter[bytes](), set()
    for minute, pattern, count in counts:
        start = minute * MINUTE_MS
        is_inside = not outage or outage.since - HOUR_MS < start < outage.until
        (inside if is_inside else outside)[pattern] += count
        hours.add((is_inside, minute))
    hours_inside = sum(is_inside for is_inside, _ in hours)
    weight = hours_inside / max(len(hours) - hours_inside, 1)
    return max(inside, key=lambda one: inside[one] - weight * outside[one], default=b"")
