"""Run, cancel or dead-letter one job: the confirmation, and the change."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from felixresp.client.errors import ReplyError
from felixresp.job_format import queue_of
from felixresp.text.escaping import printable
from felixresp.tools.display.bulk import loss_rows
from felixresp.tools.display.history import record_summary
from felixresp.tools.display.jobs import (
    CHANGES,
    KILL_DELAY,
    NOT_ENDED,
    content,
    effect,
    not_killed,
    progress,
)
from felixresp.tools.queries.bulk.other_groups import Losses, OtherGroups
from felixresp.tools.queries.changing import APPLIES, JobChange, deletes_entry
from felixresp.tools.queries.finding import AmbiguousID
from felixresp.tools.queries.history import find_success
from felixresp.tools.queries.jobs import Job
from felixresp.tools.web.backend import Unreachable
from felixresp.tools.web.links import Link, Value
from felixresp.tools.web.question import Question
from felixresp.tools.web.queue_view import QueueView, named_job, view_queue
from felixresp.tools.web.refusals import (
    NO_REPLY,
    UNCHANGED,
    no_change,
    read_only,
    refusal,
)
from felixresp.tools.web.visit import Flash, Message, Page, Redirect, Visit
from felixresp.tools.web.way_back import given_back, way_back

# The permission for a change, as XGROUP DESCRIBE names it, where the names differ.
_PERMISSIONS = {"dead-letter": "deadletter", "kill": "cancel"}


async def job_question(visit: Visit) -> Page | Redirect | Message:
    queue, do = await view_queue(visit), visit.text("do")
    job = await _changeable(visit, queue)
    if not isinstance(job, Job):
        return job
    if _PERMISSIONS.get(do, do) not in queue.allowed:
        return read_only(visit, "@manage")

    losses = await _count_losses(visit, queue, job) if deletes_entry(do, job) else {}
    now = " now" if do == "run" else ""
    names: dict[str, Value | None] = {
        "key": queue.key,
        "group": queue.name,
        "id": job.id,
        "back": given_back(visit),
    }
    kill = Link("Cancel and kill…", "job", {"do": "kill", **names})

    return Question(
        key=queue_of(queue.key),
        group=queue.name,
        back=_back(visit, queue, job.state),
        title=f"{CHANGES[do].verb} this job{now}?",
        rows=[*job_rows(do, job, queue.now), *loss_rows(losses)],
        route="job",
        hidden=[("do", do), ("was", job.state), *names.items()],
        button=f"{CHANGES[do].verb} the job{now}",
        is_destructive=do != "run",
        alternative=kill if (do, job.state) == ("cancel", "running") else None,
    ).page(queue.now)


async def _count_losses(visit: Visit, queue: QueueView, job: Job) -> Losses:
    others = OtherGroups.of_job(queue.found, job)
    for step in others.steps():
        await visit.session.server.run(step)
    return others.losses


async def change_job(visit: Visit) -> Redirect | Message:
    queue, do = await view_queue(visit), visit.text("do")
    job = await _changeable(visit, queue)
    if not isinstance(job, Job):
        return job
    as_confirmed = replace(job, state=visit.text("was") or job.state)
    note = await apply(visit, JobChange(do, as_confirmed, queue.group))
    back = _back(visit, queue, job.state)
    return Redirect(back.route, back.query, note)


def job_rows(do: str, job: Job, now: int) -> list[tuple[str, str]]:
    """Describe the job, as far as it is known, and the effect of the change."""
    rows = [("Job", content(job.fields))] if job.fields else []
    rows.append(("Entry", printable(job.id)))
    if job.state:
        rows.append(("State", f"{job.state.capitalize()}, {progress(job, now)}"))
    return [*rows, ("Effect", effect(do, job))]


async def apply(visit: Visit, change: JobChange) -> Flash:
    """Make the change, and say how it went."""
    wording = CHANGES[change.change]
    try:
        await visit.session.server.run(change.run(), is_change=True)
    except ReplyError as error:
        return refusal(UNCHANGED, visit.session.user, error)
    except Unreachable as error:
        if not change.id:
            return NO_REPLY
        change.ending.record_no_reply(str(error))

    if change.id:
        return _outcome(change)

    job = change.job
    if note := await success_note(visit, [job.key], change.group, job.id):
        return note
    if change.change == "give-up":
        return no_change(wording.refusal)
    return no_change(f"The job is no longer {job.state}.")


async def success_note(
    visit: Visit, keys: Sequence[bytes], group: bytes, id_: bytes
) -> Flash | None:
    """Say that a change came too late, if the history has the job."""
    with suppress(AmbiguousID, Unreachable):
        if record := await visit.session.server.run(find_success(keys, group, id_)):
            return no_change(record_summary(record, await visit.now()))
    return None


def _outcome(change: JobChange) -> Flash:
    """Describe a change that was made."""
    title = f"The job {CHANGES[change.change].done}."
    if failures := change.ending.failures:
        text = " ".join(f"{NOT_ENDED[part]}." for part in failures)
        _, first_error = next(iter(failures.values()))
        return Flash(title, text, first_error, is_bad=True)
    if change.kill_refusals:
        return Flash(title, not_killed(change.kill_refusals[0]), is_bad=True)
    if change.killing:
        return Flash(title, f"Its worker was asked to end its code. {KILL_DELAY}")
    return Flash(title, content(change.job.fields))


async def _changeable(visit: Visit, queue: QueueView) -> Job | Redirect | Message:
    """Fetch the job, if the change applies to it. Raises ValueError."""
    do = visit.text("do")
    if do not in APPLIES:
        raise ValueError(do)

    job = await named_job(visit, queue)
    if isinstance(job, Message) or (job is not None and job.state in APPLIES[do]):
        return job

    text = "The job has come due, is finished or was cancelled."
    if job is not None:
        text = f"The job is {job.state}. {CHANGES[do].refusal}"
    note = None
    if job is None or job.state == "finished":
        note = await success_note(visit, queue.keys, queue.group, visit.name("id"))

    back = _back(visit, queue)
    return Redirect(back.route, back.query, note or no_change(text))


def _back(visit: Visit, queue: QueueView, state: str = "") -> Link:
    """Return the list to go back to. By default that is the whole queue's, although a
    job's link names its partition."""
    if state == "cancelling":
        return way_back(visit, "workers", {})
    query: dict[str, Value | None] = {
        **queue.values,
        "key": queue_of(queue.key),
        "state": state,
    }
    return way_back(visit, "jobs", query)
