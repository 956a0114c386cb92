"""Claim and settle a taskiq worker's jobs, in a thread with its own event loop.

A task may block taskiq's loop. The jobs that wait behind it must still return to their
queue, and those that have ended must still be acknowledged.

The two threads slow each other down when both need the GIL. So this one sleeps while
taskiq works through a poll's jobs, and polls again only when none is left.
"""

from __future__ import annotations

import asyncio
import math
import os
import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

from felixresp.tasks.execution import Delivery
from felixresp.tasks.prefetch.count import (
    SHORT_S,
    WAIT_MAX_S,
    WAITING_MAX,
    Prefetch,
    are_few,
)
from felixresp.tasks.prefetch.limits import has_limits, read_limits
from felixresp.worker.acks import Ack, Acks
from felixresp.worker.client import Client, Command, Stopped
from felixresp.worker.consumer import Consumer
from felixresp.worker.failures import Failure

GROUP = "taskiq"  # As in taskiq's RedisStreamBroker, whose jobs this broker also runs.
_OUTAGE_MAX_S = 60.0  # After a stop, the jobs wait this long for the server.
# A busy event loop may need longer than WAIT_MAX_S to take any job. So if taskiq has
# missed a poll's jobs, the next poll claims only one, which waits this long.
_PATIENCE_S = 20.0
_CHECK_S = 0.01
_WAKE_S = 0.5
# Acks wait this long for the next poll. A poll's jobs take up to twice SHORT_S in all.
_LINGER_S = 2.5 * SHORT_S


@dataclass(slots=True, weakref_slot=True, eq=False)
class Claim:
    """A job that this worker has."""

    claims: Claims
    delivery: Delivery
    claimed_at: float
    late_at: float  # The job returns to its queue unless taskiq has taken it by then.
    task_id: str = ""
    failure: Failure | None = None
    has_run: bool = False
    is_acked: bool = False
    is_nacked: bool = False


