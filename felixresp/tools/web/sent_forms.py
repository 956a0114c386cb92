"""Let each confirmation act once, despite a double click or the browser's Back button.

Each rendering of a form has an ID of its own. A request that repeats an ID gets the
outcome of the first request, and waits for it if need be.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import replace

from felixresp.client.errors import ReplyError
from felixresp.tools.web.backend import Unreachable
from felixresp.tools.web.visit import Message, Page, Redirect, Visit

_Result = Page | Message | Redirect
_REPEATED = "This form was already sent, and has not acted again."


async def act_once(
    visit: Visit, act: Callable[[], Coroutine[None, None, _Result]]
) -> _Result:
    """Call ``act``, unless the visit's form was sent before."""
    form_id, sent = visit.text("once"), visit.session.sent_forms
    if not form_id:  # The form only leads to a confirmation.
        return await act()
    if first := sent.get(form_id):
        return _as_repeated(await asyncio.shield(first))

    def forget_if_unchanged(task: asyncio.Task[_Result]) -> None:
        if _is_unchanged(task):
            sent.pop(form_id, None)

    # The change goes on in a task, even if its own request is cancelled.
    task = asyncio.create_task(act())
    task.add_done_callback(forget_if_unchanged)
    sent.keep(form_id, task)
    return await asyncio.shield(task)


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


def _as_repeated(result: _Result) -> _Result:
    if not isinstance(result, Redirect) or not result.note or result.note.is_unchanged:
        return result
    text = f"{result.note.text} {_REPEATED}".strip()
    return replace(result, note=replace(result.note, text=text))
