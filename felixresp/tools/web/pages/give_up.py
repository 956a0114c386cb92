"""The button "Dead-letter this job" of a job that has been delivered.

It needs only XGROUP DESCRIBE and XNACK, so it does not look for the job's queue.
"""

from __future__ import annotations

from contextlib import suppress

from felixresp.client.errors import ReplyError
from felixresp.client.reply_maps import read_map
from felixresp.job_format import queue_of
from felixresp.log import log_line
from felixresp.text.escaping import printable
from felixresp.tools.queries.changing import JobChange
from felixresp.tools.queries.details import Description
from felixresp.tools.queries.finding import jobs_at
from felixresp.tools.queries.jobs import Job
from felixresp.tools.web.backend import NotAllowed
from felixresp.tools.web.pages.job_change import apply, job_rows, success_note
from felixresp.tools.web.question import Question
from felixresp.tools.web.refusals import read_only
from felixresp.tools.web.visit import Flash, Message, Page, Redirect, Visit
from felixresp.tools.web.way_back import given_back, way_back


async def question(visit: Visit) -> Page | Redirect | Message:
    job, _ = await _read_job(visit)
    group, now = visit.name("group"), await visit.now()
    reply = await visit.ask("XGROUP", "DESCRIBE", job.key, group)
    if "nack" not in read_map(Description, reply).allowed:
        return read_only(visit, "@consume")

    has_left = job.state in ("", "finished")
    if has_left and (note := await success_note(visit, [job.key], group, job.id)):
        return _to_job(visit, job, note)

    key = queue_of(job.key)
    return Question(
        key=key,
        group=group,
        back=way_back(visit, "jobs", {"key": key, "group": group, "state": job.state}),
        title="Dead-letter this job?",
        rows=job_rows("give-up", job, now),
        route="do",
        hidden=[
            ("do", "give-up"),
            ("key", job.key),
            ("group", group),
            ("id", job.id),
            ("back", given_back(visit)),
        ],
        button="Dead-letter the job",
        is_destructive=True,
    ).page(now)


async def change(visit: Visit) -> Redirect:
    job, read_error = await _read_job(visit)
    group, user = visit.name("group"), visit.session.user or "default"
    giving_up = JobChange("give-up", job, group, user)
    if read_error:
        giving_up.ending.fail("result", 1, read_error)
    note = await apply(visit, giving_up)
    # Log the change here: the server takes it for a worker's XNACK, and logs nothing.
    if giving_up.id:
        where = f"group {repr(group)[1:]} of stream {repr(job.key)[1:]}"
        what = f"dead-lettered job {printable(job.id)}"
        log_line(f"user {user!r} {what} in {where}", "info")
    return _to_job(visit, job, note)


def _to_job(visit: Visit, job: Job, note: Flash) -> Redirect:
    group = visit.name("group")
    query = {"key": job.key, "group": group, "id": job.id, "back": given_back(visit)}
    return Redirect("entry", query, note)


async def _read_job(visit: Visit) -> tuple[Job, str]:
    """Return what the user may read of the job, and the error if that is nothing."""
    key, group, id_ = visit.name("key"), visit.name("group"), visit.name("id")
    if not id_:
        raise ValueError(id_)

    with suppress(ReplyError):
        if jobs := await visit.session.server.run(jobs_at([key], group, id_)):
            return jobs[0], ""

    try:
        entries = await visit.ask("XRANGE", key, id_, id_, "COUNT", 1)
    except NotAllowed as error:
        return Job(id_, key=key), str(error)
    words = entries[0][1] if entries else ()
    fields = list(zip(words[::2], words[1::2], strict=True))
    return Job(id_, fields=fields, key=key), ""
