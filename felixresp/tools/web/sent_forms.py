"""Let each confirmation act once, despite a double click or the browser's Back button.

Each rendering of a form has an ID of its own. A request that repeats an ID with the
same values gets the outcome of the first request, and waits for it if need be.
Another button makes a new request, as when a redrive follows its trial.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import replace
from hashlib import sha256

from felixresp.client.errors import ReplyError
from felixresp.clock import seconds
from felixresp.tools.web.backend import Unreachable
from felixresp.tools.web.visit import Message, Page, Redirect, Visit

_Result = Page | Message | Redirect
_REPEATED = "This form was already sent, and has not acted again."
_DOUBLE_CLICK_S = 2


async def act_once(
    visit: Visit, act: Callable[[], Coroutine[None, None, _Result]]
) -> _Result:
    """Call ``act``, unless the visit's form was sent before."""
    if not visit.text("once"):  # The form only leads to a confirmation.
        return await act()

    sent, digest = visit.session.sent_forms, _digest(visit)
    if first := sent.get(digest):
        first_task, sent_s = first
        is_late = first_task.done() and seconds() - sent_s > _DOUBLE_CLICK_S
        return _as_repeated(await asyncio.shield(first_task), is_late=is_late)

    def forget_if_unchanged(task: asyncio.Task[_Result]) -> None:
        if _is_unchanged(task):
            sent.pop(digest, None)

    # The change goes on in a task, even if its own request is cancelled.
    task = asyncio.create_task(act())
    task.add_done_callback(forget_if_unchanged)
    sent.keep(digest, (task, seconds()))
    return await asyncio.shield(task)


def _digest(visit: Visit) -> str:
    return sha256(ascii(sorted(visit.values.items())).encode()).hexdigest()


def _is_unchanged(task: asyncio.Task[_Result]) -> bool:
    """Tell whether the form has certainly changed nothing, and so may be sent again."""
    if task.cancelled():
        return False
    if error := task.exception():
        return isinstance(error, Unreachable | ReplyError | ValueError)
    result = task.result()
    if isinstance(result, Redirect):
        return bool(result.note and result.note.is_unchanged)
    return True


def _as_repeated(result: _Result, *, is_late: bool) -> _Result:
    """The browser shows only the answer to the last click, so a double click gets the
    first one's note. But a later request is no success: much may have changed since."""
    if not isinstance(result, Redirect) or not result.note or result.note.is_unchanged:
        return result

    note = result.note
    if not is_late:
        text = f"{note.text} {_REPEATED}".strip()
        return replace(result, note=replace(note, text=text))
    outcome = f"{note.title} {note.text}".strip()
    text = f"To repeat the change, open the form again. The first time: {outcome}"
    late = replace(note, title=_REPEATED, text=text, is_unchanged=True)
    return replace(result, note=late)
