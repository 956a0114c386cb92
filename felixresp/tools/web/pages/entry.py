"""The page of one job: state, steps, delivery attempts and fields."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from felixresp.client.errors import ReplyError
from felixresp.client.reply_maps import named, read_map
from felixresp.client.shards import ShardDown
from felixresp.commands.glob import exactly
from felixresp.job_format import queue_of
from felixresp.text.escaping import whole_characters
from felixresp.tools.display.explanations import entry_state, long_reasons
from felixresp.tools.display.history import history_note, record_fields, record_summary
from felixresp.tools.display.steps import unreadable
from felixresp.tools.display.task_calls import task_call
from felixresp.tools.queries.details import Attempt, Description, EntryStory, Letter
from felixresp.tools.queries.finding import AmbiguousID
from felixresp.tools.queries.history import find_record, read_history
from felixresp.tools.queries.jobs import SUCCEEDED
from felixresp.tools.queries.overview import read_overview
from felixresp.tools.queries.queues.lookup import QueueGroup
from felixresp.tools.queries.steps import read_steps
from felixresp.tools.web.pages.jobs import ambiguous, named_job, view_queue
from felixresp.tools.web.visit import Message, Page, Redirect, Visit
from felixresp.tools.web.way_back import given_back, way_back
from felixresp.tools.web.widgets.field_values import Value, read_value

_FIELDS_MAX, _NAME_BYTES = 200, 1024
_TEXT_MAX = 2**20  # Characters after which further fields are omitted.
_PENDING = ("claimed", "reserved", "delayed", "suspended", "owed")
_BAR_MIN = 0.5  # Minimum width of a bar, in percent.


@dataclass(frozen=True, slots=True)
class Row:
    number: int
    attempt: Attempt
    waited: int  # Milliseconds until the next attempt.
    left: float  # Position and width of the timeline bar, in percent.
    width: float


async def entry(visit: Visit) -> Page | Redirect | Message:
    target, id_ = (visit.name("key"), visit.name("group")), visit.name("id")
    now = await visit.now()
    try:
        story = read_map(EntryStory, await visit.ask("XEXPLAIN", *target, id_))
    except ReplyError as error:
        if not str(error).startswith(("NOGROUP", "Invalid stream ID")):
            raise
        return await _find_entry(visit, error)
    history = None
    if story.state in ("finished", "absent"):
        with suppress(ShardDown):  # That of another partition.
            found = await visit.queue(ReplyError)
            keys = [target[0]] if story.present else found.keys
            if page := await _record(visit, found, keys):
                return page
            history = await visit.session.server.run(read_history(found))
    group = read_map(Description, await visit.ask("XGROUP", "DESCRIBE", *target))
    letter = await _letter(visit, target, id_) if story.state == "dead" else None
    attempts_max = int(group.settings.get("max-attempts", 0))
    has_tickets = not story.present and await _has_tickets(visit, target[0])
    label, why = entry_state(
        story, letter, attempts_max, now, group.blocked_by, has_tickets=has_tickets
    )
    queue = queue_of(target[0])
    context = {
        "key": target[0],
        "queue": queue,
        "back": given_back(visit),
        "origin": way_back(visit, "dead", {"key": queue, "group": target[1]}),
        "name": target[1],
        "id": id_,
        "story": story,
        "label": label,
        "why": why,
        "history": history,
        "buttons": _buttons(
            story, [*group.allowed, *group.allowed_on_jobs, *group.allowed_on_many_jobs]
        ),
        "attempts_max": attempts_max,
        "rows": _rows(story),
        "reasons": long_reasons(story),
        **await _fields(visit, *target, story),
    }
    return Page("jobs/entry.html", context, now)


async def _find_entry(visit: Visit, error: ReplyError) -> Page | Redirect | Message:
    """Redirect a link that has a queue's name, a job's own ID, or no group."""
    queue = await view_queue(visit)
    job = await named_job(visit, queue) if queue.name is not None else None
    if job is None:
        if page := await _record(visit, queue.found, queue.keys):
            return page
        if len(queue.keys) == 1 and str(error).startswith("NOGROUP"):
            raise error
        note = history_note(await visit.session.server.run(read_history(queue.found)))
        return Message(404, "No such job", f"It is finished, or was cancelled. {note}")
    if isinstance(job, Message):
        return job
    return Redirect("entry", {"key": job.key, "group": queue.name, "id": job.id})


async def _record(
    visit: Visit, queue: QueueGroup, keys: Sequence[bytes]
) -> Page | Message | None:
    """Return the page of a succeeded job. A list's link tells when that was."""
    trips = find_record(keys, queue.group, visit.name("id"), visit.number("at"))
    try:
        job = await visit.session.server.run(trips)
    except AmbiguousID as error:
        return ambiguous(error)
    if job is None:
        return None
    tab: dict[str, bytes | str] = {
        "key": queue_of(job.key),
        "group": queue.group,
        "state": SUCCEEDED,
    }
    context = {
        "job": job,
        "queue": queue_of(job.key),
        "name": queue.group,
        "origin": way_back(visit, "jobs", tab),
        "summary": record_summary(job, queue.now),
        "fields": record_fields(job, queue.now),
    }
    return Page("jobs/record.html", context, queue.now)


