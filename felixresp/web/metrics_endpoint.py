"""``/metrics``: what Prometheus asks for, as one of the server's users."""

from __future__ import annotations

from aiohttp import web

from felixresp.client.connection import Refused
from felixresp.web.backend import Away, SignedOut
from felixresp.web.login import Door
from felixresp.web.metrics import exposition, questions


class Scraping:
    def __init__(self, door: Door, match: str) -> None:
        """``match`` is a pattern for streams that always have series of their own."""
        self._door = door
        self._questions = questions(match)

    async def metrics(self, request: web.Request) -> web.Response:
        replies = []
        try:
            async with self._door.program(request) as server:
                replies = [await server.ask(*words) for words in self._questions]
        except SignedOut:
            headers = {"WWW-Authenticate": 'Basic realm="felixresp"'}
            return web.Response(status=401, text="Who asks?", headers=headers)
        except Refused as error:
            return web.Response(status=403, text=str(error))
        except Away:
            replies = []  # The metrics say that, too.
        body, content_type = exposition(replies, request.headers.get("Accept", ""))
        return web.Response(body=body, headers={"Content-Type": content_type})
