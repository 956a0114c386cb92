"""The jobs that the worker holds of one stream, until they are settled."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from felixresp.client.round_trips import Command, fields_of
from felixresp.client.step_format import Parent, error_record
from felixresp.client.waking import Report
from felixresp.job_format import GROUP
from felixresp.tasks.execution import SHORT_RUN_S, release_cancelled
from felixresp.tasks.worker.ipc import Assignment
from felixresp.tasks.worker.options import log
from felixresp.tasks.worker.reconcile_loop import ReconcileLoop
from felixresp.tasks.worker.reports import Reports
from felixresp.tasks.worker.settlements import Claim, Settlements
from felixresp.worker import CLAIM_MS, RENEW_S
from felixresp.worker.client import (
    POLL_S,
    Client,
    RedisError,
    ResponseError,
    Stopped,
    is_full,
    is_syntax_error,
)
from felixresp.worker.consumer import POLL_GRACE_S, Consumer, Entry, nack_command
from felixresp.worker.failures import Failure

_RETRY_S = 1.0
HEARTBEAT_S = 1.0  # The server writes only for about every ninth.
_POLL_OPTIONS = "EXPIRED", "CANCELLABLE"  # Since 0.4.0, and since 0.5.0.


class Claims:
    """Nothing here gives up during an outage."""

    def __init__(
        self,
        reconcile_loop: ReconcileLoop,
        client: Client,
        name: str,
        stream: str,
        on_settled: Callable[[int, list[Assignment]], None],
        *,
        on_cancels: Callable[[str, dict[str, int]], None],
    ) -> None:
        """``on_settled`` gets a number of jobs, and those that are back already.
        ``on_cancels`` is ``Pool.cancel``."""
        self.queue = reconcile_loop.queue
        self._reconcile_loop = reconcile_loop
        self._client = client
        self._stream = stream
        self._consumer = Consumer(
            client, stream, GROUP, name, claim_ms=CLAIM_MS, set_up=self._set_up
        )
        self._on_settled = on_settled
        self._on_cancels = on_cancels
        self._has_polled = False
        self._last_error = ""
        self._poll_options: tuple[str, ...] = ()
        self._heartbeat_s = HEARTBEAT_S
        self._lost_replies = 0
        self._held: dict[str, Claim] = {}  # By entry ID, until the job is settled.
        self._acked: set[str] = set()  # Since the last poll began.
        self._has_released = asyncio.Event()
        self._settlements = Settlements(client, stream, self._release)
        self._tasks = asyncio.TaskGroup()
        self._reports = Reports(client, self._tasks)

    @property
    def held(self) -> int:
        return len(self._held)

    async def wait_for_release(self) -> None:
        """Wait until a job is settled, but no longer than a poll would."""
        self._has_released.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(POLL_S):
                await self._has_released.wait()

    async def poll(self, count: int, *, block: bool) -> list[Entry] | None:
        """Return the jobs that this worker does not have yet, or None after an error.
        Raises ResponseError if the server refuses the very first poll."""
        self._acked.clear()
        consumer, send = self._consumer, partial(self._send_poll, count)
        wait = block and not self._settlements.expects_poll
        try:
            entries = await consumer.poll(count, block=wait, held=self._held, send=send)
        except Stopped:
            return None
        except (RedisError, OSError) as error:
            consumer.is_set_up = False
            may_pass = is_full(error)
            if isinstance(error, ResponseError) and not (self._has_polled or may_pass):
                raise
            if self._last_error != str(error):
                self._last_error = str(error)
                log.warning("cannot poll %s, retrying: %s", self._stream, error)
            await asyncio.sleep(_RETRY_S)
            return None
        if entries is None:
            return None
        self._has_polled, self._last_error = True, ""
        # After a lost claim, the reply to the job's ack may overtake its redelivery.
        acked = self._acked
        fresh = [one for one in entries if one[0] not in acked and self._hold(one)]
        if self._lost_replies != self._client.lost_replies:
            self._lost_replies = self._client.lost_replies
            self._poll_options = _POLL_OPTIONS  # The server may have been upgraded.
            with suppress(RedisError, OSError, Stopped):
                await consumer.give_back_all_but(self._held)
        return fresh

    def settle(
        self, job: Assignment, commands: list[Command], report: Report | None = None
    ) -> None:
        claim = self._held[job.id]
        claim.commands = commands
        if report and time.monotonic() - job.since > SHORT_RUN_S:
            self._tasks.create_task(self._settle_child(claim, report))
        else:
            self._send_outcome(claim, report)

    def note_cancel(self, job: Assignment) -> None:
        """Remember that the job is cancelled, and tell its parent at once."""
        claim = self._held[job.id]
        if claim.is_cancelled:
            return
        claim.is_cancelled = True
        if parent := Parent.read(fields_of(job.entry[1]).get("parent", "")):
            report = Report(parent, error_record("the job was cancelled"))
            self._reports.add(report, lambda: None)

    async def heartbeat(self) -> None:
        """Renew the claims, and learn which jobs are cancelled."""
        if self._held:
            await self._renew(list(self._held.values()))

    def nack(self, job: Assignment, *, has_begun: bool = False) -> Command:
        """Give the job back. The attempt counts only if it has failed, and the delivery
        counts for the rates only if the job has begun."""
        if job.error is None:
            count = ("RETRYCOUNT", job.attempt - 1) if has_begun else ()
            return nack_command(self._stream, GROUP, "SILENT", job.receipt, *count)
        reason = Failure(job.error).reason
        return nack_command(self._stream, GROUP, "FAIL", job.receipt, "REASON", reason)

    async def run(self) -> None:
        """Send settlements and heartbeats, until this is cancelled."""
        async with self._tasks as tasks:
            tasks.create_task(self._settlements.run())
            while True:
                await asyncio.sleep(self._heartbeat_s)
                await self.heartbeat()

    async def leave(self) -> None:
        if self._has_polled or self._consumer.is_set_up:
            with suppress(RedisError, OSError, Stopped):
                await self._consumer.leave()

    async def _set_up(self) -> None:
        # Wait out an outage here, where a stop can interrupt the wait.
        await self._client.call("EXISTS", self._stream, grace_s=POLL_GRACE_S)
        await self._reconcile_loop.set_up(self._stream)
        self._poll_options = _POLL_OPTIONS

    async def _send_poll(self, count: int, commands: list[Command]) -> list[Any]:
        """With the unsent outcomes, if the last poll was full."""
        join, poll = commands
        created, reply = await self._settlements.send_before(
            [join, poll + self._poll_options]
        )
        self._settlements.expects_poll = isinstance(reply, list) and len(reply) == count
        if self._poll_options and is_syntax_error(reply):  # The server is older.
            self._poll_options, reply = self._poll_options[:-1], []
        return [created, reply]

    async def _settle_child(self, claim: Claim, report: Report) -> None:
        """Ask first, so that the parent does not get the result of a cancelled job."""
        await self._renew([claim])
        self._send_outcome(claim, report)

    def _send_outcome(self, claim: Claim, report: Report | None) -> None:
        if claim.is_cancelled:
            # The result before it cannot replace CANCELLED.
            claim.commands[-1] = release_cancelled(self._stream, claim.first.receipt)
        if report and not claim.is_cancelled:
            self._reports.add(report, partial(self._settlements.add, claim))
        else:
            self._settlements.add(claim)

    def _hold(self, entry: Entry) -> bool:
        """Return whether the job is new. One that is running just has a new receipt."""
        job = Assignment(self.queue.name, self._stream, entry)
        claim = self._held.setdefault(entry[0], Claim(job, job))
        claim.latest, claim.is_lost = job, False
        return claim.first is job

    def _release(self, claims: list[Claim], redelivered: list[Assignment]) -> None:
        for claim in claims:
            del self._held[id_ := claim.first.id]
            if claim.commands[-1][0] == "XACK":
                self._acked.add(id_)
        for job in redelivered:
            self._hold(job.entry)
        self._has_released.set()
        self._on_settled(len(claims), redelivered)

    async def _renew(self, claims: list[Claim]) -> None:
        jobs = [claim.latest for claim in claims]
        try:
            replies = await self._send_heartbeat([job.receipt for job in jobs])
        except RedisError as error:
            log.warning("cannot renew the claims in %s: %s", self._stream, error)
            self._heartbeat_s = RENEW_S
            return
        cancels = {}
        for claim, job, reply in zip(claims, jobs, replies, strict=True):
            if reply < 0 and job.id in self._held:
                self.note_cancel(job)
                cancels[job.id] = reply
            elif reply == 0:  # Or a process has suspended the job, and will say so.
                loop = asyncio.get_running_loop()
                loop.call_later(_RETRY_S, self._warn_if_lost, claim, job)
        if cancels:
            self._on_cancels(self._stream, cancels)

    async def _send_heartbeat(self, receipts: list[str]) -> list[int]:
        renew = partial(self._consumer.renew, receipts, math.inf)
        try:
            replies = await renew("HEARTBEAT")
        except ResponseError as error:
            if not is_syntax_error(error):
                raise
            self._heartbeat_s = RENEW_S  # Before 0.5.0 each renewal is a write.
            return await renew()
        self._heartbeat_s = HEARTBEAT_S
        return replies

    def _warn_if_lost(self, claim: Claim, job: Assignment) -> None:
        if not (claim.commands or claim.is_lost) and claim.latest is job:
            claim.is_lost = True
            text = "the claim on %s %s is lost: another worker may run the job too"
            log.warning(text, self._stream, job.id)
