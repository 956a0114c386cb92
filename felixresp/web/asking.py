"""What one user asks the server, with the rights of that user."""

from __future__ import annotations

import asyncio
from typing import Any

from redis.asyncio import BlockingConnectionPool, Redis
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff
from redis.exceptions import (
    AuthenticationError,
    NoPermissionError,
    RedisError,
    ResponseError,
)

from felixresp.tools.endpoint import Refused, Word

_AT_ONCE = 4  # So many pages of one user are made at the same time.
_CONNECT_S = 3
_ANSWER_S = 10


class Away(Exception):
    """The server does not answer."""


class SignedOut(Exception):
    """The server does not know this user, or wants a password."""


class NotAllowed(Refused):
    """The user lacks the right."""


class Server:
    """The connections of one user. They are made when they are needed."""

    def __init__(self, url: str, user: str = "", password: str = "") -> None:
        """Without a user it asks as who is not signed in. Raises ValueError for what is
        no URL of a server."""
        signing_in = {"username": user, "password": password} if user else {}
        self._pool: BlockingConnectionPool = BlockingConnectionPool.from_url(
            url,
            **signing_in,
            max_connections=_AT_ONCE,
            timeout=_ANSWER_S,
            protocol=2,
            retry=Retry(NoBackoff(), 0),  # What changed something is not done twice.
            socket_connect_timeout=_CONNECT_S,
            socket_timeout=None,  # Each question says how long it may take.
        )
        self._client: Any = Redis(connection_pool=self._pool)
        self._client.response_callbacks.clear()  # Replies stay as they were sent.

    async def ask(self, *words: Word, patience_s: float = _ANSWER_S) -> Any:
        """The reply. Raises Refused, SignedOut, Away."""
        try:
            async with asyncio.timeout(patience_s):
                return await self._client.execute_command(*words)
        except AuthenticationError as error:
            raise SignedOut(str(error)) from None
        except NoPermissionError as error:
            raise NotAllowed(str(error)) from None
        except ResponseError as error:
            raise Refused(str(error)) from None
        except (RedisError, OSError) as error:  # TimeoutError is an OSError.
            raise Away(str(error)) from None

    async def greet(self) -> None:
        """Raises SignedOut if the server does not take the user."""
        try:
            await self.ask("PING")
        except Refused:
            return  # Not everybody may do that, but it was heard.

    async def close(self) -> None:
        await self._pool.disconnect()
