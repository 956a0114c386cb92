"""From a page, or from what went wrong, to an answer of HTTP."""

from __future__ import annotations

from dataclasses import replace
from secrets import token_urlsafe

from aiohttp import web

from felixresp.client.errors import ReplyError
from felixresp.clock import SystemClock, seconds
from felixresp.display.escaping import shown
from felixresp.web.backend import NotAllowed, Unreachable
from felixresp.web.links import link, name_from_url
from felixresp.web.rendering import Rendering
from felixresp.web.sessions import Session
from felixresp.web.visit import Flash, Message, Page, Redirect, read_values

_AGAIN_S = 5
_GROUP = "This"  # Where a link names a group, that stands there.
_NOTE_S = 60
# While the server is away no rights can be checked, so only a page that is open and
# asks again this soon keeps its figures.
_PAGE_S = 30
_KEPT_MAX = 256 * 1024  # Pages with more characters are not kept.
_TOLD = "told"
_MISSING = ("No such", "NOGROUP", "The XGROUP subcommand requires")
_UNKNOWN = "unknown "  # So begins what a server says of a command that it has not.


class _Kept:
    """A note or a page that may be shown again, but not for long."""

    def __init__(self, value: Flash | Page, for_s: float) -> None:
        self.value = value
        self.until_s = seconds() + for_s


class Responses:
    def __init__(self, root: str, server: str) -> None:
        self._root = root
        self._server = server
        self._clock = SystemClock()
        self._rendering = Rendering(root, server)

    def give(
        self, request: web.Request, session: Session, made: Page | Message | Redirect
    ) -> web.Response:
        if isinstance(made, Message):
            return self.say(request, session, made)
        if isinstance(made, Redirect):
            return self._go(session, made)
        answer = self.show(request, session, made)
        if len(answer.text or "") <= _KEPT_MAX:
            session.memory.keep(request.raw_path, _Kept(made, _PAGE_S))
        else:
            session.memory.pop(request.raw_path, None)
        return answer

    def failed(
        self, request: web.Request, session: Session, error: Exception
    ) -> web.Response:
        """While the server is away the last figures stay, and say how old they are."""
        if isinstance(error, NotAllowed):
            session.memory.clear()
        page = _recall(session, request.raw_path)
        if isinstance(error, Unreachable) and isinstance(page, Page):
            session.memory.keep(request.raw_path, _Kept(page, _PAGE_S))
            return self.show(request, session, page, is_old=True)
        message = self._in_words(error, session.user)
        if isinstance(error, ReplyError) and (name := _group(request)):
            title = message.title.replace(_GROUP, name)
            message = replace(message, title=title)
        if request.method == "POST":
            message = replace(message, again_s=None)  # A form is not sent twice.
        return self.say(request, session, message)

    def show(
        self,
        request: web.Request,
        session: Session,
        page: Page,
        *,
        is_old: bool = False,
    ) -> web.Response:
        frame = {
            "again_s": _AGAIN_S if is_old else page.again_s,
            "every_s": _AGAIN_S if is_old else page.every_s,
            "alarm": False,
            "here": request.raw_path,
            "is_old": is_old,
            "note": _recall(session, _note(request.query.get(_TOLD, ""))),
            "now": page.now,
            "token": session.token,
            "user": session.user,
        }
        return web.Response(
            text=self._rendering.render(page.template, {**frame, **page.facts}),
            status=503 if is_old else page.status,
            content_type="text/html",
        )

    def say(
        self, request: web.Request, session: Session, message: Message
    ) -> web.Response:
        facts = {"message": message}
        now, again_s = self._clock.wall_ms(), message.again_s
        page = Page("message.html", facts, now, message.status, again_s=again_s)
        return self.show(request, session, page)

    def _go(self, session: Session, to: Redirect) -> web.Response:
        """The note is kept for that page, which may be loaded again."""
        told = token_urlsafe(8) if to.note else ""
        if to.note:
            session.memory.keep(_note(told), _Kept(to.note, _NOTE_S))
        place = link(self._root, to.place, {**to.values, _TOLD: told})
        return web.Response(status=303, headers={"Location": place})

    def _in_words(self, error: Exception, user: str) -> Message:
        code = str(error)
        if isinstance(error, Unreachable):
            title = f"{self._server} is unreachable"
            text = f"Retrying in {_AGAIN_S} seconds."
            return Message(503, title, text, again_s=_AGAIN_S)
        if isinstance(error, NotAllowed):
            text = f"User {user or 'default'} lacks the permission to view this."
            return Message(403, f"{_GROUP} is not accessible", text, code)
        if not isinstance(error, ReplyError):
            return Message(400, "Invalid link")
        if code.startswith(_MISSING):
            text = "It was removed or renamed."
            return Message(404, f"{_GROUP} no longer exists", text)
        if code.startswith(_UNKNOWN):
            text = "The dashboard needs a felixresp server of its own version or later."
            return Message(
                502, f"{self._server} does not support this page", text, code
            )
        return Message(502, "The server refused the request", code=code)


def _recall(session: Session, name: str) -> Flash | Page | None:
    kept = session.memory.get(name)
    return kept.value if isinstance(kept, _Kept) and seconds() < kept.until_s else None


def _group(request: web.Request) -> str:
    """What the link names, if it does."""
    values = read_values(request.raw_path.partition("?")[2])
    if "key" not in values or "group" not in values:
        return ""
    key, group = (shown(name_from_url(values[name][-1])) for name in ("key", "group"))
    return f"{group} on {key}"


def _note(told: str) -> str:
    """Its name in the memory, which also has pages by their paths."""
    return f"note {told}"
