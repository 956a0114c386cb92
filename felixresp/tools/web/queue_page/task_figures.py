"""What a queue's page shows of its tasks. Refreshes share one reading for a while."""

from __future__ import annotations

from asyncio import to_thread
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from felixresp.client.errors import ReplyError
from felixresp.clock import seconds
from felixresp.engine.rates import MINUTE_MS, MINUTES
from felixresp.tools.queries.history import oldest_records
from felixresp.tools.queries.jobs import SUCCEEDED
from felixresp.tools.queries.reports.task_stats import (
    Percentiles,
    TaskRow,
    read_tasks,
    run_percentiles,
    tasks_request,
)
from felixresp.tools.web.queue_view import QueueView
from felixresp.tools.web.visit import Visit

REUSED_S = 30


@dataclass(frozen=True, slots=True)
class TaskFigures:
    read_s: float
    history_since: int  # From when on every partition has its records; 0 if unknown.
    has_tasks: bool = False
    run: Percentiles = Percentiles(None, None)  # noqa: RUF009  # It is immutable.
    failing: Sequence[TaskRow] = ()
    failed_by_minute: Mapping[int, int] = field(default_factory=dict)  # By Unix minute.
    failed_rate: float = 0  # Failed attempts per minute.

    def failed(self, until_ms: int) -> Sequence[int]:
        """Return the failed attempts in each minute of the hour that ends then."""
        end = round(until_ms / MINUTE_MS)
        return [self.failed_by_minute.get(at, 0) for at in range(end - MINUTES, end)]


async def read_task_figures(
    visit: Visit, queue: QueueView, *, may_reuse: bool
) -> TaskFigures:
    """Read the queue's task figures, without those that the server or the user
    lacks."""
    name = f"task figures {queue.values}"
    figures = visit.session.cache.use(name) if may_reuse else None
    if isinstance(figures, TaskFigures) and seconds() < figures.read_s + REUSED_S:
        return figures

    keys = queue.keys if queue.counts.get(SUCCEEDED) else ()
    since = max(await visit.session.server.run(oldest_records(keys)), default=0)
    figures = TaskFigures(seconds(), since)
    with suppress(ReplyError):
        reply = await visit.ask(*tasks_request(queue.key))
        # Thousands of tasks take a second to read, which must not hold up other pages.
        figures = await to_thread(_sum_up_tasks, reply, queue.group, since)

    visit.session.cache.keep(name, figures)
    return figures


def _sum_up_tasks(reply: Any, group: bytes, history_since: int) -> TaskFigures:
    tasks = read_tasks(reply)
    rows = [row for row in tasks.rows if row.group == group]
    failed = Counter[int]()
    for row in rows:
        failed.update(row.failed_by_minute)

    minute, elapsed_ms = divmod(tasks.now, MINUTE_MS)
    return TaskFigures(
        seconds(),
        history_since,
        has_tasks=bool(rows),
        run=run_percentiles(rows),
        failing=[row for row in rows if row.needs_attention],
        failed_by_minute=failed,
        failed_rate=failed[minute] + failed[minute - 1] * (1 - elapsed_ms / MINUTE_MS),
    )
