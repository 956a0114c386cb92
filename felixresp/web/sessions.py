"""Who is signed in.

A session is in memory only. It ends with this program, after half a day, when its user
signs out or is refused by the server, or when many others were at work since; and its
connections end with it.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable

from felixresp.web.backend import Backend
from felixresp.web.lru import LRUCache

AGE_S = 12 * 3600
SESSIONS_MAX = 100
_MEMORY = 50


class Session:
    """Somebody who looks, and what his next page must know of the last ones."""

    def __init__(self, server: Backend, user: str) -> None:
        self.server = server
        self.user = user  # It is empty where the server asks for no password.
        # Every form that changes something has it.
        self.token = secrets.token_urlsafe()
        self.memory: LRUCache[object] = LRUCache(_MEMORY)


class Sessions:
    def __init__(self, connect: Callable[[str, str], Backend]) -> None:
        """``connect`` gets the name and the password of a user, or empty texts."""
        self.connect = connect
        self._signed_in: LRUCache[Session] = LRUCache(SESSIONS_MAX)
        self._ending: set[asyncio.Task[None]] = set()
        self.visitor = Session(connect("", ""), "")

    def find(self, secret: str) -> Session:
        """Who is not signed in gets that of all visitors, with their rights."""
        return self._signed_in.use(secret) or self.visitor

    async def start(self, user: str, password: str) -> str:
        """The session's secret. Raises SignedOut, Away."""
        server = self.connect(user, password)
        try:
            await server.greet()
        except BaseException:
            await server.close()
            raise
        secret = secrets.token_urlsafe()
        gone = self._signed_in.keep(secret, Session(server, user))
        asyncio.get_running_loop().call_later(AGE_S, self._end_later, secret)
        if gone:
            await gone.server.close()
        return secret

    async def end(self, secret: str) -> None:
        if session := self._signed_in.pop(secret, None):
            await session.server.close()

    async def close(self) -> None:
        await self.visitor.server.close()
        for secret in list(self._signed_in):
            await self.end(secret)

    def _end_later(self, secret: str) -> None:
        task = asyncio.ensure_future(self.end(secret))
        self._ending.add(task)  # Nothing else holds it.
        task.add_done_callback(self._ending.discard)
