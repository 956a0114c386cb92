"""What follows when a tool cancels or dead-letters the jobs of tasks."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby, islice
from operator import attrgetter
from typing import Any, NamedTuple

from felixresp.client.cancelling import Deleted, Failures, Place, end_cancelled
from felixresp.client.errors import ReplyError
from felixresp.client.results import replace_failures
from felixresp.client.round_trips import RoundTrips, fields_of
from felixresp.client.step_format import Parent, clear_override, error_record
from felixresp.client.waking import Report, send_reports
from felixresp.job_format import (
    GROUP,
    RESULT_TTL_S,
    Result,
    failed_result,
    job_id_of,
    result_key,
    store,
)
from felixresp.tools.queries.text_replies import as_bytes, as_text

_NO_ROOM = "the server is near maxmemory or out of disk space"
_REPORTS_MAX = 100  # Reports to parents in one transaction.
# At most about this many parents of cancelled jobs are woken. The others see the cancel
# when they next check their children.
_WAKES_MAX = 2000
_STREAM = attrgetter("parent.stream")


class Ended(NamedTuple):
    """A job that was just deleted or made a dead letter, and its state before."""

    entry_id: str
    state: str
    reason: str
    fields: Mapping[str, str]
    has_room: bool = True  # Whether the server has room for the job's result.

    @classmethod
    def from_row(cls, row: Sequence[Any], state: str) -> Ended:
        """Read an item of the reply of XJOB CANCELMANY or DEADLETTER."""
        entry_id, reason, words, has_room = row
        return cls(entry_id, state, reason, fields_of(words), bool(has_room))

    @property
    def job_id(self) -> str:
        return job_id_of(self.entry_id, self.fields)

    @property
    def is_task(self) -> bool:
        # A job of Celery has a message, and its result is in Celery's backend.
        return bool(self.fields.get("task")) and "message" not in self.fields


class Ending:
    """Tells the callers and parents that wait for ended jobs, and records what could
    not be done."""

    def __init__(self) -> None:
        # A count and the first error for each part that failed: "result", "steps" or
        # "parent".
        self.failures: Failures = {}
        # The parents of cancelled jobs, for wake_parents().
        self.parents: set[Parent] = set()
        # The jobs being handled now, which lose() counts as failures.
        self._in_progress: Sequence[Ended] = ()

    def cancelled(self, key: bytes, jobs: Iterable[Ended]) -> RoundTrips[list[Place]]:
        """Store the results, discard the steps and cancel the children. Return the
        children that were running."""
        tasks, ttl_s = self._begin_tasks(jobs)
        deleted = [
            Deleted(job.job_id, job.entry_id, job.state, job.fields.get("parent", ""))
            for job in tasks
        ]

        found = yield from end_cancelled(as_text(key), deleted, ttl_s)
        for part, (count, error) in found.failures.items():
            self.fail(part, count, error)
        self._in_progress = ()

        if len(self.parents) < _WAKES_MAX:
            self.parents |= found.parents
        return found.running_children

    def dead(self, key: bytes, group: bytes, jobs: Iterable[Ended]) -> RoundTrips[None]:
        """Store the failures and tell the parents, as a worker does."""
        # A job that died in another group is still run by the task workers' group.
        if as_text(group) != GROUP:
            return

        tasks, ttl_s = self._begin_tasks(jobs)
        results = []
        reports = []
        clears = []
        for job in tasks:
            reason = as_bytes(job.reason).decode(errors="replace")
            own_key = result_key(as_text(key), job.job_id)
            if result := failed_result(own_key, ttl_s, reason):
                results.append(result)
            if (text := job.fields.get("parent")) and (parent := Parent.read(text)):
                reports.append(Report(parent, error_record(reason)))
                clears.append(clear_override(as_text(key), job.job_id))

        yield clears  # A user who lacks this permission may still end the jobs.
        yield from self._store_failures(results)
        yield from self._tell_parents(reports)
        self._in_progress = ()

    def _store_failures(self, results: Sequence[Result]) -> RoundTrips[None]:
        stored = yield [command for one in results for command in store(one)]
        # The writes have NX, so None means that the job has a result already. Replace
        # that result if it is an earlier failure.
        unstored = [
            one for one, reply in zip(results, stored, strict=True) if reply is None
        ]
        replaced = yield from replace_failures(unstored)
        for reply in (*stored, *replaced):
            if isinstance(reply, ReplyError):
                self.fail("result", 1, str(reply))

    def _tell_parents(self, reports: Sequence[Report]) -> RoundTrips[None]:
        for _, of_one_stream in groupby(sorted(reports, key=_STREAM), _STREAM):
            while batch := list(islice(of_one_stream, _REPORTS_MAX)):
                try:
                    yield from send_reports(batch)
                except ReplyError as error:
                    self.fail("parent", len(batch), str(error))

    def record_no_reply(self, error: str) -> None:
        """Note that the server has stopped replying."""
        for job in self._in_progress:
            if job.has_room:
                self.fail("result", 1, error)
            if job.state == "suspended":
                self.fail("steps", 1, error)
        self._in_progress = ()

    def fail(self, part: str, count: int, error: str) -> None:
        earlier, first_error = self.failures.get(part, (0, error))
        self.failures[part] = earlier + count, first_error

    def _begin_tasks(self, jobs: Iterable[Ended]) -> tuple[Sequence[Ended], float]:
        """Return the jobs of tasks, and how long to keep their results."""
        tasks = self._in_progress = [job for job in jobs if job.is_task]
        if all(job.has_room for job in tasks):
            return tasks, RESULT_TTL_S
        self.fail("result", len(tasks), _NO_ROOM)
        return tasks, 0
