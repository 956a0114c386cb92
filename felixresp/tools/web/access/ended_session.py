"""What a user is told whose form has arrived after the session had ended.

The sign-in form shows the note, and so does the page that it returns to. The form that
was sent is dropped: it is never sent again by itself.
"""

from __future__ import annotations

from typing import NamedTuple

from felixresp.tools.web.backend import SignedOut
from felixresp.tools.web.refusals import no_change
from felixresp.tools.web.visit import Flash

_UNCHANGED, _UNKNOWN = "unchanged", "unknown"
# By the outcome, which the sign-in form passes on in its parameter ``outcome``.
NOTES = {
    _UNCHANGED: no_change("Your session had ended when you sent the form."),
    _UNKNOWN: Flash(
        "Your session ended during the change.",
        "The outcome is unknown: check before you try again.",
        is_bad=True,
    ),
}


class SignedOutMidway(SignedOut):
    """The server has rejected the session's password after a change had begun."""


class AfterSignIn(NamedTuple):
    # The page to return to. It comes from the browser, and is not checked yet.
    url: str
    outcome: str = ""  # A key of NOTES, if a form has led to the sign-in.


def outcome(error: SignedOut) -> str:
    """Return the outcome of a form that has met this error."""
    return _UNKNOWN if isinstance(error, SignedOutMidway) else _UNCHANGED
