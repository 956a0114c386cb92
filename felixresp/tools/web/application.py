"""The dashboard's routes, security headers, and Host and CSRF checks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from functools import partial
from secrets import compare_digest

from aiohttp import web

from felixresp.client.errors import ReplyError
from felixresp.client.shards import down_text
from felixresp.client.url import ServerUrl
from felixresp.log import log_line
from felixresp.tools.display.hints import hints_for
from felixresp.tools.queries.queues.lookup import check_shards
from felixresp.tools.web.access import ended_session
from felixresp.tools.web.access.ended_session import AfterSignIn, SignedOutMidway
from felixresp.tools.web.access.hiding import Hidden
from felixresp.tools.web.access.login import Login, read_form
from felixresp.tools.web.access.public_url import PublicURL
from felixresp.tools.web.access.sessions import Sessions
from felixresp.tools.web.backend import Backend, SignedOut, Unreachable
from felixresp.tools.web.metrics_endpoint import MetricsEndpoint
from felixresp.tools.web.pages import bulk, dead_change, give_up, key_change, pausing
from felixresp.tools.web.pages.children import children
from felixresp.tools.web.pages.cron import cron, run_now, run_question
from felixresp.tools.web.pages.enqueue import enqueue, enqueue_form, form_in_outage
from felixresp.tools.web.pages.entry import entry
from felixresp.tools.web.pages.job_change import change_job, job_question
from felixresp.tools.web.pages.list_queue import list_queue
from felixresp.tools.web.pages.overview import overview
from felixresp.tools.web.pages.queue import jobs, keys, letters, queue
from felixresp.tools.web.pages.search import search
from felixresp.tools.web.pages.tasks import tasks
from felixresp.tools.web.pages.workers import workers
from felixresp.tools.web.rendering import HERE
from felixresp.tools.web.responses import Responses
from felixresp.tools.web.sent_forms import act_once
from felixresp.tools.web.visit import Message, Page, Redirect, Visit, read_values

_HEADERS = {
    "Cache-Control": "no-store",
    "Content-Security-Policy": (
        "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self';"
        " connect-src 'self'; form-action 'self'; base-uri 'none';"
        " frame-ancestors 'none'"
    ),
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "same-origin",  # With no-referrer, forms would send no Origin.
    "Server": "felixresp",
    "X-Content-Type-Options": "nosniff",
}
_FORM_BYTES = 64 * 1024
_NO_PASSWORD = "leave the password out of the URL: people sign in on the page"
_UNCHANGED = "Nothing was changed"

_PageBuilder = Callable[[Visit], Awaitable[Page | Message | Redirect]]
_Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


async def _question(visit: Visit) -> Page | Message | Redirect:
    if visit.text("do") == "give-up":
        return await give_up.question(visit)
    if visit.text("do") in ("pause", "resume"):
        return await pausing.question(visit)
    return await dead_change.question(visit)


async def _confirmed_change(visit: Visit) -> Page | Message | Redirect:
    if visit.text("do") == "give-up":
        return await give_up.change(visit)
    if visit.text("do") in ("pause", "resume"):
        return await pausing.change(visit)
    return await dead_change.change(visit)


async def _naming_down_shards(
    build: _PageBuilder, visit: Visit
) -> Page | Message | Redirect:
    down = await visit.session.server.run(check_shards(visit.name("key")))
    with hints_for(visit.session.server.url):
        result = await build(visit)
    if down and isinstance(result, Page):
        frame = {"shards_down": down_text(down), "alarm": True}
        return replace(result, context={**result.context, **frame})
    return result


async def _noting_a_sign_out(
    apply: _PageBuilder, visit: Visit
) -> Page | Message | Redirect:
    """The check of the shards has just passed with the session's password. So if the
    server rejects it now, a part of the change may have been made."""
    try:
        return await apply(visit)
    except SignedOut as error:
        raise SignedOutMidway(str(error)) from None


_PAGES: Mapping[str, _PageBuilder] = {
    "": overview,
    "search": search,
    "workers": workers,
    "cron": cron,
    "cron-run": run_question,
    "queue": queue,
    "tasks": tasks,
    "list": list_queue,
    "dead": letters,
    "keys": keys,
    "key": key_change.question,
    "entry": entry,
    "children": children,
    "ask": _question,
    "jobs": jobs,
    "job": job_question,
    "bulk": bulk.show,
    "enqueue": enqueue_form,
}
# A change that may have reached the server returns its outcome, even an unknown one. So
# if one of these raises Unreachable, ReplyError or ValueError, nothing was changed.
_CHANGES: Mapping[str, _PageBuilder] = {
    "cron-run": run_now,
    "do": _confirmed_change,
    "job": change_job,
    "key": key_change.change,
    "select": bulk.select,
    "bulk": bulk.answer,
    "enqueue": enqueue,
}


class Application:
    def __init__(
        self,
        url: str,
        address: PublicURL,
        metrics_match: str = "",
        *,
        requires_sign_in: bool = False,
        hides_arguments: bool = False,
    ) -> None:
        """A user name in ``url`` prefills the sign-in form. Raises ValueError for an
        invalid server URL."""
        server = ServerUrl.parse(url)
        if server.password:
            raise ValueError(_NO_PASSWORD)

        self._address = address
        self._sessions = Sessions(
            partial(Backend, url, hides_arguments=hides_arguments),
            requires_sign_in=requires_sign_in,
        )
        self._responses = Responses(
            address.root, server, hides_arguments=hides_arguments
        )
        name = server.user or "default"
        self._login = Login(self._sessions, address, self._responses, name, _PAGES)
        self._metrics = MetricsEndpoint(self._login, metrics_match)

    def build(self) -> web.Application:
        app = web.Application(middlewares=[self._guard], client_max_size=_FORM_BYTES)
        root = self._address.root

        for route, page in _PAGES.items():
            app.router.add_get(f"{root}/{route}", self._page_handler(page))
        for route, apply in _CHANGES.items():
            app.router.add_post(f"{root}/{route}", partial(self._change, apply))

        app.router.add_get("/live", _live)  # Probes do not go through the proxy.
        app.router.add_get(f"{root}/metrics", self._metrics.metrics)
        app.router.add_get(f"{root}/sign-in", self._login.show_form)
        app.router.add_post(f"{root}/sign-in", self._login.sign_in)
        app.router.add_post(f"{root}/sign-out", self._login.sign_out)
        app.router.add_static(f"{root}/static", HERE / "static")

        app.on_response_prepare.append(_add_headers)
        app.on_cleanup.append(self._close)
        return app

    async def warn_if_password_is_missing(self) -> None:
        if advice := await self._sessions.missing_password_advice():
            log_line(advice)

    @web.middleware
    async def _guard(
        self, request: web.Request, handler: _Handler
    ) -> web.StreamResponse:
        host, origin = request.host, request.headers.get("Origin", "")
        if not (self._address.is_ours(host) or self._allows_any_host(request.path)):
            text = "If this is the dashboard's address, start felixresp web with"
            code = f"--public-url http://{host}"
            message = Message(403, "Unknown host name", text, code, names_server=False)
            session = self._login.session(request)
            return self._responses.show_message(request, session, message)

        if request.method == "POST" and not self._address.is_from_here(origin, host):
            return self._message(
                request, 403, _UNCHANGED, "The form came from another site."
            )

        try:
            return await handler(request)
        except web.HTTPClientError as error:
            return self._message(request, error.status, error.reason)

    def _allows_any_host(self, path: str) -> bool:
        """Prometheus may use a service's name. DNS rebinding can read nothing where
        each request needs a password."""
        is_metrics = path == f"{self._address.root}/metrics"
        return path == "/live" or (is_metrics and self._sessions.requires_sign_in)

    def _page_handler(self, build_page: _PageBuilder) -> _Handler:
        async def handle(request: web.Request) -> web.StreamResponse:
            session = self._login.session(request)
            session.server.expire_connections()
            try:
                await self._sessions.admit(session)
                query = read_values(request.raw_path.partition("?")[2])
                result = await _naming_down_shards(build_page, Visit(session, query))
            except SignedOut:
                after = AfterSignIn(request.raw_path)
                return await self._login.require_sign_in(request, after)
            except (Hidden, Unreachable, ReplyError, ValueError) as error:
                return self._responses.failed(request, session, error)
            return self._responses.respond(request, session, result)

        return handle

    async def _change(
        self, apply: _PageBuilder, request: web.Request
    ) -> web.StreamResponse:
        session = self._login.session(request)
        session.server.expire_connections()

        visit = Visit(session, await read_form(request))
        token = visit.text("token").encode()
        has_token = compare_digest(token, session.token.encode())
        try:
            await self._sessions.admit(session)
            if not has_token:
                if token:  # It may be of an ended session, whose user must sign in.
                    await session.server.authenticate()
                text = "Your session has changed. Go back and reload the page."
                return self._message(request, 403, _UNCHANGED, text)
            change = partial(_noting_a_sign_out, apply)
            result = await act_once(visit, partial(_naming_down_shards, change, visit))
        except SignedOut as error:
            after = AfterSignIn(visit.text("return_to"), ended_session.outcome(error))
            return await self._login.require_sign_in(request, after)
        except (Hidden, Unreachable, ReplyError, ValueError) as error:
            # Only the form Enqueue has much typed input, which an outage must not lose.
            if not (has_token and apply is enqueue and isinstance(error, Unreachable)):
                return self._responses.failed(request, session, error)
            result = form_in_outage(visit, error)
        return self._responses.respond(request, session, result)

    def _message(
        self, request: web.Request, status: int, title: str, text: str = ""
    ) -> web.Response:
        session = self._login.session(request)
        message = Message(status, title, text)
        return self._responses.show_message(request, session, message)

    async def _close(self, _: web.Application) -> None:
        await self._sessions.close()


async def _live(_: web.Request) -> web.Response:
    return web.Response(text="ok\n")


async def _add_headers(_: web.Request, response: web.StreamResponse) -> None:
    response.headers.update(_HEADERS)
    if isinstance(response, web.FileResponse):  # Static files hold no user data.
        response.headers["Cache-Control"] = "no-cache"
