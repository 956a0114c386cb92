"""Sessions of signed-in users.

Sessions are held in memory. A session ends, and its connections close, when the process
exits, after 12 hours, on sign-out, when the server rejects its password, or on LRU
eviction.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable
from typing import Protocol

from felixresp.tools.web.access.lru import LRUCache
from felixresp.tools.web.backend import Backend, SignedOut

AGE_S = 12 * 3600
SESSIONS_MAX = 100
ACTIONS_MAX = 4
_CACHE_SIZE = 50


class NoPassword(SignedOut):
    """A sign-in is required, and the server would accept any password."""


class Background(Protocol):
    """Work that goes on between a user's requests."""

    @property
    def is_running(self) -> bool: ...

    async def stop(self) -> None: ...


class Session:
    """A user's connections, CSRF token, and cache of pages and searches."""

    def __init__(self, server: Backend, user: str) -> None:
        self.server = server
        self.user = user  # Empty for visitors who have not signed in.
        # CSRF token, required by every form that changes something.
        self.token = secrets.token_urlsafe()
        self.cache: LRUCache[object] = LRUCache(_CACHE_SIZE)
        self.actions: LRUCache[Background] = LRUCache(ACTIONS_MAX)

    async def close(self) -> None:
        await asyncio.gather(*(action.stop() for action in self.actions.values()))
        await self.server.close()


class Sessions:
    def __init__(
        self, connect: Callable[[str, str], Backend], *, requires_sign_in: bool = False
    ) -> None:
        """``connect`` takes a user name and a password, both empty for visitors."""
        self.connect = connect
        self.requires_sign_in = requires_sign_in
        self._signed_in: LRUCache[Session] = LRUCache(SESSIONS_MAX)
        self._ending: set[asyncio.Task[None]] = set()
        self.visitor = Session(connect("", ""), "")

    def find(self, secret: str) -> Session:
        """Return the secret's session, or the one that anonymous visitors share."""
        return self._signed_in.use(secret) or self.visitor

    def admit(self, session: Session) -> None:
        """Raises SignedOut for a visitor who must sign in first."""
        if self.requires_sign_in and session is self.visitor:
            raise SignedOut

    async def authenticate(self, server: Backend) -> None:
        """Check a user's password. Raises SignedOut or Unreachable."""
        await server.authenticate()
        if self.requires_sign_in and server.url.user == "default":
            # If the server also accepts the visitor, who sends no password, then the
            # default user has none, and the check above has proved nothing.
            self.visitor.server.expire_connections()
            try:
                await self.visitor.server.authenticate()
            except SignedOut:
                return
            raise NoPassword

    async def start(self, user: str, password: str) -> str:
        """Sign in and return the session's secret. Raises SignedOut or Unreachable."""
        server = self.connect(user, password)
        try:
            await self.authenticate(server)
        except BaseException:
            await server.close()
            raise

        secret = secrets.token_urlsafe()
        evicted = self._signed_in.keep(secret, Session(server, user))
        asyncio.get_running_loop().call_later(AGE_S, self._end_later, secret)
        if evicted:
            await evicted.close()
        return secret

    async def end(self, secret: str) -> None:
        if session := self._signed_in.pop(secret, None):
            await session.close()

    async def close(self) -> None:
        await self.visitor.close()
        for secret in list(self._signed_in):
            await self.end(secret)

    def _end_later(self, secret: str) -> None:
        task = asyncio.ensure_future(self.end(secret))
        self._ending.add(task)  # The event loop holds tasks only weakly.
        task.add_done_callback(self._ending.discard)