class Claims:
    """The jobs of one call of ``listen``. Use the public methods in taskiq's loop.

    The broker cannot know taskiq's slots. But taskiq asks for a job when it has a free
    one, so a job has kept the next one waiting until that request.
    """

    def __init__(
        self,
        url: str,
        stream: str,
        max_attempts: int,
        set_up: Callable[[Client], Awaitable[None]],
    ) -> None:
        self._client = Client(url, self._gives_up, outage_max_s=math.inf)
        self._consumer = Consumer(
            self._client,
            stream,
            GROUP,
            f"taskiq-{os.urandom(8).hex()}",
            set_up=partial(set_up, self._client),
        )
        self._acks = Acks(self._client, self._consumer, self._release, _LINGER_S)

        count_max = 0 if are_few(max_attempts) else WAITING_MAX
        self._prefetch = Prefetch(count_max, lambda _task: max_attempts)
        # A job with a key would stall that key if the worker were killed.
        self._unlimited = {"key-field": "", "max-attempts": str(max_attempts)}
        self._is_limited: bool | None = None

        # A job stays here, by its entry ID, until it is settled or taskiq discards it.
        self._held: WeakValueDictionary[str, Claim] = WeakValueDictionary()
        self._unsettled: dict[Ack, tuple[Claim, Future[None] | None]] = {}
        self._waiting: deque[Claim] = deque()  # taskiq has not taken these jobs.
        self._last_claimed_at: float | None = None
        # A job is held from its claim until it returns, or taskiq asks for the next.
        self._held_s: deque[float] = deque()
        self._request: Future[None] | None = None  # taskiq waits for a job.
        self._has_missed_jobs = False  # They were late before taskiq could take one.

        self._is_stopping = False
        self._is_closing = False
        self._gives_up_at = math.inf
        self._changed = asyncio.Event()
        self._stopped = asyncio.Event()
        self._loop = asyncio.new_event_loop()
        self._error: Exception | None = None
        self.ended = _uncancellable_future()
        threading.Thread(target=self._run, name="felixresp-claims", daemon=True).start()

    # --- in taskiq's loop

    async def take(self) -> Claim | None:
        """Wait for the next job, and return None after a stop.

        Raises ResponseError if the server refuses a poll.
        """
        if self._last_claimed_at is not None:
            self._held_s.append(time.monotonic() - self._last_claimed_at)

        self._has_missed_jobs = False
        while not (claim := self._pop_waiting()):
            request = self._request = _uncancellable_future()
            if self._error:
                raise self._error
            if self._is_stopping:
                return None
            self._loop.call_soon_threadsafe(self._changed.set)
            await _wait_for(request)
            self._has_missed_jobs = True

        self._last_claimed_at = claim.claimed_at
        return claim

    async def settle(self, claim: Claim, ack: Ack, *, must_wait: bool) -> None:
        """Send an ack or nack. Without ``must_wait`` it goes with the next poll."""
        if self._is_closing or self.ended.done():
            msg = "the broker is shut down"
            raise Stopped(msg)

        # After a stop the program may end at any time, and this thread with it.
        sent = _uncancellable_future() if must_wait or self._is_stopping else None
        self._unsettled[ack] = claim, sent
        self._acks.unsent.add_threadsafe(ack, self._loop)
        if sent:
            self._loop.call_soon_threadsafe(self._acks.unsent.hurry)
            await _wait_for(sent)
            if ack.error:
                raise ack.error

    async def stop(self) -> None:
        """Return the waiting jobs, and send the acks so far. Others may follow."""
        self._begin_stop()
        while (self._waiting or self._unsettled) and not self.ended.done():
            await asyncio.sleep(_CHECK_S)

    async def close(self) -> None:
        """End the thread, although taskiq may have jobs that it has not settled."""
        self._begin_stop()
        self._is_closing = True
        await asyncio.wrap_future(self.ended)

    def _pop_waiting(self) -> Claim | None:
        """Take the oldest job, unless it is late: after a freeze of the process, its
        claim may have expired."""
        try:
            is_late = self._waiting[0].late_at <= time.monotonic()
            return None if is_late else self._waiting.popleft()
        except IndexError:
            return None

    def _begin_stop(self) -> None:
        if not self._is_stopping:
            self._is_stopping = True
            self._gives_up_at = time.monotonic() + _OUTAGE_MAX_S
            self._loop.call_soon_threadsafe(self._stopped.set)

    # --- in the thread

    def _gives_up(self) -> bool:
        """Tell whether a request gets only its grace period."""
        return self._is_closing or time.monotonic() > self._gives_up_at

    def _run(self) -> None:
        try:
            with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                runner.run(self._serve())
        finally:
            self.ended.set_result(None)

    async def _serve(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            sending = tasks.create_task(self._acks.run())
            polling = tasks.create_task(self._poll_until_stopped())
            await self._stopped.wait()
            self._acks.unsent.expect_poll(is_expected=False)
            self._return_waiting()
            self._answer_request()

            # A cancelled poll closes its connection, which the claims follow. So it
            # goes on for as long as jobs are running.
            while self._held and not self._is_closing:
                await asyncio.sleep(_CHECK_S)
            polling.cancel()
            await asyncio.wait([polling])
            await self._acks.flush()
            sending.cancel()

        await self._consumer.give_back_lost(self._held)
        await self._client.close()

    async def _poll_until_stopped(self) -> None:
        """Poll and return jobs in turn, so that no job overtakes a returned one."""
        try:
            while not self._is_stopping:
                self._changed.clear()
                self._return_if_late()
                if self._request and not self._waiting:
                    await self._poll()
                else:
                    await self._wait_for_change()
        except Exception as error:
            self._error = error
            self._answer_request()

    async def _wait_for_change(self) -> None:
        self._answer_request()
        with suppress(TimeoutError):
            async with asyncio.timeout(self._seconds_until_late()):
                await self._changed.wait()

    async def _poll(self) -> None:
        """Claim the job that taskiq is asking for, and those to prefetch."""
        prefetch, unsent = self._prefetch, self._acks.unsent
        while self._held_s:
            prefetch.note_end(self._held_s.popleft())

        count = 1 if self._has_missed_jobs else 1 + prefetch.count
        claims = await self._claim(count, block=not unsent.expects_poll)
        if self._is_stopping:
            self._return(claims)
            return

        jobs = [claim.delivery for claim in claims]
        prefetch.note_poll(jobs, count, len(jobs) - 1, is_limited=self._is_limited)
        unsent.expect_poll(is_expected=prefetch.has_backlog)
        if prefetch.has_backlog:
            unsent.begin_linger()

        if not prefetch.count:
            self._return(claims[1:])
            del claims[1:]
        self._waiting += claims
        self._answer_request()

    async def _claim(self, count: int, *, block: bool) -> list[Claim]:
        self._is_limited = None
        entries = await self._consumer.poll(
            count, block=block, held=self._held, send=self._send_poll, options=["LOST"]
        )

        stream, now = self._consumer.stream, time.monotonic()
        late_at = now + (_PATIENCE_S if self._has_missed_jobs else WAIT_MAX_S)
        claims = [
            Claim(self, Delivery.read(stream, stream, entry), now, late_at)
            for entry in entries or ()
        ]
        self._held.update({claim.delivery.entry_id: claim for claim in claims})
        return claims

    async def _send_poll(self, commands: list[Command]) -> list[Any]:
        if not self._prefetch.needs_limits:
            return await self._acks.send_before(commands)

        read = read_limits(self._consumer.stream, GROUP, self._unlimited)
        *replies, settings = await self._acks.send_before([*commands, read])
        self._is_limited = has_limits(settings, self._unlimited)
        return replies

    def _answer_request(self) -> None:
        has_answer = self._waiting or self._error or self._is_stopping
        if has_answer and (request := self._request):
            self._request = None
            request.set_result(None)

    def _seconds_until_late(self) -> float | None:
        with suppress(IndexError):  # taskiq may take the jobs at any time.
            return self._waiting[0].late_at - time.monotonic()
        return None

    def _return_if_late(self) -> None:
        left_s = self._seconds_until_late()
        if left_s is not None and left_s <= 0:
            self._held_s += [WAIT_MAX_S] * len(self._waiting)
            self._return_waiting()

    def _return_waiting(self) -> None:
        # Begin at the end, so that what taskiq takes meanwhile is still in order.
        with suppress(IndexError):
            while True:
                self._return([self._waiting.pop()])

    def _return(self, claims: list[Claim]) -> None:
        for claim in claims:
            nack = Ack(claim.delivery.entry_id, claim.delivery.receipt, "UNSTARTED")
            self._unsettled[nack] = claim, None
            self._acks.unsent.add(nack)
            self._acks.unsent.hurry()

    def _release(self, acks: list[Ack]) -> None:
        for ack in acks:
            claim, sent = self._unsettled.pop(ack)
            if self._held.get(ack.entry_id) is claim:
                del self._held[ack.entry_id]
            if sent:
                sent.set_result(None)


async def _wait_for(future: Future[None]) -> None:
    """Wait in taskiq's loop, and wake it regularly: its signal handler does not."""
    waiting = asyncio.wrap_future(future)
    while not waiting.done():
        await asyncio.wait([waiting], timeout=_WAKE_S)


def _uncancellable_future() -> Future[None]:
    """Return a future that the thread can resolve even if its waiter is cancelled."""
    future: Future[None] = Future()
    future.set_running_or_notify_cancel()
    return future
