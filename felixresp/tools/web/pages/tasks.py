"""The page of tasks: which fail or are slow, and since when."""

from __future__ import annotations

from asyncio import to_thread
from collections.abc import Sequence
from contextlib import suppress

from felixresp.client.errors import ReplyError
from felixresp.tools.queries.connection import Arg
from felixresp.tools.queries.reports.task_stats import (
    NO_TASKS,
    SORTS,
    Tasks,
    failed_names,
    failed_request,
    read_tasks,
    tasks_request,
)
from felixresp.tools.web.visit import Page, Visit

ROWS = 50
_REFRESH_S = 15


async def tasks(visit: Visit) -> Page:
    key, task = visit.name("key") or None, visit.name("task") or None
    sort = visit.text("sort") if visit.text("sort") in SORTS else "failing"
    found = await _read(visit, tasks_request(key, *[task] if task else ()), sort)

    context = {
        "found": found,
        "elsewhere": () if found.rows else await visit.elsewhere(key),
        "alarm": found.is_alarming,
        "key": key,
        "task": task,
        "sort": sort,
        "skip": visit.skip,
        "rows": ROWS,
    }

    template = "task" if key and task and found.rows else "tasks"
    return Page(f"reports/{template}.html", context, found.now, refresh_s=_REFRESH_S)


async def failed_tasks(visit: Visit, key: bytes | None = None) -> Tasks:
    """Read the tasks that may be failing, or all in the queue ``key`` that have failed.
    Return none if the user may not run XTASKS."""
    with suppress(ReplyError):
        if names := failed_names(await visit.ask(*failed_request(key))):
            return await _read(visit, tasks_request(key, *names), "failing")
    return NO_TASKS


async def _read(visit: Visit, request: Sequence[Arg], sort: str) -> Tasks:
    """Ask for the tasks, and parse them in a thread: thousands take a second, which
    must not hold up other pages."""
    return await to_thread(read_tasks, await visit.ask(*request), sort)
