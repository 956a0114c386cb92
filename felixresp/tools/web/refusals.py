"""What the dashboard says when a change is refused, or gets no reply."""

from __future__ import annotations

from felixresp.client.errors import ReplyError, lacks_permission
from felixresp.tools.web.backend import Unreachable
from felixresp.tools.web.visit import Flash, Message, Visit

UNCHANGED = "Nothing was changed."
NO_REPLY = Flash(
    "The server did not reply.",
    "The outcome is unknown: check before you try again.",
    is_bad=True,
)


def read_only(visit: Visit, permission: str) -> Message:
    text = f"User {visit.session.user or 'default'} needs the permission {permission}."
    return Message(403, "Read-only access", text)


def no_change(text: str, title: str = UNCHANGED, *, is_bad: bool = False) -> Flash:
    """Say why nothing was changed. Such a note never has the colour of a success."""
    return Flash(title, text, is_bad=is_bad, is_unchanged=True)


def refusal(title: str, user: str, error: ReplyError | Unreachable) -> Flash:
    code = error_text(error)
    return Flash(title, advice(user, code), code, is_bad=True, is_unchanged=True)


def error_text(error: Exception) -> str:
    return str(error) or "the server did not reply"  # A timeout has no text.


def advice(user: str, error: str) -> str:
    if lacks_permission(error):
        return f"User {user or 'default'} lacks the permission for this."
    if error.startswith("MISCONF"):
        return "The server's disk is full. Writes are refused until space is freed."
    if "maxmemory" in error:  # redis-py drops the code OOM.
        return "The server's memory is full. The page Queues shows what takes it."
    return ""
