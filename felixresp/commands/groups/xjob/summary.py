"""XJOB SCAN ... SUMMARY: count jobs by their task and the pattern of their reason."""

from __future__ import annotations

from collections.abc import Sequence

from felixresp.commands.context import Context
from felixresp.commands.groups.reason_patterns import Failure, Patterns
from felixresp.commands.groups.xjob.scan import PATTERN_COST, Job, task_of
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.intervention import job_reason
from felixresp.protocol.reply import Map, Reply

# At this many rows the call replies with a cursor, so no row is ever dropped.
_ROWS_MAX = 500


class Summary:
    def __init__(self) -> None:
        self._tasks: dict[bytes, Patterns] = {}
        self._row_count = 0

    @property
    def is_full(self) -> bool:
        return self._row_count >= _ROWS_MAX

    def add(self, ctx: Context, group: Group | None, jobs: Sequence[Job]) -> int:
        """Count the jobs, and return the work that it took."""
        by_task: dict[bytes, list[Failure]] = {}
        for job in jobs:
            reason, ms = b"", job.due_ms
            if group is not None and job.id in group.pending:
                reason = job_reason(group, job.id)
                first_ms = group.tally(job.id).first_ms
                ms = first_ms and ctx.to_wall_clock(first_ms)
            by_task.setdefault(task_of(job.entry), []).append((job.id, reason, b"", ms))

        distinct_reasons = 0
        for task, failures in by_task.items():
            patterns = self._tasks.get(task) or Patterns()
            self._tasks[task] = patterns
            self._row_count -= len(patterns)
            patterns.add(failures)
            self._row_count += len(patterns)
            distinct_reasons += len({failure[1] for failure in failures})
        return distinct_reasons * PATTERN_COST

    def rows(self) -> list[Reply]:
        return [
            Map(((b"task", task), *(pair for pair in row.pairs if pair[0] != b"cause")))
            for task, patterns in self._tasks.items()
            for row in patterns.rows(len(patterns))
        ]
