"""Sign-in, sign-out and HTTP Basic authentication against the server's ACL users."""

from __future__ import annotations

from asyncio import CancelledError
from base64 import b64decode
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import asynccontextmanager
from math import ceil
from urllib.parse import urlencode

from aiohttp import web

from felixresp.clock import SystemClock
from felixresp.text.formatting import age
from felixresp.tools.web.access.ended_session import NOTES, AfterSignIn
from felixresp.tools.web.access.public_url import PublicURL
from felixresp.tools.web.access.rate_limit import LoginRateLimiter
from felixresp.tools.web.access.sessions import AGE_S, NoPassword, Session, Sessions
from felixresp.tools.web.backend import Backend, Denied, SignedOut, Unreachable
from felixresp.tools.web.responses import Responses
from felixresp.tools.web.visit import Message, Page, read_values

_WRONG_PASSWORD = "Wrong user name or password."
_UNREACHABLE = "The server is unreachable."
_AFTER_SIGN_IN = "next", "outcome"  # The parameters with the parts of AfterSignIn.
_URL_BYTES_MAX = 8000  # aiohttp and nginx refuse a request line of over 8 KiB.


class Login:
    def __init__(
        self,
        sessions: Sessions,
        address: PublicURL,
        responses: Responses,
        user: str,
        routes: Collection[str],
    ) -> None:
        """``user`` is the name that the sign-in form starts with. ``routes`` are the
        pages to which a sign-in may lead."""
        self._paths = {f"{address.root}/{route}" for route in routes}
        self._sessions = sessions
        self._address = address
        self._responses = responses
        self._user = user
        self._rate_limiter = LoginRateLimiter()
        self._clock = SystemClock()

    def session(self, request: web.Request) -> Session:
        return self._sessions.find(request.cookies.get(_cookie_name(request), ""))

    async def require_sign_in(
        self, request: web.Request, after: AfterSignIn
    ) -> web.Response:
        """End the session and redirect to the sign-in form: the server requires a
        password, or no longer accepts the session's."""
        self.session(request).cache.clear()
        await self._sessions.end(request.cookies.get(_cookie_name(request), ""))
        if request.headers.get("Sec-Fetch-Site") == "cross-site":
            # The SameSite cookie is not sent on a link from another site, but it is
            # when the page reloads itself.
            session = self.session(request)
            message = Message(200, "One moment", reload_s=0)
            return self._responses.show_message(request, session, message)

        location = self._sign_in_url(after)
        if len(location) > _URL_BYTES_MAX:
            location = self._sign_in_url(after._replace(url=""))
        return web.Response(status=303, headers={"Location": location})

    async def show_form(self, request: web.Request) -> web.Response:
        advice = await self._sessions.missing_password_advice()
        after = AfterSignIn(*(request.query.get(name, "") for name in _AFTER_SIGN_IN))
        return self._form(request, after, error=advice)

    async def sign_in(self, request: web.Request) -> web.Response:
        form = await read_form(request)
        user, password, next_url, outcome = (
            form.get(name, [""])[-1] for name in ("user", "password", *_AFTER_SIGN_IN)
        )
        after = AfterSignIn(next_url, outcome)
        if not user:  # An empty name would connect unauthenticated.
            return self._form(request, after, user, _WRONG_PASSWORD, 403)

        source = self._client_address(request)
        if wait_s := ceil(self._rate_limiter.wait_s(source)):
            error = f"Too many wrong passwords. Try again in {age(wait_s * 1000)}."
            return self._form(request, after, user, error, 429)

        refund = self._rate_limiter.begin(source)
        try:
            secret = await self._sessions.start(user, password)
        except NoPassword as failure:
            refund()
            return self._form(request, after, user, str(failure), 403)
        except SignedOut:
            return self._form(request, after, user, _WRONG_PASSWORD, 403)
        except Unreachable as failure:
            refund()
            error = str(failure) if isinstance(failure, Denied) else _UNREACHABLE
            return self._form(request, after, user, error, 503)
        refund()

        await self._sessions.end(request.cookies.get(_cookie_name(request), ""))
        location = self._local_url(next_url)
        if note := NOTES.get(outcome):
            session = self._sessions.find(secret)
            location = self._responses.with_note(session, location, note)
        return self._redirect_with_cookie(request, secret, location)

    async def sign_out(self, request: web.Request) -> web.Response:
        await self._sessions.end(request.cookies.get(_cookie_name(request), ""))
        return self._redirect_with_cookie(request, "", f"{self._address.root}/sign-in")

    @asynccontextmanager
    async def basic_auth(self, request: web.Request) -> AsyncIterator[Backend]:
        """Authenticate one request with HTTP Basic. Raises SignedOut or Unreachable."""
        header = request.headers.get("Authorization")
        source = self._client_address(request)

        if header is None:
            await self._sessions.admit(self._sessions.visitor)
            self._sessions.visitor.server.expire_connections()
            yield self._sessions.visitor.server
            return

        if self._rate_limiter.wait_s(source):
            raise SignedOut
        server = self._sessions.connect(*_parse_basic(header))
        try:
            refund = self._rate_limiter.begin(source)
            try:
                await self._sessions.authenticate(server)
            except Unreachable, CancelledError:
                # A scrape is cancelled at its deadline. If that counted as a wrong
                # password, a hung server would lock Prometheus out.
                refund()
                raise
            refund()
            yield server
        finally:
            await server.close()

    async def require_basic_auth(self) -> web.Response:
        advice = await self._sessions.missing_password_advice()
        return web.Response(
            status=401,
            text=f"Authentication required. {advice}".strip(),
            headers={"WWW-Authenticate": 'Basic realm="felixresp"'},
        )

    def _client_address(self, request: web.Request) -> str:
        """Return the client's address; behind a proxy, the last in X-Forwarded-For."""
        forwarded = request.headers.get("X-Forwarded-For", "")
        if self._address.host and forwarded:
            return forwarded.rpartition(",")[2].strip()
        return request.remote or ""

    def _redirect_with_cookie(
        self, request: web.Request, secret: str, location: str
    ) -> web.Response:
        response = web.Response(status=303, headers={"Location": location})
        response.set_cookie(
            _cookie_name(request),
            secret,
            max_age=AGE_S if secret else 0,
            path=f"{self._address.root}/",
            secure=self._address.is_secure,
            httponly=True,
            samesite="Strict",
        )
        return response

    def _local_url(self, next_url: str) -> str:
        """Return the URL if it is a dashboard page, else the home page, to prevent open
        redirects."""
        is_ours = next_url.partition("?")[0] in self._paths and next_url.isprintable()
        return next_url if is_ours else f"{self._address.root}/"

    def _sign_in_url(self, after: AfterSignIn) -> str:
        pairs = zip(_AFTER_SIGN_IN, after, strict=True)
        query = urlencode({name: value for name, value in pairs if value})
        return f"{self._address.root}/sign-in?{query}"

    def _form(
        self,
        request: web.Request,
        after: AfterSignIn,
        user: str = "",
        error: str = "",
        status: int = 200,
    ) -> web.Response:
        context = {
            "after": after,
            "note": NOTES.get(after.outcome),
            "name": user or self._user,
            "error": error,
        }
        page = Page("sign_in.html", context, self._clock.wall_ms(), status)
        return self._responses.show(request, self.session(request), page)


async def read_form(request: web.Request) -> Mapping[str, Sequence[str]]:
    """Parse a URL-encoded form, which is ASCII."""
    try:
        return read_values((await request.read()).decode("ascii"))
    except ValueError:
        raise web.HTTPBadRequest from None


def _parse_basic(header: str) -> tuple[str, str]:
    """Parse a Basic header into user and password. Raises SignedOut."""
    kind, _, text = header.partition(" ")
    try:
        user, colon, password = b64decode(text).decode().partition(":")
    except ValueError:
        raise SignedOut from None
    if kind.lower() != "basic" or not colon or not user:
        raise SignedOut
    return user, password


def _cookie_name(request: web.Request) -> str:
    """Return the cookie's name. It includes the port, because browsers share cookies
    between the ports of a host."""
    socket = request.transport.get_extra_info("sockname") if request.transport else None
    return f"felixresp-{socket[1]}" if socket else "felixresp"
