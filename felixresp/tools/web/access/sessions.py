"""Sessions of signed-in users.

Sessions are held in memory. A session ends, and its connections close, when the process
exits, after 12 hours, on sign-out, when the server rejects its password, or on LRU
eviction.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable
from typing import Any, Protocol

from felixresp.tools.web.access.lru import LRUCache
from felixresp.tools.web.backend import Backend, Denied, SignedOut, Unreachable

AGE_S = 12 * 3600
SESSIONS_MAX = 100
ACTIONS_MAX = 4
_CACHE_SIZE = 50
_SENT_FORMS_MAX = 1000
_PROBE_S = 2
_NO_PASSWORD = (
    "The user default cannot sign in until the server has a password. Set one with"
    " --requirepass, or start felixresp web with --allow-anonymous, which gives every"
    " visitor full access to the jobs."
)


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
        # The outcome of each confirmation and when it was sent, by its values' digest.
        self.sent_forms = LRUCache[tuple[asyncio.Task[Any], float]](_SENT_FORMS_MAX)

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

    async def admit(self, session: Session) -> None:
        """Raises SignedOut for a visitor who must sign in first, or Unreachable."""
        if self.requires_sign_in and session is self.visitor:
            raise SignedOut
        await self._require_password(session.user)

    async def authenticate(self, server: Backend) -> None:
        """Check a user's password. Raises SignedOut or Unreachable."""
        await server.authenticate()
        await self._require_password(server.url.user)

    async def missing_password_advice(self) -> str:
        """Return what to do if the server's lack of a password keeps people out, or
        else an empty string."""
        try:
            async with asyncio.timeout(_PROBE_S):
                await self._require_password("default")
        except (NoPassword, Denied) as error:
            return str(error)
        except Unreachable, TimeoutError:
            pass
        return ""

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

    async def _require_password(self, user: str) -> None:
        """Raises NoPassword if this user's sign-in proves nothing, or Unreachable."""
        if not self.requires_sign_in or user != "default":
            return

        # If the server accepts the visitor, who sends no password, then the default
        # user has none, and the server accepts any password for that user.
        self.visitor.server.expire_connections()
        try:
            await self.visitor.server.authenticate()
        except SignedOut:
            return
        raise NoPassword(_NO_PASSWORD)

    def _end_later(self, secret: str) -> None:
        task = asyncio.ensure_future(self.end(secret))
        self._ending.add(task)  # The event loop holds tasks only weakly.
        task.add_done_callback(self._ending.discard)
