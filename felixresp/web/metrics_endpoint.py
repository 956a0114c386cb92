"""``/metrics``: what Prometheus asks for, as one of the server's users."""

from __future__ import annotations

from aiohttp import web

from felixresp.client.errors import ReplyError
from felixresp.web.backend import SignedOut, Unreachable
from felixresp.web.login import Login
from felixresp.web.metrics import exposition, questions


class MetricsEndpoint:
    def __init__(self, login: Login, match: str) -> None:
        """``match`` is a pattern for streams that always have series of their own."""
        self._login = login
        self._questions = questions(match)

    async def metrics(self, request: web.Request) -> web.Response:
        replies = []
        try:
            async with self._login.program(request) as server:
                replies = [await server.ask(*words) for words in self._questions]
        except SignedOut:
            headers = {"WWW-Authenticate": 'Basic realm="felixresp"'}
            return web.Response(
                status=401, text="Authentication required.", headers=headers
            )
        except ReplyError as error:
            return web.Response(status=403, text=str(error))
        except Unreachable:
            replies = []  # The metrics say that, too.
        body, content_type = exposition(replies, request.headers.get("Accept", ""))
        return web.Response(body=body, headers={"Content-Type": content_type})
