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
    with suppress(ResponseError):  # It counts even if the user lacks PING.
        connection.read_response()


async def ask_to_fail_fast(connection: Any) -> None:
    """Ask to fail fast on an asyncio connection.

    This is no ``redis_connect_func``: with asyncio, that warns from Python 3.14 on.
    """
    await connection.send_command("PING", FAIL_FAST, check_health=False)
    with suppress(ResponseError):
        await connection.read_response()
