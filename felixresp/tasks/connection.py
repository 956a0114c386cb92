"""The application's connections, with resends while the server is unavailable."""

from __future__ import annotations

import asyncio
import os
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from functools import cache, partial
from typing import Any, ParamSpec, TypeVar

import redis
from redis.exceptions import AuthenticationError, RedisError, ResponseError

from felixresp.tasks.queues import Command
from felixresp.worker.client import is_transient, pool_options

P = ParamSpec("P")
T = TypeVar("T")

# Outlasts a failover, and stays within the 100 s in which the server knows a resend.
OUTAGE_MAX_S = 10.0
_THREADS = 32


class Server:
    """Thread-safe and fork-safe. Connects on first use."""

    def __init__(self, url: str) -> None:
        """Raises ValueError for an invalid URL."""
        if not isinstance(url, str):
            msg = f"the URL is {url!r}: pass one like redis://localhost:6379"
            raise ValueError(msg)
        self.url = url
        options = pool_options(url, redis.connection)
        self._connect = partial(options.pop("connection_class"), **options)
        # By process. redis-py's pool and pipeline take much more CPU.
        self._idle: defaultdict[int, list[Any]] = defaultdict(list)

    def call(self, *command: str | bytes | int) -> Any:
        """Send one command that is safe to resend. Raises its error."""
        (reply,) = self.send([command])
        if isinstance(reply, ResponseError):
            raise reply
        return reply

    def send(self, commands: Sequence[Command]) -> list[Any]:
        """Send commands that are safe to resend. Error replies are in the list."""
        deadline = time.monotonic() + OUTAGE_MAX_S
        pause_s = 0.01
        while True:
            try:
                return self._send_once(commands)
            except (RedisError, OSError) as error:
                is_final = isinstance(error, AuthenticationError)
                if is_final or not is_transient(error) or time.monotonic() > deadline:
                    raise
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, 0.5)

    def close(self) -> None:
        for link in self._take_idle():
            link.disconnect()

    def _take_idle(self) -> Iterator[Any]:
        with suppress(IndexError):
            while True:
                yield self._idle[os.getpid()].pop()

    def _send_once(self, commands: Sequence[Command]) -> list[Any]:
        for link in self._take_idle():
            with suppress(redis.ConnectionError):  # It was closed while idle.
                return self._exchange(link, commands)
        return self._exchange(self._connect(), commands)

    def _exchange(self, link: Any, commands: Sequence[Command]) -> list[Any]:
        replies: list[Any] = []
        try:
            link.send_packed_command(link.pack_commands(commands))
            for _ in commands:
                try:
                    replies.append(link.read_response())
                except ResponseError as error:
                    replies.append(error)
        except BaseException:
            link.disconnect()
            raise
        self._idle[os.getpid()].append(link)
        for reply in replies:
            if isinstance(reply, ResponseError) and is_transient(reply):
                raise reply
        return replies


def raise_first_error(replies: Sequence[Any], *, ignored: tuple[str, ...] = ()) -> None:
    """Look into the reply of EXEC too."""
    for reply in replies:
        for part in reply if isinstance(reply, list) else [reply]:
            if isinstance(part, ResponseError) and not str(part).startswith(ignored):
                raise part


async def in_thread(function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Unlike redis-py's async client, this works from any number of event loops."""
    call = partial(function, *args, **kwargs)
    threads = _threads(os.getpid())
    loop = asyncio.get_running_loop()
    return await loop.run_in_executor(threads, copy_context().run, call)


@cache
def _threads(pid: int) -> ThreadPoolExecutor:
    """Not the loop's default executor, which an outage would fill. A forked child needs
    its own."""
    return ThreadPoolExecutor(_THREADS, f"felixresp-tasks-{pid}")
