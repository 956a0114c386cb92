"""Enqueue a job: the form, the confirmation, and the change."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import chain
from secrets import token_urlsafe

from felixresp.client.errors import ReplyError
from felixresp.text.escaping import printable
from felixresp.tools.display.hints import hint
from felixresp.tools.display.jobs import content
from felixresp.tools.queries.jobs import Fields, new_fields, stream_for
from felixresp.tools.web.access.hiding import Hidden
from felixresp.tools.web.backend import Unreachable
from felixresp.tools.web.question import Link, Question
from felixresp.tools.web.queue_view import QueueView, view_queue
from felixresp.tools.web.refusals import NO_REPLY, refusal
from felixresp.tools.web.visit import Flash, Message, Page, Redirect, Visit

_INPUTS = "task", "args", "kwargs", "fields"
# The confirmation holds the job in hidden fields, and must fit into a request again.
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
    return _form(queue, dict.fromkeys(_INPUTS, ""))


async def enqueue(visit: Visit) -> Page | Redirect | Message:
    """Ask about the form's job, or enqueue the job of a confirmation."""
    queue = await _target(visit)
    if queue.is_of_celery:
        return _CELERY
    if visit.text("once"):
        return await _add(visit, queue)

    typed = {name: visit.values.get(name, ("",))[-1].strip() for name in _INPUTS}
    task, args, kwargs, lines = (text.encode() for text in typed.values())
    pairs = [line for line in lines.splitlines() if line]
    if len(task + args + kwargs + lines) > _BYTES_MAX or len(pairs) > _FIELDS_MAX:
        command = hint("jobs enqueue", queue.key)
        return _form(queue, typed, f"the job is too large: use {command} instead")

    try:
        fields = new_fields(task, args, kwargs, pairs, queue.now)
        key = stream_for(queue.key, queue.keys, fields)
    except ValueError as error:
        return _form(queue, typed, str(error))

    return _confirmation(queue, key, fields)


def _confirmation(queue: QueueView, key: bytes, fields: Fields) -> Page:
    """Ask whether to add a job with these fields to the stream ``key``."""
    words = (("word", word) for word in chain.from_iterable(fields))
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
        hidden=[
            *queue.values.items(),
            ("once", token_urlsafe(12)),
            ("stream", key),
            *words,
        ],
        button="Enqueue the job",
    ).page(queue.now)


async def _target(visit: Visit) -> QueueView:
    """Return the request's queue. Raises Hidden if arguments are hidden: enqueueing
    would reveal whether another job has the same unique value."""
    if visit.session.server.hides_arguments:
        raise Hidden
    return await view_queue(visit)


def _form(queue: QueueView, typed: Mapping[str, str], mistake: str = "") -> Page:
    context = {"queue": queue, "typed": typed, "mistake": mistake}
    return Page("jobs/enqueue.html", context, queue.now, 400 if mistake else 200)


async def _add(visit: Visit, queue: QueueView) -> Redirect:
    session, once = visit.session, f"enqueue {visit.text('once')}"
    key = visit.name("stream") or queue.key
    if key not in queue.keys:
        raise ValueError(key)

    if once in session.cache:  # A double click, or the browser's back button.
        return Redirect("jobs", queue.values, Flash("This job was already sent."))
    # Mark the form as sent before sending the job. Otherwise a second click during the
    # request would enqueue the job twice.
    session.cache.keep(once, None)

    try:
        id_ = await visit.ask("XJOB", "ADD", key, *visit.names("word"))
    except ReplyError as error:
        session.cache.pop(once, None)
        note = refusal(_NOTHING, session.user, error)
    except Unreachable:
        note = NO_REPLY
    else:
        note = Flash(f"Enqueued {printable(id_)}." if id_ else _NOTHING)
    return Redirect("jobs", queue.values, note)
