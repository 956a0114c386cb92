"""A job worker built on redis-py, with one handler per stream.

docs/python.md describes its guarantees. Polls, heartbeats and acknowledgements run in a
thread with its own event loop, so that no handler can block or cancel them.
"""

from __future__ import annotations

import asyncio
import os
import socket
import threading
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

from felixresp.worker.client import POLL_S, Client, RedisError, ResponseError, Stopped
from felixresp.worker.failures import ExceptionTypes, warn
from felixresp.worker.handlers import Handlers
from felixresp.worker.partitions import partition_for, partition_keys
from felixresp.worker.signals import independent_children, on_stop_signal

__all__ = ["Job", "Worker", "partition_for", "partition_keys"]

CLAIM_MS = 30_000  # Visibility timeout: a killed worker's jobs return after this.
RENEW_S = 10.0  # The heartbeat interval.
_POLL_MS = POLL_S * 1000  # An idle worker notices a stop after a poll.
# How long a stopping worker waits for the server. Docker kills it after 10 seconds.
_POLL_GRACE_S = POLL_S + 1
_ACK_GRACE_S = 5.0


class Job(dict[str, str]):
    """An entry's fields. Undecodable bytes are kept with ``surrogateescape``.

    A test makes one by hand: ``Job({"to": "ann"}, attempts=3)``.
    """

    def __init__(
        self,
        id_: str | Mapping[str, str],
        fields: Sequence[str] = (),
        info: Mapping[str, Any] | None = None,
        *,
        attempts: int = 1,
        last_reason: str = "",
    ) -> None:
        if isinstance(id_, str):  # The three parts of an element of XPOLL's reply.
            super().__init__(zip(fields[::2], fields[1::2], strict=True))
        else:
            super().__init__(id_)
        info = info or {"attempts": attempts, "last-reason": last_reason, "receipt": ""}
        self.id = id_ if isinstance(id_, str) else "1-0"  # The same in every attempt.
        self.attempts = int(info["attempts"])  # 1 in the first attempt.
        self.last_reason = str(info["last-reason"])
        self.receipt = str(info["receipt"])


Function = TypeVar("Function", bound=Callable[[Job], object])


@dataclass(frozen=True, slots=True)
class _Registration:
    stream: str
    function: Callable[[Job], object]
    at_once: int
    give_up_on: ExceptionTypes


