"""A worker in a few lines, over redis-py: one function for each stream.

What it promises stands in docs/workers.md. Everything but the functions runs in one
asyncio loop, so a claim is renewed also while a function computes in its thread.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import socket
import threading
from collections.abc import Callable
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from inspect import isawaitable, iscoroutinefunction
from typing import Any, TypeVar

try:
    from redis.asyncio import Redis
    from redis.asyncio.retry import Retry
    from redis.backoff import ConstantBackoff
    from redis.exceptions import AuthenticationError, RedisError, ResponseError
except ImportError as error:
    _MSG = "felixresp.worker needs redis-py: pip install 'felixresp[tools]'"
    raise ImportError(_MSG) from error

CLAIM_MS = 30_000  # So long after a worker was killed others get its jobs.
RENEW_S = 10.0
_POLL_MS = 1000  # A worker that is told to stop notices it after a poll.
_REASON_BYTES = 1024
_TRIES = 60  # The server may be started anew: a second lies between them.
_ENDING = (signal.SIGTERM, signal.SIGINT)

_log = logging.getLogger(__name__)


class Job(dict[str, str]):
    """The fields of an entry. Bytes that are no text are as ``surrogateescape`` has
    them."""

    def __init__(self, id_: str, fields: list[str], info: dict[str, Any]) -> None:
        super().__init__(zip(fields[::2], fields[1::2], strict=True))
        self.id = id_  # It is the same in each attempt.
        self.attempts = int(info["attempts"])  # It is 1 in the first.
        self.last_reason = str(info["last-reason"])
        self.receipt = str(info["receipt"])


class _Patience(Retry):
    """For a server that is away. A wrong password is as wrong a second later."""

    async def call_with_retry(self, do: Any, *rest: Any, **options: Any) -> Any:
        async def once() -> Any:
            try:
                return await do()
            except AuthenticationError as error:
                raise ResponseError(*error.args) from None

        return await super().call_with_retry(once, *rest, **options)


Function = TypeVar("Function", bound=Callable[[Job], object])


@dataclass(frozen=True, slots=True)
class _Task:
    stream: str
    function: Callable[[Job], object]
    at_once: int
    give_up_on: type[Exception] | tuple[type[Exception], ...]


class Worker:
    """Hands the jobs of streams to functions, until it is told to stop."""

    def __init__(
        self, url: str = "redis://localhost:6379", group: str = "workers"
    ) -> None:
        self._url = url
        self._group = group
        self._name = f"{socket.gethostname()[:64]}-{os.urandom(4).hex()}"
        self._tasks: list[_Task] = []
        self._stopping = False

    def on(
        self,
        stream: str,
        *,
        at_once: int = 1,
        give_up_on: type[Exception] | tuple[type[Exception], ...] = (),
    ) -> Callable[[Function], Function]:
        """The function gets the jobs of this stream, ``at_once`` of them at a time: in
        threads, or as tasks if it is ``async``. A job that raises is tried again, but
        for exceptions to ``give_up_on``: then it is a dead letter at once."""
        if at_once < 1:
            msg = f"at_once is {at_once}: pass 1 or more"
            raise ValueError(msg)
        if any(task.stream == stream for task in self._tasks):
            msg = f"{stream} has a function: give another one a Worker with its group"
            raise ValueError(msg)

        def add(function: Function) -> Function:
            self._tasks.append(_Task(stream, function, at_once, give_up_on))
            return function

        return add

    def run(self) -> None:
        """Works until SIGTERM, Ctrl-C or stop(), then finishes the jobs it has. A
        second signal ends the process at once."""
        asyncio.run(self._run_until_signal())

    def stop(self) -> None:
        """For any thread, and for the functions themselves. It takes no further job."""
        self._stopping = True

    async def run_async(self) -> None:
        """As run(), in a loop of yours and without signals: call stop() to end it."""
        if not self._tasks:
            msg = "the worker has no function: put @worker.on('STREAM') before one"
            raise RuntimeError(msg)
        slots = [task for task in self._tasks for _ in range(task.at_once)]
        threads = ThreadPoolExecutor(len(slots), "felixresp-worker")
        client: Any = Redis.from_url(
            self._url,
            protocol=2,
            decode_responses=True,
            encoding_errors="surrogateescape",
            retry=_Patience(ConstantBackoff(1), _TRIES),
            socket_timeout=10,
            max_connections=2 * len(slots),  # One is for a job, one for its claim.
        )
        try:
            async with client:
                ends = await asyncio.gather(
                    *(self._work(client, threads, task) for task in slots),
                    return_exceptions=True,
                )
        finally:
            threads.shutdown(wait=False)
        for end in ends:
            if end is not None:
                raise end

    async def _run_until_signal(self) -> None:
        loop = asyncio.get_running_loop()

        def end() -> None:
            self.stop()
            for number in _ENDING:
                loop.remove_signal_handler(number)
                signal.signal(number, signal.SIG_DFL)

        if threading.current_thread() is threading.main_thread():
            for number in _ENDING:
                loop.add_signal_handler(number, end)
        await self.run_async()

    async def _work(self, client: Any, threads: Executor, task: _Task) -> None:
        """One job after the other. If this fails, the rest of the worker stops too."""
        try:
            while not self._stopping:
                job = await self._next(client, task.stream)
                if job is None:
                    continue
                if self._stopping:
                    await self._give_back(client, task.stream, job, "SILENT")
                else:
                    await self._handle(client, threads, task, job)
        finally:
            self.stop()

    async def _next(self, client: Any, stream: str) -> Job | None:
        options = "COUNT", 1, "BLOCK", _POLL_MS, "VISIBILITY", CLAIM_MS
        try:
            found: Any = await client.execute_command(
                "XPOLL", stream, self._group, self._name, *options
            )
        except ResponseError as error:
            if not str(error).startswith("NOGROUP"):
                raise
            await self._create(client, stream)
            return None
        if not found:
            return None
        ((id_, fields, info),) = found
        return Job(id_, fields, dict(zip(info[::2], info[1::2], strict=True)))

    async def _create(self, client: Any, stream: str) -> None:
        try:
            await client.xgroup_create(stream, self._group, "0", mkstream=True)
        except ResponseError as error:
            if not str(error).startswith("BUSYGROUP"):  # Another was quicker.
                raise

    async def _handle(
        self, client: Any, threads: Executor, task: _Task, job: Job
    ) -> None:
        renewal = asyncio.create_task(self._renew(client, task.stream, job))
        try:
            await _call(threads, task.function, job)
        except Exception as error:
            _log.warning("%s %s failed", task.stream, job.id, exc_info=True)
            mode = "FATAL" if isinstance(error, task.give_up_on) else "FAIL"
            reason = "REASON", _reason(error)
            await self._give_back(client, task.stream, job, mode, *reason)
        else:
            # By its ID, because the work is done even if the claim was lost.
            await client.xack(task.stream, self._group, job.id)
        finally:
            renewal.cancel()

    async def _renew(self, client: Any, stream: str, job: Job) -> None:
        claim = "IDS", 1, job.receipt
        while True:
            await asyncio.sleep(RENEW_S)
            with suppress(RedisError):  # The next time may be in time, too.
                await client.execute_command(
                    "XEXTEND", stream, self._group, CLAIM_MS, *claim
                )

    async def _give_back(
        self, client: Any, stream: str, job: Job, mode: str, *reason: str
    ) -> None:
        claim = "IDS", 1, job.receipt
        try:
            await client.execute_command(
                "XNACK", stream, self._group, mode, *claim, *reason
            )
        except ResponseError as error:  # The claim lapses by itself.
            _log.warning("%s %s was not given back: %s", stream, job.id, error)


async def _call(threads: Executor, function: Callable[[Job], object], job: Job) -> None:
    if iscoroutinefunction(function):
        await function(job)
        return
    loop = asyncio.get_running_loop()
    result = await loop.run_in_executor(threads, function, job)
    if isawaitable(result):
        await result


def _reason(error: Exception) -> str:
    text = f"{type(error).__name__}: {error}".encode("utf-8", "backslashreplace")
    return text[:_REASON_BYTES].decode("utf-8", "ignore")
