"""Have Celery's worker log that the server's memory or disk is full."""

from __future__ import annotations

import logging
import threading
import time
from typing import Any

from redis import ConnectionPool, RedisError, SSLConnection

from felixresp.client.shortages import ASK_FULL
from felixresp.client.url import ServerUrl
from felixresp.worker.shortages import FIRST_CHECK_S, ShortageLog

_log = logging.getLogger("felixresp.celery")


def watch_server(sender: Any, **_: object) -> None:
    """Start the checks, on the signal worker_ready.

    They run in a thread, so that a shard which does not answer holds up no task.
    """
    pool = sender.connection.default_channel.pool
    name = "felixresp-shortages"
    threading.Thread(target=_watch, args=(pool,), name=name, daemon=True).start()


def _watch(pool: ConnectionPool) -> None:
    connection: Any = pool.connection_class(**pool.connection_kwargs)
    shortages = ShortageLog(_url_of(pool), _log.warning)
    pause_s = FIRST_CHECK_S
    while True:
        time.sleep(pause_s)
        try:
            connection.send_command(*ASK_FULL)
            reply = connection.read_response()
        except (RedisError, OSError) as error:
            reply = error
        pause_s = shortages.note(reply)


def _url_of(pool: ConnectionPool) -> ServerUrl:
    given = pool.connection_kwargs
    scheme = "rediss" if issubclass(pool.connection_class, SSLConnection) else "redis"
    return ServerUrl(
        name="",
        scheme="unix" if "path" in given else scheme,
        host=given.get("host", ""),
        port=given.get("port", 0),
        path=given.get("path", ""),
        database=given.get("db", 0),
        user=given.get("username") or "",
        password=given.get("password") or "",
        options={name: text for name, text in given.items() if isinstance(text, str)},
    )
