"""Run a queue's Reconciler: at the start, about once a second, and at the end."""

from __future__ import annotations

import asyncio
import math
import random
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, TypeVar

from redis.exceptions import NoPermissionError

from felixresp.client.round_trips import Command, RoundTrips, arun_trips
from felixresp.client.shards import is_shard_down
from felixresp.tasks import producer
from felixresp.tasks.app import App
from felixresp.tasks.deploy.names import check_name
from felixresp.tasks.deploy.once import replace_schedules
from felixresp.tasks.deploy.reconciler import Reconciler
from felixresp.tasks.queues import Queue
from felixresp.tasks.worker.options import log
from felixresp.worker.client import (
    Client,
    RedisError,
    ResponseError,
    Stopped,
    is_transient,
)
from felixresp.worker.consumer import POLL_GRACE_S

T = TypeVar("T")

_PAUSE_S = 1.0
_LATE_S = 2.0  # A renewal that takes longer has met an outage.
_BEFORE_RUN_S = 0.1
_SCAN_S = 30.0  # While no lease can be stored, each worker scans for itself.
_BEGIN_S = 5.0  # A shard that is down must not hold up the streams of the others.
_LEAVE_S = 2.0


class ReconcileLoop:
    def __init__(
        self,
        app: App,
        client: Client,
        consumer: str,
        queue: Queue,
        serve: Callable[[str], None],
    ) -> None:
        """``serve`` makes the worker poll one more stream of the queue."""
        self.queue = queue
        self._client = client
        self._consumer = consumer
        self._serve = serve
        self._served = set(queue.streams)
        self._reconciler = Reconciler(queue, consumer, app.queues.keys() - {queue.name})
        self._has_begun = asyncio.Event()
        self._must_begin = False
        self._holds_lease = False
        self._is_refused = False
        self._refusals: dict[str, str] = {}  # The last one that was logged.

    async def set_up(self, stream: str) -> None:
        """Before the stream's first poll, and after it was deleted. A ResponseError
        at the start ends the worker with its text."""
        with producer.explained(self.queue):
            if stream == self.queue.streams[0] and not self._has_begun.is_set():
                await self._begin()
                self._has_begun.set()
            await self._run_with_retries(self._reconciler.set_up(stream))

    async def run(self) -> None:
        """Runs beside the polls until it is cancelled, after the drain."""
        await self._has_begun.wait()
        async with asyncio.TaskGroup() as tasks:  # A slow pass must not cost the lease.
            tasks.create_task(self._keep_checking_in())
            tasks.create_task(self._keep_reconciling())

    async def leave(self) -> None:
        """The worker stops."""
        if self._has_begun.is_set():
            with suppress(RedisError, OSError):
                await self._run_once(self._reconciler.leave(), _LEAVE_S)

    async def _begin(self) -> None:
        """The record comes first, so that other releases know what to revert. The
        lease comes last, so that a mistake in the code ends each of its workers."""
        members, is_permitted = self._reconciler.members, True
        await self._run_with_retries(check_name(self.queue, self.queue.streams[0]))
        try:
            is_recorded, lease = await self._run_once(members.check_in(), _BEGIN_S)
            if is_recorded and lease:
                return
            await self._run_once(self._reconciler.record(), _BEGIN_S)
        except (RedisError, OSError) as error:  # A full server must get its workers.
            is_permitted = not isinstance(error, NoPermissionError)
        try:
            await self._run_once(self._reconciler.begin(), _BEGIN_S)
        except (RedisError, OSError) as error:
            if not is_transient(error):
                raise
            await self._run_with_retries(self._reconciler.begin_in_first_stream())
            self._must_begin = True
            return
        if not is_permitted:
            await self._run_with_retries(replace_schedules(self.queue))
        with suppress(RedisError, OSError):
            await self._run_once(members.renew([]), _BEGIN_S)

    async def _keep_checking_in(self) -> None:
        while True:
            await asyncio.sleep(_pause_s(self._reconciler.slowdown_s))
            began = time.monotonic()
            with self._logging_errors("record this release"):
                await self._check_in()
            if time.monotonic() - began > _LATE_S:
                self._reconciler.note_outage()

    async def _check_in(self) -> None:
        reconciler = self._reconciler
        try:
            is_recorded, lease = await self._run_once(reconciler.members.check_in())
            self._holds_lease = bool(lease and lease.holder == self._consumer)
            self._serve_all(lease.streams if lease else [])
            if not is_recorded:  # It was taken for ended, or the keys were deleted.
                await self._run_once(reconciler.record())
                self._must_begin = True
            if self._must_begin:
                await self._run_once(check_name(self.queue, self.queue.streams[0]))
                await self._run_once(reconciler.begin())
                self._must_begin = False
            if self._holds_lease or not (lease and lease.holder):
                await self._run_once(reconciler.members.renew(reconciler.with_jobs))
        except ResponseError:
            self._is_refused = True
            raise
        self._is_refused = False

    async def _keep_reconciling(self) -> None:
        reconciler, scanned_at = self._reconciler, -math.inf
        while True:
            with self._logging_errors("update the queue"):
                if self._holds_lease:
                    await self._run_once(reconciler.reconcile())
                elif self._is_refused and time.monotonic() > scanned_at + _SCAN_S:
                    scanned_at = time.monotonic()
                    await self._run_once(reconciler.scan())
            self._serve_all(reconciler.with_jobs)
            # A worker of 0.3.0 may delete a schedule at any time: check just before.
            until_run_s = reconciler.next_run_s - _BEFORE_RUN_S - time.time()
            pause_s = _pause_s(0 if reconciler.is_waiting else reconciler.slowdown_s)
            await asyncio.sleep(min(pause_s, until_run_s if until_run_s > 0 else 1))

    def _serve_all(self, streams: list[str]) -> None:
        for stream in streams:
            if stream not in self._served:
                text = "also serving %s: it has jobs of %s under other partitions"
                log.warning(text, stream, self.queue.name)
                self._served.add(stream)
                self._serve(stream)

    @contextmanager
    def _logging_errors(self, action: str) -> Iterator[None]:
        """Polls report an outage, but not that of a shard without streams of theirs.
        Another error is logged when it first appears."""
        try:
            yield
        except (RedisError, OSError, Stopped, ValueError, LookupError) as error:
            self._reconciler.note_outage()
            is_reported = is_transient(error) and not is_shard_down(error)
            if not is_reported and self._refusals.get(action) != str(error):
                self._refusals[action] = str(error)
                log.warning(
                    "%s: cannot %s, retrying: %s", self.queue.name, action, error
                )

    async def _run_with_retries(self, trips: RoundTrips[T]) -> T:
        """Waits out an outage."""
        return await arun_trips(trips, partial(self._client.send, grace_s=POLL_GRACE_S))

    async def _run_once(self, trips: RoundTrips[T], limit_s: float | None = None) -> T:
        async with asyncio.timeout(limit_s):
            return await arun_trips(trips, self._send_once)

    async def _send_once(self, commands: list[Command]) -> list[Any]:
        """On Python 3.11 redis-py may swallow a cancellation, in ``wait_for``."""
        try:
            return await self._client.send_once(commands)
        finally:
            if (task := asyncio.current_task()) and task.cancelling():
                raise asyncio.CancelledError


def _pause_s(slowdown_s: float) -> float:
    """Workers that started together drift apart."""
    return (_PAUSE_S + slowdown_s) * random.uniform(0.5, 1)
