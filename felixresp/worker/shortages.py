"""Log that the server's memory or disk is full.

A worker asks the server now and then, because its own commands may still succeed while
those of producers or handlers are refused.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable
from typing import Any

from felixresp.client.errors import ReplyError
from felixresp.client.shortage_advice import advise
from felixresp.client.shortages import ASK_FULL, read_shortages
from felixresp.client.url import ServerUrl
from felixresp.worker.client import Client, RedisError, is_transient

FIRST_CHECK_S = 2.0
_CHECK_S = 5.0
# The user may lack the permission for XOVERVIEW, or the server may be Redis.
_CHECK_AFTER_REFUSAL_S = 3600.0
_LOG_INTERVAL_S = 300.0


class ShortageLog:
    def __init__(self, url: ServerUrl, log: Callable[[str], None]) -> None:
        self._url = url
        self._log = log
        self._logged_at = -math.inf

    def note(self, reply: Any) -> float:
        """Log a reply to ASK_FULL, and return the seconds until the next check."""
        if isinstance(reply, Exception):
            return _CHECK_S if is_transient(reply) else _CHECK_AFTER_REFUSAL_S
        if time.monotonic() < self._logged_at + _LOG_INTERVAL_S:
            return _CHECK_S

        try:
            shortages = read_shortages(reply)
        except ReplyError:
            return _CHECK_AFTER_REFUSAL_S

        for one in advise(shortages, self._url):
            if not one.refuses_writes:
                continue
            self._logged_at = time.monotonic()
            commands = " ".join(f"{why}: `{line}`." for why, line in one.commands)
            self._log(f"the server has no room. {one.title}. {one.text} {commands}")
        return _CHECK_S


async def log_shortages(client: Client, url: str, log: Callable[[str], None]) -> None:
    """Check the server until cancelled."""
    shortages, pause_s = ShortageLog(ServerUrl.parse(url), log), FIRST_CHECK_S
    task = asyncio.current_task()
    while task and not task.cancelling():  # redis-py may swallow a cancellation.
        await asyncio.sleep(pause_s)
        try:
            (reply,) = await client.send_once([ASK_FULL])
        except (RedisError, OSError) as error:
            reply = error
        pause_s = shortages.note(reply)
