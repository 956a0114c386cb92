"""Values for redis-py's ``redis_connect_func``, with which a router names a shard that
is down, and does not wait for it."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from redis.exceptions import ResponseError

from felixresp.client.shards import FAIL_FAST


def on_connect(connection: Any) -> None:
    connection.on_connect()
    connection.send_command("PING", FAIL_FAST, check_health=False)
    with suppress(ResponseError):  # It counts even if the user lacks PING.
        connection.read_response()


async def on_async_connect(connection: Any) -> None:
    await connection.on_connect()
    await connection.send_command("PING", FAIL_FAST, check_health=False)
    with suppress(ResponseError):
        await connection.read_response()
