"""Wording for the statistics of tasks."""

from __future__ import annotations

from felixresp.engine.groups.dlq.reasons import masked
from felixresp.job_format import GROUP
from felixresp.text.escaping import printable, reason_line
from felixresp.text.formatting import age, counted, number, to_minute
from felixresp.tools.queries.reports.task_stats import TaskRow, Tasks

_RESET = "the last start or failover"
EARLIER = "Jobs that failed before then may still be retrying or dead"
HOW_COUNTED = (
    "A job is counted under the name in its field task, once a worker has taken it."
    " The task API and Celery on felixresp:// set that field."
)


def task_name(row: TaskRow) -> str:
    return "All other tasks" if row.queue is None else printable(row.task)


def task_queue(row: TaskRow) -> str:
    """The queue, and the group unless it is the usual one."""
    if row.queue is None or row.group is None:
        return "any"
    group = printable(row.group)
    return printable(row.queue) + ("" if group == GROUP else f" ({group})")


def tasks_headline(found: Tasks, queue: bytes | None = None) -> str:
    where = f" in {printable(queue)}" if queue else ""
    if found.failing:
        return f"{counted(len(found.failing), 'task is', 'tasks are')} failing{where}"
    if found.rows:
        return f"No task is failing{where}"
    when = "in the last day" if found.is_whole_day else f"since {_RESET}"
    return f"No task has run{where} {when}"


def tasks_period(found: Tasks) -> str:
    """Say what the figures cover."""
    why = "" if found.is_whole_day or not found.rows else f", {_RESET}"
    text = f"Counted since {to_minute(found.since, found.now)} UTC{why}."
    if not found.shards_down:
        return text
    down = counted(found.shards_down, "shard is", "shards are")
    return f"{text} {down} down, so some jobs are missing."


def outage_period(row: TaskRow, now: int) -> str:
    """Say when the outage was, as ``Failing since 02:14``; empty without one."""
    outage = row.outage
    if outage is None:
        return ""
    since = to_minute(outage.since, now)
    if not outage.is_over:
        return f"Failing since {since}"
    return f"Failed from {since} to {to_minute(outage.until, outage.since)}"


def outage_size(row: TaskRow, now: int) -> str:
    assert row.outage is not None
    failed, attempts = row.outage.failed, row.outage.failed + row.outage.done
    text = f"{number(failed)} of {counted(attempts, 'attempt')} failed"
    if row.outage.is_over:
        return f"{text}."
    paused = ", for a key that is paused" if row.is_key_paused else ""
    return f"{text}, the last {age(now - row.last_failed, 1)} ago{paused}."


def task_reason(row: TaskRow) -> str:
    return reason_line(row.reason) or ("No reason given" if row.failed else "")


def is_last_reason_typical(row: TaskRow) -> bool:
    """Whether the last error is an example of the commonest pattern."""
    return masked(row.last_reason) == row.reason


def duration(ms: int | None) -> str:
    """Format as ``45 ms``, ``1.3 s`` or ``2 min``: a histogram is no more exact."""
    if ms is None:
        return "\N{EN DASH}"
    if ms < 995:
        return f"{float(f'{ms:.2g}'):.0f} ms" if ms else "<1 ms"
    for unit_ms, below, name in ((1000, 99, "s"), (60_000, 99, "min")):
        if ms < unit_ms * below:
            return f"{ms / unit_ms:.2g} {name}"
    return f"{ms / 3_600_000:.2g} h" if ms < 48 * 3_600_000 else age(ms, 1)
