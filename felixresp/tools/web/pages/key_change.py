"""Pause or resume one key of a group."""

from __future__ import annotations

from contextlib import suppress

from felixresp.client.errors import ReplyError
from felixresp.text.durations import pause_ms
from felixresp.text.escaping import printable
from felixresp.text.formatting import number
from felixresp.tools.display import keys
from felixresp.tools.queries.queues.groups import describe_group
from felixresp.tools.queries.queues.keys import (
    KeyChange,
    list_keys,
    pause_or_resume_key,
)
from felixresp.tools.queries.queues.lookup import QueueGroup
from felixresp.tools.web.backend import Unreachable
from felixresp.tools.web.key_filter import read_key
from felixresp.tools.web.links import Link
from felixresp.tools.web.question import Question, group_row
from felixresp.tools.web.refusals import (
    NO_REPLY,
    UNCHANGED,
    advice,
    no_change,
    read_only,
)
from felixresp.tools.web.visit import Flash, Message, Page, Redirect, Visit
from felixresp.tools.web.way_back import given_back, way_back
from felixresp.tools.web.widgets.names import key_name

_EFFECTS = {
    "pause": "None of the key's jobs are delivered during the pause. Running jobs"
    " can finish, and new ones can still be enqueued.",
    "resume": "Delivery of the key's jobs resumes at once, within its limits.",
}
_DONE = {"pause": "paused", "resume": "resumed"}
_ALREADY = {"pause": "is already paused", "resume": "is not paused"}


async def question(visit: Visit, mistake: str = "") -> Page | Message:
    (do, key), queue = _requested(visit), await visit.queue()
    streams = queue.group_keys
    group = await visit.session.server.run(describe_group(streams, queue.group))
    if f"{do}key" not in group.allowed:
        return read_only(visit, "@manage")

    names = {"key": queue.key, "group": queue.group, "job_key": key}
    return Question(
        key=queue.key,
        group=queue.group,
        back=_back(visit, queue, key),
        title=f"{do.capitalize()} this key?",
        rows=[
            ("Key", printable(key)),
            group_row(queue, streams),
            ("Effect", _EFFECTS[do]),
        ],
        route="key",
        hidden=[("do", do), *names.items(), ("back", given_back(visit))],
        button=f"{do.capitalize()} the key",
        command=("XGROUP", f"{do.upper()}KEY", streams[0], queue.group, key),
        has_partitions=len(streams) > 1,
        duration=visit.text("for") if do == "pause" else None,
        mistake=mistake,
    ).page(queue.now)


async def change(visit: Visit) -> Page | Message | Redirect:
    (do, key), queue = _requested(visit), await visit.queue()
    typed = visit.text("for").strip() if do == "pause" else ""
    try:
        for_ms = pause_ms(typed) if typed else 0
    except ValueError as error:
        return await question(visit, mistake=str(error))

    trips = pause_or_resume_key(do, queue.group_keys, queue.group, key, for_ms)
    try:
        result = await visit.session.server.run(trips)
    except Unreachable:
        note = NO_REPLY
    else:
        end = await _end_of_pause(visit, queue, key, for_ms)
        note = _outcome(visit, result, len(queue.group_keys), end)
    back = _back(visit, queue, key)
    return Redirect(back.route, back.query, note)


def _requested(visit: Visit) -> tuple[str, bytes]:
    """Return the action and the key. Raises ValueError."""
    do, key = visit.text("do"), read_key(visit)
    if do not in _EFFECTS or key is None:
        raise ValueError(do)
    return do, key


async def _end_of_pause(
    visit: Visit, queue: QueueGroup, key: bytes, for_ms: int
) -> str:
    """Say when a timed pause ends. A longer pause that stood already is kept."""
    row = None
    if for_ms:
        with suppress(ReplyError, Unreachable):  # The change itself has succeeded.
            trips = list_keys(queue.group_keys, queue.group, key=key)
            (row,) = (await visit.session.server.run(trips)).rows
    return keys.end_of_pause(row, for_ms, queue.now)


def _outcome(visit: Visit, result: KeyChange, partitions: int, end: str) -> Flash:
    do, key = _requested(visit)
    subject = f"Key “{key_name(key)}”"
    if result.errors:
        done = partitions - len(result.errors)
        share = f"{number(done)} of {number(partitions)} partitions"
        title = f"{subject} {_DONE[do]} in only {share}." if done else UNCHANGED
        code = keys.refusal(result.errors[0], f"{do}key")
        text = advice(visit.session.user, code)
        return Flash(title, text, code, is_bad=True, is_unchanged=not done)
    if not result.changed:
        return no_change(f"{subject} {_ALREADY[do]}{end}.")
    return Flash(f"{subject} {_DONE[do]}{end}.")


def _back(visit: Visit, queue: QueueGroup, key: bytes) -> Link:
    names = {"key": queue.key, "group": queue.group, "job_key": key}
    return way_back(visit, "keys", names)
