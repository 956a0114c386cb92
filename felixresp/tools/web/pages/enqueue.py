"""Enqueue a job: the form, the confirmation, and the change."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from felixresp.client.errors import ReplyError
from felixresp.clock import SystemClock
from felixresp.job_format import job_id_at
from felixresp.text.escaping import printable
from felixresp.tools.display.hints import hint
from felixresp.tools.display.jobs import content
from felixresp.tools.queries.jobs import Fields
from felixresp.tools.queries.new_job import (
    Added,
    add_job,
    check_fields,
    ineffective_fields,
    new_fields,
    stream_for,
)
from felixresp.tools.web.access.hiding import Hidden
from felixresp.tools.web.backend import Unreachable
from felixresp.tools.web.links import Link
from felixresp.tools.web.question import Question
from felixresp.tools.web.queue_view import QueueView, view_queue
from felixresp.tools.web.refusals import NO_REPLY, no_change, refusal
from felixresp.tools.web.visit import Flash, Message, Page, Redirect, Visit

_Typed = Mapping[str, bytes]  # The form's inputs, by name.

_INPUTS = "task", "args", "kwargs", "fields"
# The confirmation holds the inputs in hidden fields, and must fit into a request again.
_BYTES_MAX, _FIELDS_MAX = 16 * 1024, 50
_NOTHING = "Nothing was enqueued."
_CELERY = Message(
    409,
    "This is a Celery queue",
    "Its workers take only Celery's messages, so a job from this form would become a"
    " dead letter. Send the task with Celery.",
)


async def enqueue_form(visit: Visit) -> Page | Message:
    queue = await _target(visit)
    if queue.is_of_celery:
        return _CELERY
    if "enqueue" not in queue.allowed:
        text = f"User {visit.session.user or 'default'} needs +xjob|add and +xadd."
        return Message(403, "Read-only access", text)
    return _form(visit, dict.fromkeys(_INPUTS, b""))


async def enqueue(visit: Visit) -> Page | Redirect | Message:
    """Ask about the form's job, or enqueue the job of a confirmation. If that fails,
    show the form again, with what was typed."""
    typed, queue = _typed(visit), await _target(visit)
    if queue.is_of_celery:
        return _CELERY
    if visit.text("edit"):
        return _form(visit, typed)

    job_id = visit.name("job_id") or job_id_at(queue.now).encode()
    try:
        fields = _fields(queue, typed, job_id)
        key = visit.name("stream") or stream_for(queue.key, queue.keys, fields)
    except ValueError as error:
        note = no_change(f"{error}.", "Check the job:", is_bad=True)
        return _form(visit, typed, note, 400)

    if "stream" in visit.values:
        return await _enqueue_confirmed(visit, queue, key, fields)
    hidden = {**typed, "stream": key, "job_id": job_id}
    return _confirmation(queue, key, fields, hidden)


def form_in_outage(visit: Visit, error: Unreachable) -> Page:
    """Keep what was typed, although the server is unreachable."""
    note = refusal(_NOTHING, visit.session.user, error)
    return _form(visit, _typed(visit), note, 503)


async def _enqueue_confirmed(
    visit: Visit, queue: QueueView, key: bytes, fields: Fields
) -> Page | Redirect:
    try:
        note = await _add(visit, queue, key, fields)
    except ReplyError as error:
        note = refusal(_NOTHING, visit.session.user, error)
        return _form(visit, _typed(visit), note, 409)
    return Redirect("jobs", queue.values, note)


def _typed(visit: Visit) -> _Typed:
    """Return the inputs. A confirmation's hidden fields encode them like names."""
    if "stream" in visit.values:
        return {name: visit.name(name) for name in _INPUTS}
    texts = (visit.values.get(name, ("",))[-1] for name in _INPUTS)
    return {
        name: text.strip().encode() for name, text in zip(_INPUTS, texts, strict=True)
    }


def _fields(queue: QueueView, typed: _Typed, job_id: bytes) -> Fields:
    """Return the fields of the typed job. Raises ValueError with the mistake."""
    task, args, kwargs, text = typed.values()
    lines = filter(None, map(bytes.strip, text.splitlines()))
    pairs = [b"=".join(map(bytes.strip, line.split(b"=", 1))) for line in lines]
    if sum(map(len, typed.values())) > _BYTES_MAX or len(pairs) > _FIELDS_MAX:
        msg = f"the job is too large: use {hint('jobs enqueue', queue.key)} instead"
        raise ValueError(msg)

    fields = new_fields(task, args, kwargs, pairs, job_id)
    check_fields(fields, queue.found, names_task=bool(task))
    return fields


def _confirmation(
    queue: QueueView, key: bytes, fields: Fields, hidden: Mapping[str, bytes]
) -> Page:
    """Ask whether to add a job with these fields to the stream ``key``."""
    return Question(
        key=queue.key,
        group=queue.name,
        back=Link("Jobs", "jobs", queue.values),
        title="Enqueue this job?",
        rows=[
            ("Job", content(fields)),
            *([("Partition", printable(key))] if key != queue.key else []),
            *((printable(name), printable(value)) for name, value in fields),
        ],
        route="enqueue",
        hidden=[*queue.values.items(), *hidden.items()],
        button="Enqueue the job",
        warnings=ineffective_fields(fields, queue.found, key),
        is_editable=True,
    ).page(queue.now)


async def _target(visit: Visit) -> QueueView:
    """Return the request's queue. Raises Hidden if arguments are hidden: enqueueing
    would reveal whether another job has the same unique value."""
    if visit.session.server.hides_arguments:
        raise Hidden
    return await view_queue(visit)


def _form(
    visit: Visit, typed: _Typed, note: Flash | None = None, status: int = 200
) -> Page:
    """Return the form. It needs no reply, so it also shows while the server is down."""
    context = {
        "key": visit.name("key"),
        "name": visit.name("group") if "group" in visit.values else None,
        "typed": {name: text.decode(errors="replace") for name, text in typed.items()},
        **({"note": note} if note else {}),  # Otherwise the URL may name a note.
    }
    return Page("jobs/enqueue.html", context, SystemClock().wall_ms(), status)


async def _add(visit: Visit, queue: QueueView, key: bytes, fields: Fields) -> Flash:
    """Add the job, and say how that went. Raises ReplyError if it is refused."""
    if key not in queue.keys:
        msg = f"{printable(key)} is no longer a partition of the queue"
        raise ReplyError(msg)

    try:
        added = await visit.session.server.run(add_job(key, fields), is_change=True)
    except Unreachable:
        return NO_REPLY
    if added is None:
        msg = f"{printable(key)} no longer exists"
        raise ReplyError(msg)
    if added.is_duplicate:
        return _duplicate_note(queue, key, added)
    return Flash(f"Enqueued {printable(added.id)}.")


def _duplicate_note(queue: QueueView, key: bytes, added: Added) -> Flash:
    text = f"Job {printable(added.id)} has this unique value, and still waits."
    link = Link("Show that job", "entry", {**queue.values, "key": key, "id": added.id})
    if queue.name is None:  # Without a group, a job has no page of its own.
        link = Link("Show that job", "search", {"q": added.id.decode()})
    return replace(no_change(text, "Nothing was added."), link=link)
