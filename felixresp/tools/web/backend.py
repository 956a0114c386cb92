"""Connections from the dashboard to the server, authenticated as one user."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from ssl import SSLContext
from typing import Any

import redis.asyncio.connection
from redis.asyncio import (
    Connection,
    ConnectionPool,
    Redis,
    SSLConnection,
    UnixDomainSocketConnection,
)
from redis.asyncio.connection import AbstractConnection
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff
from redis.exceptions import (
    AuthenticationError,
    NoPermissionError,
    RedisError,
    ResponseError,
    TryAgainError,
)

from felixresp.client.errors import ReplyError
from felixresp.client.round_trips import Command, RoundTrips, arun_trips
from felixresp.client.shards import ShardDown, is_shard_down
from felixresp.client.shortage_advice import Advice, advise
from felixresp.client.shortages import ask_shortages
from felixresp.client.url import ServerUrl
from felixresp.tools.queries.connection import Arg
from felixresp.tools.queries.text_replies import as_bytes, as_text
from felixresp.tools.web.access.hiding import refuse_text_search, reply_filter
from felixresp.worker.fail_fast import ask_to_fail_fast
from felixresp.worker.protected_mode import ProtectedModeError, parser_class

_POOL_SIZE = 4  # Concurrent requests per user.
_CONNECT_S = 3
REPLY_S = 10
_Request = Callable[[Any], Awaitable[Any]]  # Takes a client of redis-py.


class Unreachable(Exception):
    """The server cannot be reached, or did not reply in time."""


class ShardUnreachable(Unreachable):
    """The server answers, but a shard that is needed is down. The message names it."""


class Denied(Unreachable):
    """The server's protected-mode refuses this machine. The message is the server's."""


class SignedOut(Exception):
    """The server rejected the credentials, or requires some."""


class NotAllowed(ReplyError):
    """The user lacks the permission."""


class _TryAgain(ReplyError):
    """A shard has no owner, or the store is away."""


class _FailsFast(AbstractConnection):
    async def connect(self) -> None:
        """Connect if necessary, and ask to fail fast while a shard is down. The pool
        calls this before each request."""
        if not self.is_connected:
            await super().connect()  # type: ignore[no-untyped-call]
            await ask_to_fail_fast(self)


class _TcpConnection(_FailsFast, Connection):
    pass


class _UnixConnection(_FailsFast, UnixDomainSocketConnection):
    pass


class _TlsConnection(_FailsFast, SSLConnection):
    """Uses our SSL context: older redis-py releases lack some ``ssl_*`` options."""

    def __init__(self, *, context: SSLContext, **options: Any) -> None:
        super().__init__(**options)
        self.ssl_context.context = context


@cache
def _connection_options(text: str) -> dict[str, Any]:
    """Return only the address options: others in the URL would override ours."""
    url = ServerUrl.parse(text)
    options: dict[str, Any] = {
        "db": url.database,
        "connection_class": _TcpConnection,
        "parser_class": parser_class(redis.asyncio.connection),
    }
    if url.scheme == "unix":
        return options | {"connection_class": _UnixConnection, "path": url.path}
    if url.scheme == "rediss":
        options |= {"connection_class": _TlsConnection, "context": url.tls_context()}
    return options | {"host": url.host, "port": url.port}


class _Connection:
    """A client that runs one command at a time, and so uses one socket."""

    def __init__(self, options: Mapping[str, Any]) -> None:
        self.pool: ConnectionPool = ConnectionPool(**options)
        self.client: Any = Redis(connection_pool=self.pool)
        self.client.response_callbacks.clear()  # Keep replies unparsed.
        self.is_expired = False


async def _pipelined(commands: Sequence[Command], client: Any) -> Any:
    async with client.pipeline(transaction=False) as pipeline:
        for command in commands:
            pipeline.execute_command(*as_bytes(command))
        return await pipeline.execute(raise_on_error=False)


def _as_round_trip_reply(reply: Any) -> Any:
    if isinstance(reply, list):
        return list(map(_as_round_trip_reply, reply))
    if isinstance(reply, TryAgainError):
        return _TryAgain(str(reply))
    if isinstance(reply, NoPermissionError):
        return NotAllowed(str(reply))
    return ReplyError(str(reply)) if isinstance(reply, Exception) else as_text(reply)


class Backend:
    """One user's connections, opened on demand."""

    def __init__(
        self,
        url: str,
        user: str = "",
        password: str = "",
        *,
        hides_arguments: bool = False,
    ) -> None:
        """Without ``user``, connect unauthenticated. Raises ValueError for an invalid
        server URL."""
        options = {
            **_connection_options(url),
            **({"username": user, "password": password} if user else {}),
            "protocol": 2,
            "retry": Retry(NoBackoff(), 0),  # A write must not run twice.
            "socket_connect_timeout": _CONNECT_S,
            "socket_timeout": None,  # Each request has its own timeout.
        }

        self.url = replace(ServerUrl.parse(url), user=user, password=password)
        self.hides_arguments = hides_arguments

        self._connections = [_Connection(options) for _ in range(_POOL_SIZE)]
        self._idle: asyncio.LifoQueue[_Connection] = asyncio.LifoQueue()
        for connection in self._connections:
            self._idle.put_nowait(connection)

    def expire_connections(self) -> None:
        """Make later commands reconnect. The server checks a password only when a
        client connects, so an open connection would outlive a password change."""
        for connection in self._connections:
            connection.is_expired = True

    async def ask(self, *arguments: Arg, timeout_s: float = REPLY_S) -> Any:
        """Run a command. Raises ReplyError, Hidden, SignedOut or Unreachable."""
        shown = self._reply_filter(arguments)
        return shown(
            await self._send(
                lambda client: client.execute_command(*arguments), timeout_s
            )
        )

    async def run[T](
        self,
        trips: RoundTrips[T],
        timeout_s: float = REPLY_S,
        *,
        is_change: bool = False,
    ) -> T:
        """Run the round trips. Raises Hidden, SignedOut or Unreachable.

        With ``is_change``, nothing is hidden from the replies, as a change may write
        back what it reads. A page shows only the change's counts and errors.
        """

        async def send(commands: list[Command]) -> list[Any]:
            filters = [self._reply_filter(one, is_change=is_change) for one in commands]
            replies = await self._send(partial(_pipelined, commands), timeout_s)
            pairs = zip(filters, replies, strict=True)
            return [_as_round_trip_reply(shown(reply)) for shown, reply in pairs]

        try:
            return await arun_trips(trips, send)
        except ShardDown as error:
            raise ShardUnreachable(str(error)) from None
        except _TryAgain as error:
            raise Unreachable(str(error)) from None

    async def shortages(self) -> list[Advice]:
        """Return advice if the server's memory or disk is full."""
        return advise(await self.run(ask_shortages()), self.url)

    def _reply_filter(
        self, command: Command, *, is_change: bool = False
    ) -> Callable[[Any], Any]:
        if self.hides_arguments:
            refuse_text_search(command)
            if not is_change:
                return reply_filter(command)
        return lambda reply: reply

    async def _send(self, request: _Request, timeout_s: float) -> Any:
        try:
            async with asyncio.timeout(timeout_s):
                return await self._execute(request)
        except ProtectedModeError as error:
            raise Denied(str(error)) from None
        except AuthenticationError as error:
            raise SignedOut(str(error)) from None
        except NoPermissionError as error:
            raise NotAllowed(str(error)) from None
        except TryAgainError as error:  # A shard has no owner, or the store is away.
            raise Unreachable(str(error)) from None
        except ResponseError as error:
            raise ReplyError(str(error)) from None
        except (RedisError, OSError) as error:  # TimeoutError is an OSError.
            kind = ShardUnreachable if is_shard_down(error) else Unreachable
            raise kind(str(error)) from None

    async def authenticate(self) -> None:
        """Raise SignedOut if the server rejects the credentials."""
        try:
            await self.ask("PING")
        except ReplyError:
            return  # Authenticated, but without the permission for PING.

    async def close(self) -> None:
        for connection in self._connections:
            await connection.pool.disconnect()

    async def _execute(self, request: _Request) -> Any:
        async with asyncio.timeout(REPLY_S):
            connection = await self._idle.get()
        try:
            if connection.is_expired:
                await connection.pool.disconnect()
                connection.is_expired = False
            return await request(connection.client)
        finally:
            self._idle.put_nowait(connection)
