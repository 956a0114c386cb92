"""An enqueued job: its status, its result, and cancelling it."""

from __future__ import annotations

import asyncio
import json
import math
import time
from collections.abc import Iterator
from enum import StrEnum
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from felixresp.client.job_format import result_key, store_result, time_of
from felixresp.client.round_trips import fields_of
from felixresp.tasks.connection import ConnectionPool, in_thread
from felixresp.tasks.deploy.streams import all_streams
from felixresp.tasks.errors import JobCancelled, JobFailed
from felixresp.tasks.message import current_job
from felixresp.worker.failures import warn

if TYPE_CHECKING:
    from felixresp.tasks.task import Task

R_co = TypeVar("R_co", covariant=True)

_PAGE = 1000
_CLOCK_SKEW_MS = 1000
_warned: set[str] = set()  # The tasks that have waited for a result.


class JobStatus(StrEnum):
    PENDING = "PENDING"  # The job is not finished, or its result has expired.
    SUCCESSFUL = "SUCCESSFUL"
    FAILED = "FAILED"
    CANCELLED = "CANCELLED"


class Job(Generic[R_co]):
    """A handle from ``enqueue()`` or ``get_result()``. ``refresh()`` updates it."""

    def __init__(
        self, task: Task[..., R_co], id_: str, place: tuple[str, str] | None = None
    ) -> None:
        self.task = task
        self.id = id_
        self.status = JobStatus.PENDING
        self._place = place  # The stream and XADD's reply, where they are known.
        self._record: dict[str, Any] = {}

    def __repr__(self) -> str:
        return f"<Job {self.id} of {self.task.name}: {self.status}>"

    @property
    def is_finished(self) -> bool:
        return self.status is not JobStatus.PENDING

    @property
    def return_value(self) -> R_co:
        """Raises JobFailed, or ValueError if the job is not finished."""
        if self.status is JobStatus.FAILED:
            raise JobFailed(self._record["error"])
        if self.status is JobStatus.CANCELLED:
            msg = f"job {self.id} was cancelled"
            raise JobCancelled(msg)
        if self.status is JobStatus.PENDING:
            msg = f"job {self.id} is not finished: result() waits for it"
            raise ValueError(msg)
        value: R_co = self.task.codec.decode_result(self._record)
        return value

    def refresh(self) -> None:
        keys = [result_key(stream, self.id) for stream in self._streams()]
        for text in filter(None, self.task.app.server.call("MGET", *keys)):
            self._record = json.loads(text)
            self.status = JobStatus(self._record["status"])

    async def arefresh(self) -> None:
        await in_thread(self.refresh)

    def result(self, timeout: float | None = None) -> R_co:
        """Wait through all retries. Raises JobFailed, or TimeoutError after so many
        seconds."""
        pauses = self._pauses(timeout)
        self.refresh()
        while not self.is_finished:
            time.sleep(next(pauses))
            self.refresh()
        return self.return_value

    async def aresult(self, timeout: float | None = None) -> R_co:
        pauses = self._pauses(timeout)
        await self.arefresh()
        while not self.is_finished:
            await asyncio.sleep(next(pauses))
            await self.arefresh()
        return self.return_value

    def cancel(self) -> bool:
        """Cancel a scheduled job. Return False for any other job."""
        pool = self.task.app.server
        for stream, ticket in self._tickets():
            if not pool.call("XDEL", stream, ticket):
                return False
            ttl_s = self.task.result_ttl
            for command in store_result(stream, self.id, ttl_s, JobStatus.CANCELLED):
                pool.call(*command)
            self.status = JobStatus.CANCELLED
            return True
        return False

    async def acancel(self) -> bool:
        return await in_thread(self.cancel)

    def _streams(self) -> list[str]:
        if self._place:
            return [self._place[0]]
        return all_streams(self.task.app.server, self.task.queue)

    def _pauses(self, timeout: float | None) -> Iterator[float]:
        """Poll after a tenth of the time waited so far, but at least twice a second."""
        if not self.task.result_ttl:
            msg = f"{self.task.name} keeps no results: give it a result_ttl above 0"
            raise ValueError(msg)
        if timeout != 0 and not self.is_finished:
            self._warn_in_a_task()
        began = time.monotonic()

        def pause() -> float:
            waited = time.monotonic() - began
            left = math.inf if timeout is None else timeout - waited
            if left <= 0:
                msg = f"job {self.id} has no result after {timeout:g} s"
                raise TimeoutError(msg)
            return min(max(waited / 10, 0.002), 0.5, left)

        return iter(pause, None)

    def _warn_in_a_task(self) -> None:
        running = current_job()
        if running.task and running.task not in _warned:
            _warned.add(running.task)
            warn(
                "job %s of %s waits for the result of %s: when such jobs fill all"
                " slots, the worker deadlocks; let that task enqueue the next step",
                running.id,
                running.task,
                self.task.name,
            )

    def _tickets(self) -> Iterator[tuple[str, str]]:
        """Search the schedule, first from the time at which the job was enqueued."""
        if self._place:
            ranges = [(self._place[1], self._place[1])]
        else:
            since_ms = max(time_of(self.id) - _CLOCK_SKEW_MS, 0)
            ranges = [(str(since_ms), "+"), ("-", str(since_ms))]
        pool = self.task.app.server
        for start, end in ranges:
            for stream in self._streams():
                for entry in scheduled_jobs(pool, stream, start, end):
                    if entry["fields"].get("id") == self.id:
                        yield stream, entry["id"]


def scheduled_jobs(
    pool: ConnectionPool, stream: str, start: str = "-", end: str = "+"
) -> Iterator[dict[str, Any]]:
    """Yield the ``id`` (a ticket), ``due`` and ``fields`` of each."""
    while page := pool.call("XSCHEDULE", "LIST", stream, start, end, "COUNT", _PAGE):
        for entry in map(fields_of, page):
            yield entry | {"fields": fields_of(entry["fields"])}
        if entry["id"] == end:
            return
        start = f"({entry['id']}"
