"""Signing in and out, as a user of the server."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from math import ceil
from urllib.parse import urlencode, urlsplit

from aiohttp import web

from felixresp.clock import SystemClock
from felixresp.display.formatting import age
from felixresp.web.backend import Backend, SignedOut, Unreachable
from felixresp.web.public_url import PublicURL
from felixresp.web.rate_limit import LoginRateLimiter
from felixresp.web.responses import Responses
from felixresp.web.sessions import AGE_S, Session, Sessions
from felixresp.web.visit import Message, Page, read_values

_WRONG = "Wrong user name or password."


class Login:
    def __init__(
        self, sessions: Sessions, address: PublicURL, answers: Responses, user: str
    ) -> None:
        """``user`` is who signs in if nobody types another name."""
        self._sessions = sessions
        self._address = address
        self._answers = answers
        self._user = user
        self._rate_limiter = LoginRateLimiter()
        self._clock = SystemClock()

    def session(self, request: web.Request) -> Session:
        return self._sessions.find(request.cookies.get(_cookie(request), ""))

    async def send_to(self, request: web.Request) -> web.Response:
        """The server wants a password, or no longer accepts that of the session."""
        self.session(request).memory.clear()
        await self._sessions.end(request.cookies.get(_cookie(request), ""))
        if request.headers.get("Sec-Fetch-Site") == "cross-site":
            # Behind a link from elsewhere the browser sends no cookie. It does when
            # the page loads itself again.
            session = self.session(request)
            message = Message(200, "One moment", again_s=0)
            return self._answers.say(request, session, message)
        wanted = request.raw_path if request.method == "GET" else ""
        place = f"{self._address.root}/sign-in?{urlencode({'next': wanted})}"
        return web.Response(status=303, headers={"Location": place})

    async def ask(self, request: web.Request) -> web.Response:
        return self._form(request, request.query.get("next", ""))

    async def enter(self, request: web.Request) -> web.Response:
        form = await read_form(request)
        user, password, wanted = (
            form.get(name, [""])[-1] for name in ("user", "password", "next")
        )
        if not user:  # It would be a visitor.
            return self._form(request, wanted, user, _WRONG, 403)
        source = self._source(request)
        if wait_s := ceil(self._rate_limiter.wait_s(source)):
            wrong = f"Too many wrong passwords. Try again in {age(wait_s * 1000)}."
            return self._form(request, wanted, user, wrong, 429)
        was_right = self._rate_limiter.begin(source)
        try:
            secret = await self._sessions.start(user, password)
        except SignedOut:
            return self._form(request, wanted, user, _WRONG, 403)
        except Unreachable:
            was_right()
            return self._form(request, wanted, user, "The server is unreachable.", 503)
        was_right()
        await self._sessions.end(request.cookies.get(_cookie(request), ""))
        return self._set(request, secret, self._safe(wanted))

    async def leave(self, request: web.Request) -> web.Response:
        await self._sessions.end(request.cookies.get(_cookie(request), ""))
        return self._set(request, "", f"{self._address.root}/sign-in")

    @asynccontextmanager
    async def program(self, request: web.Request) -> AsyncIterator[Backend]:
        """It signs in with each request, as HTTP has it. Raises SignedOut, Away."""
        header, source = request.headers.get("Authorization"), self._source(request)
        if header is None:
            self._sessions.visitor.server.expire_connections()
            yield self._sessions.visitor.server
            return
        if self._rate_limiter.wait_s(source):
            raise SignedOut
        server = self._sessions.connect(*_basic(header))
        try:
            was_right = self._rate_limiter.begin(source)
            try:
                await server.greet()
            except Unreachable:
                was_right()
                raise
            was_right()
            yield server
        finally:
            await server.close()

    def _source(self, request: web.Request) -> str:
        """Who tries. Behind a proxy it is the one that the proxy names last."""
        passed_on = request.headers.get("X-Forwarded-For", "")
        if self._address.host and passed_on:
            return passed_on.rpartition(",")[2].strip()
        return request.remote or ""

    def _set(self, request: web.Request, secret: str, place: str) -> web.Response:
        response = web.Response(status=303, headers={"Location": place})
        response.set_cookie(
            _cookie(request),
            secret,
            max_age=AGE_S if secret else 0,
            path=f"{self._address.root}/",
            secure=self._address.is_secure,
            httponly=True,
            samesite="Strict",
        )
        return response

    def _safe(self, wanted: str) -> str:
        """Only a page of ours."""
        home = f"{self._address.root}/"
        try:
            has_host = bool(urlsplit(wanted).netloc)
        except ValueError:
            return home
        is_ours = not has_host and wanted.startswith(home) and wanted.isprintable()
        return wanted if is_ours and "\\" not in wanted else home

    def _form(
        self,
        request: web.Request,
        wanted: str,
        user: str = "",
        wrong: str = "",
        status: int = 200,
    ) -> web.Response:
        facts = {"wanted": wanted, "name": user or self._user, "wrong": wrong}
        page = Page("sign_in.html", facts, self._clock.wall_ms(), status)
        return self._answers.show(request, self.session(request), page)


async def read_form(request: web.Request) -> Mapping[str, Sequence[str]]:
    """Browsers send it as a query, which is ASCII."""
    try:
        return read_values((await request.read()).decode("ascii"))
    except ValueError:
        raise web.HTTPBadRequest from None


def _basic(header: str) -> tuple[str, str]:
    """A user and a password. Raises SignedOut."""
    kind, _, text = header.partition(" ")
    try:
        user, colon, password = b64decode(text).decode().partition(":")
    except ValueError:
        raise SignedOut from None
    if kind.lower() != "basic" or not colon or not user:
        raise SignedOut
    return user, password


def _cookie(request: web.Request) -> str:
    """Browsers send a cookie to all ports of a host, and each may have such pages."""
    socket = request.transport and request.transport.get_extra_info("sockname")
    return f"felixresp-{socket[1]}" if socket else "felixresp"
