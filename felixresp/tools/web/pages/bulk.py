"""Change many jobs: count the selection, ask once, show the progress and the account.

Counting and changing go on between requests, so that they work for any number of jobs.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Coroutine, Mapping
from dataclasses import replace
from secrets import token_urlsafe

from felixresp.client.errors import ReplyError
from felixresp.clock import SystemClock
from felixresp.text.escaping import printable
from felixresp.text.formatting import counted, number
from felixresp.tools.display import bulk
from felixresp.tools.queries.bulk.action import CHANGES, STATES_OF, Action
from felixresp.tools.queries.bulk.other_groups import OtherGroups
from felixresp.tools.queries.bulk.survey import Selection
from felixresp.tools.queries.jobs import Job
from felixresp.tools.web import bulk_change
from felixresp.tools.web.access.sessions import ACTIONS_MAX
from felixresp.tools.web.backend import Backend, SignedOut, Unreachable
from felixresp.tools.web.key_filter import KEY_FIELDS, has_empty_key
from felixresp.tools.web.links import Link, Value
from felixresp.tools.web.question import Example, Question
from felixresp.tools.web.queue_page.job_list import filter_values, read_filter
from felixresp.tools.web.queue_view import QueueView, view_queue
from felixresp.tools.web.refusals import error_text, no_change, read_only
from felixresp.tools.web.visit import Flash, Message, Page, Redirect, Visit

WAIT_S = 2.0  # After this time, a request is answered with the progress so far.
_FILTER_FIELDS = "q", "task", "pattern"
_NO_SUCH_PLAN = Message(
    404,
    "This selection is no longer kept",
    "Select the jobs again. The server's log has every change that was made.",
)


class _Plan:
    def __init__(
        self, queue: QueueView, action: Action, back: Mapping[str, Value | None]
    ) -> None:
        self.queue, self.action, self.back = queue, action, back
        self.is_confirmed = self.is_ticked = False
        self.error = ""  # The error that ended the counting, if any.
        self.examples: list[Example] = []
        self._task: asyncio.Task[None] | None = None

    @property
    def is_running(self) -> bool:
        return self._task is not None and not self._task.done()

    async def start(self, work: Coroutine[None, None, None]) -> None:
        self._task = asyncio.create_task(work)
        await asyncio.wait([self._task], timeout=WAIT_S)

    async def stop(self) -> None:
        """Stop the work, and wait until its current batch is done. That wait is
        bounded, as each request has a deadline."""
        if self._task is not None and self.is_running:
            self.action.is_stopped = True
            await asyncio.wait([self._task])

    async def count(self, server: Backend) -> None:
        selection = self.action.selection
        try:
            while not (selection.is_done or self.action.is_stopped):
                await server.run(selection.step())
            if self.action.change == "cancel":
                await self._count_losses(server)
            self.examples = await bulk_change.read_examples(server, selection)
        except (ReplyError, SignedOut, Unreachable) as error:
            self.error = bulk.explained(error_text(error))

    async def _count_losses(self, server: Backend) -> None:
        others = OtherGroups(self.queue.found.streams, self.action.selection)
        for step in others.steps():
            if self.action.is_stopped:
                return
            await server.run(step)
        self.action.losses = others.losses


async def select(visit: Visit) -> Redirect | Message:
    queue, filter_ = await view_queue(visit), read_filter(visit)
    do, state = visit.text("do"), visit.text("state")
    if do not in CHANGES or state not in STATES_OF[do]:
        raise ValueError(do)
    if CHANGES[do] not in queue.allowed:
        return read_only(visit, "@manage")

    back = {**queue.values, "state": state, **filter_values(filter_)}
    given = (name for name in _FILTER_FIELDS if name in visit.values)
    if has_empty_key(visit) or any(not visit.text(name).strip() for name in given):
        text = "A filter is empty. Select the jobs again."
        return Redirect("jobs", back, no_change(text, is_bad=True))
    if visit.has_conflict(("state", *_FILTER_FIELDS, *KEY_FIELDS)):
        text = "A filter is repeated. Select the jobs again."
        return Redirect("jobs", back, no_change(text, is_bad=True))

    selection = Selection(queue.keys, queue.group, [state], filter_)
    if is_ticked := visit.text("which") != "match":
        selection = _ticked_selection(visit, queue, state)
        if not selection.count:
            text = "Select some jobs, or all that match."
            return Redirect("jobs", back, no_change(text, "Nothing was selected."))

    plans = visit.session.actions
    running = [id_ for id_, plan in plans.items() if plan.is_running]
    if len(running) == ACTIONS_MAX:
        text = f"{ACTIONS_MAX} actions are in progress: wait for one, or stop it."
        return Redirect("jobs", back, no_change(text, is_bad=True))
    for id_ in running:
        # Mark the running plans as recently used, so that the cache evicts an idle one
        # to make room.
        plans.use(id_)

    id_ = token_urlsafe(12)
    plan = _Plan(queue, Action(do, selection), back)
    plans.keep(id_, plan)
    plan.is_ticked = is_ticked
    await plan.start(plan.count(visit.session.server))
    return Redirect("bulk", {"id": id_})


def _ticked_selection(visit: Visit, queue: QueueView, state: str) -> Selection:
    """Select the ticked rows. A row's value is its ID, a space, and the suffix that its
    stream's key has after the queue's name."""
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
        return _NO_SUCH_PLAN
    if not plan.is_running and (note := _final_note(visit, plan)):
        return Redirect("jobs", plan.back, note)

    action, selection, queue = plan.action, plan.action.selection, plan.queue
    where = printable(queue.key)
    if len(queue.keys) > 1:
        where += f", {counted(len(queue.keys), 'partition')}"
    title = bulk.question(action.change, selection)
    if plan.is_running and not plan.is_confirmed:
        title = f"Counting: {number(selection.count)} match so far"

    # Use the local clock: a request for the server's time could wait for a shard that
    # is down.
    now = SystemClock().wall_ms()
    question = Question(
        key=queue.key,
        group=queue.name,
        back=Link("Jobs", "jobs", plan.back),
        title=title if plan.is_running else f"{title}?",
        rows=[
            ("Queue", where),
            *([("Selection", "The ticked rows")] if plan.is_ticked else []),
            *bulk.preview_rows(action, now),
        ],
        route="bulk",
        hidden=[("id", visit.text("id"))],
        button=bulk.command(action.change, selection.count),
        is_destructive=action.change != "run",
        examples=plan.examples,
        total=selection.count,
    )

    if not plan.is_running:
        return question.page(now)
    context = {
        "question": question,
        "is_confirmed": plan.is_confirmed,
        "reached": selection.count - action.left,
    }
    return Page("jobs/progress.html", context, now, refresh_s=1, reload_s=1)


def _final_note(visit: Visit, plan: _Plan) -> Flash | None:
    """Return the note that ends a plan, or None while it awaits confirmation."""
    action = plan.action
    if plan.is_confirmed:
        return bulk_change.result(action, visit.session.user)
    if plan.error or action.is_stopped:
        return replace(no_change("", is_bad=bool(plan.error)), code=plan.error)
    if not action.selection.count:
        return no_change(f"No {bulk.states(action.selection)} jobs match.")
    return None


async def answer(visit: Visit) -> Redirect | Message:
    """Confirm or stop. A second confirmation only shows the first one's outcome."""
    plan = visit.session.actions.use(visit.text("id"))
    if not isinstance(plan, _Plan):
        return _NO_SUCH_PLAN
    if visit.text("stop"):
        await plan.stop()
    elif not (plan.is_running or _final_note(visit, plan)):
        plan.is_confirmed = True
        await plan.start(bulk_change.perform(visit.session.server, plan.action))
    return Redirect("bulk", {"id": visit.text("id")})