class Worker:
    """Runs a handler for each job of its streams, until it is stopped."""

    def __init__(
        self, url: str = "redis://localhost:6379", group: str = "workers"
    ) -> None:
        self._url = url
        self._group = group
        self._name = f"{socket.gethostname()[:64]}-{os.urandom(4).hex()}"
        self._registrations: list[_Registration] = []
        self._stopping = False

    def on(
        self, stream: str, *, at_once: int = 1, give_up_on: ExceptionTypes = ()
    ) -> Callable[[Function], Function]:
        """Register the decorated function as the handler for a stream's jobs.

        ``at_once`` is the concurrency: plain handlers run in threads, ``async`` ones as
        tasks. A job whose handler raises is retried, unless the exception matches
        ``give_up_on``: then the job goes straight to the dead-letter queue.
        """
        if at_once < 1:
            msg = f"at_once is {at_once}: pass 1 or more"
            raise ValueError(msg)
        if any(other.stream == stream for other in self._registrations):
            msg = f"{stream} has a function: give another one a Worker with its group"
            raise ValueError(msg)
        try:
            issubclass(object, give_up_on)
        except TypeError:
            msg = f"give_up_on is {give_up_on!r}: pass an exception class, or a tuple"
            raise TypeError(msg) from None

        def add(function: Function) -> Function:
            self._registrations.append(
                _Registration(stream, function, at_once, give_up_on)
            )
            return function

        return add

    def run(self) -> None:
        """Process jobs until SIGTERM, Ctrl-C or stop(), then shut down gracefully:
        running jobs are completed. A second signal ends the process immediately."""
        if _is_in_event_loop():
            msg = "an event loop is running: use await worker.run_async()"
            raise RuntimeError(msg)
        with on_stop_signal(self.stop), asyncio.Runner() as runner:
            handlers, ended = self._start(runner.get_loop())
            try:
                handlers.run_loop_until(ended)
            finally:
                self.stop()
        ended.result()

    def stop(self) -> None:
        """Stop taking new jobs. Safe to call from any thread, and from a handler."""
        self._stopping = True

    async def run_async(self) -> None:
        """Like run(), in the caller's event loop and without signal handlers: call
        stop() to end it."""
        handlers, ended = self._start(asyncio.get_running_loop())
        waiting = asyncio.wrap_future(ended)
        try:
            await asyncio.shield(waiting)
        except asyncio.CancelledError:
            self.stop()
            await handlers.cancel_tasks()
            # A thread cannot be cancelled, so its job is not waited for.
            await asyncio.wait([waiting], timeout=_POLL_GRACE_S)
            waiting.cancel()
            raise

    def _start(self, loop: asyncio.AbstractEventLoop) -> tuple[Handlers, Future[None]]:
        """Start the worker's thread. ``async`` handlers will run in ``loop``."""
        if not self._registrations:
            msg = "the worker has no function: put @worker.on('STREAM') before one"
            raise RuntimeError(msg)
        slots = [entry for entry in self._registrations for _ in range(entry.at_once)]
        handlers = Handlers(loop, len(slots))
        ended: Future[None] = Future()
        ended.set_running_or_notify_cancel()

        def serve() -> None:
            try:
                with independent_children(self):
                    asyncio.run(self._serve(handlers, slots))
            except BaseException as error:
                ended.set_exception(error)
            else:
                ended.set_result(None)

        threading.Thread(target=serve, name="felixresp-claims", daemon=True).start()
        return handlers, ended

    async def _serve(self, handlers: Handlers, slots: list[_Registration]) -> None:
        # A slot needs one connection for its job, and one to renew the claim.
        client = Client(self._url, 2 * len(slots), lambda: self._stopping)
        results = await asyncio.gather(
            *(self._work(client, handlers, slot) for slot in slots),
            return_exceptions=True,
        )
        handlers.close()
        await client.close()
        for result in results:
            if result is not None and not isinstance(result, Stopped):
                raise result

    async def _work(
        self, client: Client, handlers: Handlers, slot: _Registration
    ) -> None:
        """Process jobs in one concurrency slot. An error stops the whole worker."""
        try:
            while not self._stopping:
                job = await self._next(client, slot.stream)
                if job is None:
                    continue
                claim = _Claim(client, slot.stream, self._group, job.id, job.receipt)
                if self._stopping:
                    await claim.nack("SILENT")
                else:
                    await _handle(handlers, slot, job, claim)
        finally:
            self.stop()

    async def _next(self, client: Client, stream: str) -> Job | None:
        poll = "XPOLL", stream, self._group, self._name
        options = "COUNT", 1, "BLOCK", _POLL_MS, "VISIBILITY", CLAIM_MS
        try:
            reply = await client.call(*poll, *options, grace_s=_POLL_GRACE_S)
        except ResponseError as error:
            if not str(error).startswith("NOGROUP"):
                raise
            await self._create_group(client, stream)
            return None
        if not reply:
            return None
        ((id_, fields, info),) = reply
        return Job(id_, fields, dict(zip(info[::2], info[1::2], strict=True)))

    async def _create_group(self, client: Client, stream: str) -> None:
        create = "XGROUP", "CREATE", stream, self._group, "0", "MKSTREAM"
        try:
            await client.call(*create, grace_s=_POLL_GRACE_S)
        except ResponseError as error:
            if not str(error).startswith("BUSYGROUP"):  # Another worker created it.
                raise


@dataclass(frozen=True, slots=True)
class _Claim:
    """The claim on a job. Separate from the Job, which the handler may modify."""

    client: Client
    stream: str
    group: str
    id: str
    receipt: str

    async def heartbeat(self) -> None:
        while True:
            await asyncio.sleep(RENEW_S)
            with suppress(RedisError, OSError, Stopped):  # The next try may succeed.
                await self._call("XEXTEND", CLAIM_MS, "IDS", 1, self.receipt)

    async def acknowledge(self) -> None:
        try:
            # By ID, not by receipt: the work is done even if the claim expired.
            await self._call("XACK", self.id)
        except Stopped as error:
            warn(
                "%s %s is done but may be redelivered: %s", self.stream, self.id, error
            )

    async def nack(self, mode: str, *options: object) -> None:
        try:
            await self._call("XNACK", mode, "IDS", 1, self.receipt, *options)
        except (ResponseError, Stopped) as error:  # The claim expires anyway.
            warn("%s %s was not given back: %s", self.stream, self.id, error)

    async def _call(self, command: str, *args: object) -> None:
        request = command, self.stream, self.group, *args
        await self.client.call(*request, grace_s=_ACK_GRACE_S)


async def _handle(
    handlers: Handlers, slot: _Registration, job: Job, claim: _Claim
) -> None:
    heartbeat = asyncio.create_task(claim.heartbeat())
    try:
        failure = await handlers.call(partial(slot.function, job))
        if failure is None:
            await claim.acknowledge()
        else:
            failure.log(claim.stream, claim.id)
            mode = "FATAL" if failure.is_one_of(slot.give_up_on) else "FAIL"
            await claim.nack(mode, "REASON", failure.reason)
    finally:
        heartbeat.cancel()


def _is_in_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True
