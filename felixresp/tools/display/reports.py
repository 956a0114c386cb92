"""Wording for all workers and all cron schedules."""

from __future__ import annotations

from collections.abc import Sequence

from felixresp.job_format import queue_of
from felixresp.text.escaping import printable, reason_line
from felixresp.text.formatting import age, counted, due, number, timestamp
from felixresp.tools.queries.reports.cron import CronRow
from felixresp.tools.queries.reports.workers import QUEUES_MAX, Roster

_QUEUES = 3
_OUTCOMES = {"skipped": "skipped ", "unknown": "ran or skipped "}


def queue_name(key: bytes) -> str:
    return printable(queue_of(key))


def shards_down(count: int) -> str:
    shards = counted(count, "shard is", "shards are")
    return f"{shards} down, and {'its' if count == 1 else 'their'} queues are left out."


def roster_summary(roster: Roster) -> str:
    if not roster.names:
        return "No workers"
    workers = counted(len(roster.names), "worker")
    if not roster.busy:
        return f"{workers}, idle"
    busy = (
        workers
        if roster.busy == len(roster.names)
        else f"{number(roster.busy)} of {workers}"
    )
    return f"{counted(roster.running, 'job')} running on {busy}"


def queue_names(queues: Sequence[bytes], count: int = _QUEUES) -> str:
    shown, more = ", ".join(map(printable, queues[:count])), len(queues[count:])
    if len(queues) >= QUEUES_MAX:
        return f"{shown} and at least {more} more" if more else f"{shown}, …"
    return f"{shown} and {more} more" if more else shown


def last_run(row: CronRow, now: int) -> str:
    if not row.last:
        return "None known"
    outcome = _OUTCOMES.get(row.last_outcome, "")
    return f"{timestamp(row.last, now)}, {outcome}{age(now - row.last, 1)} ago"


def last_failure(row: CronRow) -> str:
    """Say how the last run has failed; empty if it has not."""
    if not row.last_state:
        return ""
    what = "died" if row.last_state == "dead" else f"is {row.last_state}"
    reason = reason_line(row.last_reason)
    return f"Last run {what}: {reason}" if reason else f"Last run {what}"


def next_run(row: CronRow, now: int) -> str:
    return due(row.next, now) if row.next else "Stopped: see the server's log"


def run_effect(row: CronRow, now: int) -> str:
    text = "One more job is enqueued, even if the last run is still waiting."
    return f"{text} The next run stays at {due(row.next, now)}." if row.next else text


def schedule_name(row: CronRow) -> str:
    """The name of a task's schedule repeats its line and zone, which are left out."""
    if not row.name.startswith(b"task:"):
        return printable(row.name)
    return printable(row.name[5:].replace(b" %b %b" % (row.line, row.tz), b"", 1))