async def _has_tickets(visit: Visit, key: bytes) -> bool:
    try:
        found = read_overview(await visit.ask("XOVERVIEW", "MATCH", exactly(key)))
    except ReplyError:
        return False
    return any(stream.due_field for stream in found.rows)


async def _letter(
    visit: Visit, target: tuple[bytes, bytes], id_: bytes
) -> Letter | None:
    rows = await visit.ask("XDLQ", "LIST", *target, id_, id_)
    return read_map(Letter, rows[0]) if rows else None


async def _fields(
    visit: Visit, key: bytes, group: bytes, story: EntryStory
) -> dict[str, object]:
    """Fetch the fields and the steps. A user may view a group without permission to
    read its stream."""
    flat: Sequence[bytes]
    fields_error = ""
    try:
        if story.state == "scheduled":
            found = await visit.ask("XSCHEDULE", "LIST", key, story.id, story.id)
            flat = named(found[0])["fields"] if found else ()
        elif story.cancel:
            row = await visit.ask("XJOB", "GET", key, group, story.id)
            flat = named(row)["fields"] if row else ()
        else:
            found = await visit.ask("XRANGE", key, story.id, story.id)
            flat = found[0][1] if found else ()
    except ReplyError as error:
        flat, fields_error = (), str(error)
    fields = list(zip(flat[::2], flat[1::2], strict=True))
    steps = await visit.session.server.run(read_steps(key, story.id, fields))
    pairs: list[tuple[bytes, Value]] = []
    budget = _TEXT_MAX
    for name, value in fields:
        if len(pairs) == _FIELDS_MAX or budget <= 0:
            break
        pairs.append((whole_characters(name[:_NAME_BYTES]), read_value(value)))
        budget -= len(pairs[-1][1].text)
    return {
        "fields": pairs,
        "call": task_call(fields),
        "left_out": len(flat) // 2 - len(pairs),
        "fields_error": fields_error,
        "steps": steps,
        "steps_error": unreadable(steps, story),
    }


def _buttons(story: EntryStory, allowed: Sequence[str]) -> Sequence[str]:
    """Return the changes that apply to this job and that the user may make."""
    if story.cancel:
        return ["kill"] if "cancel" in allowed else []
    state = story.state
    applies = {
        "redrive": state == "dead" and story.present,
        "discard": state == "dead",
        "run": state in ("scheduled", "delayed", "suspended"),
        "deadletter": state == "scheduled",
        "cancel": state in ("scheduled", "new", *_PENDING),
    }
    give_up = ["give-up"] if state in _PENDING and "nack" in allowed else []
    return [do for do in allowed if applies.get(do)] + give_up


def _rows(story: EntryStory) -> Sequence[Row]:
    """Lay out the attempts. The server keeps only the last ones of a long history."""
    history = story.attempted
    if not history:
        return []
    began = history[0].began
    span = max(history[-1].began + history[-1].lasted - began, 1)
    first = max(story.attempts - len(history), 0) + 1
    rows = []
    for i, one in enumerate(history):
        next_ = history[i + 1].began if i + 1 < len(history) else 0
        width = max(100 * one.lasted / span, _BAR_MIN)
        left = min(100 * (one.began - began) / span, 100 - width)
        waited = max(next_ - one.began - one.lasted, 0) if next_ else 0
        rows.append(Row(first + i, one, waited, max(left, 0), width))
    return rows
