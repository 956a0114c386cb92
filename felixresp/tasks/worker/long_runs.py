"""Log the jobs without a timeout that have run for their queue's ``overdue-ms``.

The limit is the server's, so the log and the tools agree, whoever has set it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from felixresp.client.round_trips import fields_of
from felixresp.job_format import GROUP
from felixresp.tasks.queues import OVERDUE_S
from felixresp.tasks.worker.ipc import Assignment, LongRun
from felixresp.tasks.worker.job_log import label
from felixresp.tasks.worker.pool import Pool
from felixresp.worker.client import Client, RedisError

CHECK_S = 5.0
_RUN_MIN_S = 1.0  # A shorter run is not worth a request for the limit.


class LongRuns:
    """Logs an overdue job, and again each time that its running time has doubled."""

    def __init__(self, pool: Pool, client: Client) -> None:
        self._pool = pool
        self._client = client
        self._limits_s: dict[str, float] = {}  # By stream, as the server last said.
        # The running time at which each job is logged again.
        self._next_s: dict[Assignment, float] = {}

    async def run(self) -> None:
        """Check the jobs until cancelled."""
        task = asyncio.current_task()
        while task and not task.cancelling():  # redis-py may swallow a cancellation.
            await asyncio.sleep(CHECK_S)
            await self.check()

    async def check(self) -> None:
        runs = self._pool.untimed_runs(_RUN_MIN_S)
        for stream in {job.delivery.stream for _, job, _ in runs}:
            await self._read_limit(stream)
        self._log_overdue()

    async def _read_limit(self, stream: str) -> None:
        ask = "XGROUP", "CONFIG", "GET", stream, GROUP, "overdue-ms"
        with suppress(RedisError, OSError, KeyError):
            (reply,) = await self._client.send_once([ask])
            self._limits_s[stream] = int(fields_of(reply)["overdue-ms"]) / 1000

    def _log_overdue(self) -> None:
        earlier, self._next_s = self._next_s, {}
        for process, job, took_s in self._pool.untimed_runs(_RUN_MIN_S):
            limit_s = self._limits_s.get(job.delivery.stream, OVERDUE_S)
            self._next_s[job] = earlier.get(job, 0)
            if limit_s and took_s >= max(limit_s, self._next_s[job]):
                self._next_s[job] = 2 * took_s
                process.ask_for_stack(LongRun(job.place, label(job.delivery), took_s))
