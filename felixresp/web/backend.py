"""What one user asks the server, with the rights of that user."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from functools import cache
from ssl import SSLContext
from typing import Any

from redis.asyncio import (
    ConnectionPool,
    Redis,
    SSLConnection,
    UnixDomainSocketConnection,
)
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff
from redis.exceptions import (
    AuthenticationError,
    NoPermissionError,
    RedisError,
    ResponseError,
)

from felixresp.client.connection import Word
from felixresp.client.errors import ReplyError
from felixresp.client.url import ServerUrl

_AT_ONCE = 4  # So many pages of one user are made at the same time.
_CONNECT_S = 3
_ANSWER_S = 10


class Unreachable(Exception):
    """The server does not answer."""


class SignedOut(Exception):
    """The server does not know this user, or wants a password."""


class NotAllowed(ReplyError):
    """The user lacks the right."""


class _TlsConnection(SSLConnection):
    """With our context: older releases of redis-py lack some options ``ssl_*``."""

    def __init__(self, *, context: SSLContext, **options: Any) -> None:
        super().__init__(**options)
        self.ssl_context.context = context


@cache
def _connection_options(text: str) -> dict[str, Any]:
    """Only where the server is: other options of the URL would win over ours."""
    url = ServerUrl.parse(text)
    options: dict[str, Any] = {"db": url.database}
    if url.scheme == "unix":
        return options | {
            "connection_class": UnixDomainSocketConnection,
            "path": url.path,
        }
    if url.scheme == "rediss":
        options |= {"connection_class": _TlsConnection, "context": url.tls_context()}
    return options | {"host": url.host, "port": url.port}


class _Connection:
    """A client that serves one command at a time, and so has one socket."""

    def __init__(self, options: Mapping[str, Any]) -> None:
        self.pool: ConnectionPool = ConnectionPool(**options)
        self.client: Any = Redis(connection_pool=self.pool)
        self.client.response_callbacks.clear()  # Replies stay as they were sent.
        self.is_expired = False


class Backend:
    """The connections of one user. They are made when they are needed."""

    def __init__(self, url: str, user: str = "", password: str = "") -> None:
        """Without a user it asks as who is not signed in. Raises ValueError for what is
        no URL of a server."""
        options = {
            **_connection_options(url),
            **({"username": user, "password": password} if user else {}),
            "protocol": 2,
            "retry": Retry(NoBackoff(), 0),  # What changed something is not done twice.
            "socket_connect_timeout": _CONNECT_S,
            "socket_timeout": None,  # Each question says how long it may take.
        }
        self._connections = [_Connection(options) for _ in range(_AT_ONCE)]
        self._idle: asyncio.LifoQueue[_Connection] = asyncio.LifoQueue()
        for connection in self._connections:
            self._idle.put_nowait(connection)

    def expire_connections(self) -> None:
        """Later commands reconnect first. The server checks a password only when a
        client connects, so an open connection would outlive a change of it."""
        for connection in self._connections:
            connection.is_expired = True

    async def ask(self, *words: Word, patience_s: float = _ANSWER_S) -> Any:
        """The reply. Raises Refused, SignedOut, Away."""
        try:
            async with asyncio.timeout(patience_s):
                return await self._execute(words)
        except AuthenticationError as error:
            raise SignedOut(str(error)) from None
        except NoPermissionError as error:
            raise NotAllowed(str(error)) from None
        except ResponseError as error:
            raise ReplyError(str(error)) from None
        except (RedisError, OSError) as error:  # TimeoutError is an OSError.
            raise Unreachable(str(error)) from None

    async def greet(self) -> None:
        """Raises SignedOut if the server does not take the user."""
        try:
            await self.ask("PING")
        except ReplyError:
            return  # Not everybody may do that, but it was heard.

    async def close(self) -> None:
        for connection in self._connections:
            await connection.pool.disconnect()

    async def _execute(self, words: Sequence[Word]) -> Any:
        async with asyncio.timeout(_ANSWER_S):
            connection = await self._idle.get()
        try:
            if connection.is_expired:
                await connection.pool.disconnect()
                connection.is_expired = False
            return await connection.client.execute_command(*words)
        finally:
            self._idle.put_nowait(connection)
