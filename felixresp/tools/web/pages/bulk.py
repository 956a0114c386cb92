"""Change many jobs: count the selection, ask once, show the progress and the account.

Counting and changing go on between requests, so that they work for any number of jobs.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Coroutine, Mapping
from secrets import token_urlsafe
from typing import NamedTuple

from felixresp.client.errors import ReplyError
from felixresp.clock import SystemClock
from felixresp.tools.display import bulk
from felixresp.tools.display.escaping import printable, reason_line
from felixresp.tools.display.formatting import counted, number
from felixresp.tools.display.jobs import content
from felixresp.tools.display.matches import Match, match_of
from felixresp.tools.queries.bulk.action import CHANGES, STATES_OF, Action
from felixresp.tools.queries.bulk.survey import Selection
from felixresp.tools.queries.jobs import Job
from felixresp.tools.web.access.sessions import ACTIONS_MAX
from felixresp.tools.web.backend import Backend, SignedOut, Unreachable
from felixresp.tools.web.pages.jobs import (
    QueueView,
    filter_values,
    read_filter,
    view_queue,
)
from felixresp.tools.web.visit import Flash, Message, Page, Redirect, Visit

WAIT_S = 2.0  # Then a request is answered with the progress.
_UNCHANGED = "Nothing was changed."
_GONE = Message(
    404,
    "This selection is no longer kept",
    "Select the jobs again. The server's log has every change that was made.",
)


class _Example(NamedTuple):
    """What the question shows of a job, which may be too large to keep."""

    content: str
    reason: str
    match: Match | None

    @classmethod
    def of(cls, job: Job, text: bytes) -> _Example:
        match = match_of(text, job.fields, job.reason) if text else None
        return cls(content(job.fields), reason_line(job.reason), match)


class _Plan:
    def __init__(
        self, queue: QueueView, action: Action, back: Mapping[str, object]
    ) -> None:
        self.queue, self.action, self.back = queue, action, back
        self.is_confirmed = self.is_ticked = False
        self.error = ""  # Of the counting.
        self.examples: list[_Example] = []
        self._task: asyncio.Task[None] | None = None

    @property
    def is_running(self) -> bool:
        return self._task is not None and not self._task.done()

    async def start(self, work: Coroutine[None, None, None]) -> None:
        self._task = asyncio.create_task(work)
        await asyncio.wait([self._task], timeout=WAIT_S)

    async def stop(self) -> None:
        """After the current batch, each of whose requests has a deadline."""
        if self._task is not None and self.is_running:
            self.action.is_stopped = True
            await asyncio.wait([self._task])

    async def count(self, server: Backend) -> None:
        selection = self.action.selection
        try:
            while not (selection.is_done or self.action.is_stopped):
                await server.run(selection.step())
            jobs = await server.run(selection.examples())
            self.examples = [_Example.of(job, selection.filter.text) for job in jobs]
        except (ReplyError, SignedOut, Unreachable) as error:
            self.error = bulk.explained(str(error) or "the server did not reply")

    async def change(self, server: Backend) -> None:
        for step in self.action.steps():
            try:
                await server.run(step)
            except (SignedOut, Unreachable) as error:
                self.action.lose(str(error) or "the server did not reply")


async def select(visit: Visit) -> Redirect | Message:
    queue, filter_ = await view_queue(visit), read_filter(visit)
    do, state = visit.text("do"), visit.text("state")
    if do not in CHANGES or state not in STATES_OF[do]:
        raise ValueError(do)
    if CHANGES[do] not in queue.allowed:
        text = f"User {visit.session.user or 'default'} needs the permission @manage."
        return Message(403, "Read-only access", text)
    back = {**queue.values, "state": state, **filter_values(filter_)}
    given = (name for name in ("q", "task", "pattern") if name in visit.values)
    if any(not visit.text(name).strip() for name in given):
        text = "A filter is empty. Select the jobs again."
        return Redirect("jobs", back, Flash(_UNCHANGED, text, is_bad=True))
    selection = Selection(queue.keys, queue.group, [state], filter_)
    if is_ticked := visit.text("which") != "match":
        selection = _ticked(visit, queue, state)
        if not selection.count:
            text = "Select some jobs, or all that match."
            return Redirect("jobs", back, Flash("Nothing was selected.", text))
    plans = visit.session.actions
    running = [id_ for id_, plan in plans.items() if plan.is_running]
    if len(running) == ACTIONS_MAX:
        text = f"{ACTIONS_MAX} actions are in progress: wait for one, or stop it."
        return Redirect("jobs", back, Flash(_UNCHANGED, text, is_bad=True))
    for id_ in running:
        plans.use(id_)  # So another makes room.
    plans.keep(
        id_ := token_urlsafe(12), plan := _Plan(queue, Action(do, selection), back)
    )
    plan.is_ticked = is_ticked
    await plan.start(plan.count(visit.session.server))
    return Redirect("bulk", {"id": id_})


def _ticked(visit: Visit, queue: QueueView, state: str) -> Selection:
    """A row's value is its ID, a space, and what its key has after the queue's name."""
    jobs = []
    for value in dict.fromkeys(visit.names("job")):
        id_, _, suffix = value.partition(b" ")
        if queue.key + suffix not in queue.keys or not re.fullmatch(rb"\d+-\d+", id_):
            raise ValueError(value)
        jobs.append(Job(id_, key=queue.key + suffix))
    return Selection.of(queue.group, state, jobs)


async def show(visit: Visit) -> Page | Redirect | Message:
    plan = visit.session.actions.use(visit.text("id"))
    if not isinstance(plan, _Plan):
        return _GONE
    if not plan.is_running and (note := _ending(plan)):
        return Redirect("jobs", plan.back, note)
    action, selection, queue = plan.action, plan.action.selection, plan.queue
    where = printable(queue.key)
    if len(queue.keys) > 1:
        where += f", {counted(len(queue.keys), 'partition')}"
    title = bulk.question(action.change, selection)
    if plan.is_running and not plan.is_confirmed:
        title = f"Counting: {number(selection.count)} match so far"
    context = {
        "queue": queue,
        "id": visit.text("id"),
        "title": title if plan.is_running else f"{title}?",
        "rows": [
            ("Queue", where),
            *([("Selection", "The ticked rows")] if plan.is_ticked else []),
            *bulk.filter_rows(selection.filter),
            ("Effect", bulk.effect(action.change, selection)),
            ("Not affected", bulk.scope(selection)),
        ],
        "examples": plan.examples,
        "button": bulk.command(action.change, selection.count),
        "is_destructive": action.change != "run",
        "is_running": plan.is_running,
        "is_confirmed": plan.is_confirmed,
        "total": selection.count,
        "reached": selection.count - action.left,
        "back": plan.back,
    }
    # Without a request, which could wait for a shard that is down.
    now = SystemClock().wall_ms()
    if plan.is_running:
        return Page("jobs/bulk.html", context, now, refresh_s=1, reload_s=1)
    return Page("jobs/bulk.html", context, now)


def _ending(plan: _Plan) -> Flash | None:
    """None while the question is open."""
    action = plan.action
    if plan.is_confirmed:
        text = " ".join(bulk.remarks(action))
        return Flash(bulk.outcome(action), text, is_bad=not action.is_whole)
    if plan.error or action.is_stopped:
        return Flash(_UNCHANGED, code=plan.error, is_bad=bool(plan.error))
    if not action.selection.count:
        return Flash(_UNCHANGED, f"No {bulk.states(action.selection)} jobs match.")
    return None


async def answer(visit: Visit) -> Redirect | Message:
    """Confirm or stop. A second confirmation only shows the first one's outcome."""
    plan = visit.session.actions.use(visit.text("id"))
    if not isinstance(plan, _Plan):
        return _GONE
    if visit.text("stop"):
        await plan.stop()
    elif not (plan.is_running or _ending(plan)):
        plan.is_confirmed = True
        await plan.start(plan.change(visit.session.server))
    return Redirect("bulk", {"id": visit.text("id")})
