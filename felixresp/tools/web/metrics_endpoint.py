"""``/metrics``: the Prometheus endpoint, authenticated as one of the server's users."""

from __future__ import annotations

from aiohttp import web

from felixresp.client.errors import ReplyError
from felixresp.tools.queries.overview import ask_overview
from felixresp.tools.web.access.login import Login
from felixresp.tools.web.backend import SignedOut, Unreachable
from felixresp.tools.web.metrics import exposition, overview_options


class MetricsEndpoint:
    def __init__(self, login: Login, match: str) -> None:
        """Streams that match ``match`` always get their own series."""
        self._login = login
        self._overviews = overview_options(match)

    async def metrics(self, request: web.Request) -> web.Response:
        replies = []
        try:
            async with self._login.basic_auth(request) as server:
                replies = [await server.ask("INFO")]
                replies += [
                    await server.run(ask_overview(*each)) for each in self._overviews
                ]
        except SignedOut:
            headers = {"WWW-Authenticate": 'Basic realm="felixresp"'}
            return web.Response(
                status=401, text="Authentication required.", headers=headers
            )
        except ReplyError as error:
            return web.Response(status=403, text=str(error))
        except Unreachable:
            replies = []  # Reported as felixresp_up 0.
        body, content_type = exposition(replies, request.headers.get("Accept", ""))
        return web.Response(body=body, headers={"Content-Type": content_type})
