"""Run one job now or cancel it: the confirmation, and the change."""

from __future__ import annotations

from collections.abc import Mapping

from felixresp.client.errors import ReplyError
from felixresp.engine.partitions import queue_of
from felixresp.tools.display.escaping import printable
from felixresp.tools.display.jobs import CHANGES, NOT_ENDED, content, effect, progress
from felixresp.tools.queries.jobs import APPLIES, Job, end_cancelled, subcommand
from felixresp.tools.web.backend import Unreachable
from felixresp.tools.web.pages.change import NO_REPLY, refusal
from felixresp.tools.web.pages.jobs import Queue, find_queue, named_job
from felixresp.tools.web.visit import Flash, Message, Page, Redirect, Visit

_UNCHANGED = "Nothing was changed."


async def job_question(visit: Visit) -> Page | Redirect | Message:
    queue, do = await find_queue(visit), visit.text("do")
    job = await _changeable(visit, queue)
    if not isinstance(job, Job):
        return job
    if do not in queue.allowed:
        text = f"User {visit.session.user or 'default'} needs the permission @manage."
        return Message(403, "Read-only access", text)
    now = " now" if do == "run" else ""
    context = {
        "queue": queue,
        "whole": queue_of(queue.key),
        "title": f"{CHANGES[do].verb} this job{now}?",
        "rows": [
            ("Job", content(job.fields)),
            ("Entry", printable(job.id)),
            ("State", f"{job.state.capitalize()}, {progress(job, queue.now)}"),
            ("Effect", effect(do, job)),
        ],
        "action": "job",
        "hidden": [
            ("do", do),
            ("id", job.id),
            ("was", job.state),
            ("back", visit.text("back")),
        ],
        "button": f"{CHANGES[do].verb} the job{now}",
        "is_destructive": do == "cancel",
        "state": job.state,
    }
    return Page("jobs/question.html", context, queue.now)


async def change_job(visit: Visit) -> Redirect | Message:
    queue, do = await find_queue(visit), visit.text("do")
    job = await _changeable(visit, queue)
    if not isinstance(job, Job):
        return job
    back = _back(visit, queue, job.state)
    was = visit.text("was") or job.state
    try:
        reply = await visit.ask(
            "XJOB", subcommand(do, was), job.key, queue.group, job.id
        )
    except ReplyError as error:
        return Redirect(*back, refusal(_UNCHANGED, visit.session.user, error))
    except Unreachable:
        return Redirect(*back, NO_REPLY)
    if not reply:
        text = f"The job is no longer {was}."
        return Redirect(*back, Flash(_UNCHANGED, text))
    title = f"The job {CHANGES[do].done}."
    if do == "cancel":
        try:
            failed = await visit.session.server.run(end_cancelled(job.key, job))
        except Unreachable as error:
            failed = "steps" if job.state == "suspended" else "result", str(error)
        if failed:
            note = Flash(title, f"{NOT_ENDED[failed[0]]}.", failed[1])
            return Redirect(*back, note)
    return Redirect(*back, Flash(title, content(job.fields)))


async def _changeable(visit: Visit, queue: Queue) -> Job | Redirect | Message:
    """Fetch the job, if the change applies to it. Raises ValueError."""
    do = visit.text("do")
    if do not in CHANGES:
        raise ValueError(do)
    job = await named_job(visit, queue)
    if isinstance(job, Message) or (job is not None and job.state in APPLIES[do]):
        return job
    text = "The job has come due, is finished or was cancelled."
    if job is not None:
        text = f"The job is {job.state}. {CHANGES[do].refusal}"
    return Redirect(*_back(visit, queue), Flash(_UNCHANGED, text))


def _back(
    visit: Visit, queue: Queue, state: str = ""
) -> tuple[str, Mapping[str, object]]:
    """A job's link names its partition, but the way back leads to the whole queue."""
    if visit.text("back") == "workers":
        return "workers", {}
    return "jobs", {**queue.values, "key": queue_of(queue.key), "state": state}
