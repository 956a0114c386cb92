"""Ask a router, on a connection of redis-py's, to name a shard that is down and not to
wait for it."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from redis.exceptions import ResponseError

from felixresp.client.shards import FAIL_FAST


def on_connect(connection: Any) -> None:
    """Set a new connection up and ask to fail fast, as its ``redis_connect_func``."""
    connection.on_connect()
    connection.send_command("PING", FAIL_FAST, check_health=False)
    # The router notes the request even if the user may not run PING.
    with suppress(ResponseError):
        connection.read_response()


async def ask_to_fail_fast(connection: Any) -> None:
    """Ask to fail fast on an asyncio connection.

    Call this directly: as a ``redis_connect_func`` of redis.asyncio, it causes a
    warning.
    """
    await connection.send_command("PING", FAIL_FAST, check_health=False)
    with suppress(ResponseError):
        await connection.read_response()
