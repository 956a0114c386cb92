"""Change the jobs of a selection, and keep an account of what was done."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby, islice
from operator import attrgetter
from typing import Any

from felixresp.client.cancelling import Deleted, Failures, end_cancelled
from felixresp.client.errors import ReplyError
from felixresp.client.job_format import RESULT_TTL_S, job_id_of, store_failure
from felixresp.client.round_trips import RoundTrips, fields_of
from felixresp.client.step_format import Parent, error_record
from felixresp.client.waking import Report, send_reports
from felixresp.tools.queries.bulk.survey import Selection
from felixresp.tools.queries.jobs import failures_of
from felixresp.tools.queries.text_replies import as_bytes, as_text

STATES = "retrying", "scheduled"
# The subcommands of XJOB, as XGROUP DESCRIBE names those that are allowed.
CHANGES = {"run": "runmany", "cancel": "cancelmany", "dead-letter": "deadletter"}
_IN_DOUBT = "may have run"  # In a router's error.
_NO_ROOM = "the server is near maxmemory or out of disk space"
_REPORTS = 100  # In one transaction.
_STREAM = attrgetter("parent.stream")


class Action:
    """Run each of ``steps()``; if the server does not reply, call ``lose()`` and go on.
    After an error the rest of that stream is left, and the other streams go on."""

    def __init__(self, change: str, selection: Selection) -> None:
        self.change, self.selection = change, selection
        self.done = 0
        self.gone = 0  # They had left the selection's state.
        self.unknown = 0  # Their change got no reply.
        self.errors: dict[bytes, str] = {}  # By key.
        self.failures: Failures = {}  # Of what follows the change of a task's job.
        self.is_stopped = False
        self._key, self._unanswered, self._unended = b"", 0, 0

    @property
    def left(self) -> int:
        """The jobs that were refused, or not reached."""
        return self.selection.count - self.done - self.gone - self.unknown

    @property
    def is_whole(self) -> bool:
        return not (self.left or self.unknown or self.failures)

    def steps(self) -> Iterator[RoundTrips[None]]:
        for key, ids in self.selection.batches():
            while ids and key not in self.errors and not self.is_stopped:
                yield self._step(key, ids)

    def lose(self, error: str) -> None:
        self.errors[self._key] = error
        self.unknown += self._unanswered
        if self._unended:
            self._fail({"result": (self._unended, error)})
        self._unanswered = self._unended = 0

    def _step(self, key: bytes, ids: list[bytes]) -> RoundTrips[None]:
        """Change the first of the IDs, and remove those from the list."""
        self._key = key
        if self.errors:  # If the server is still away, no job's outcome is in doubt.
            yield [("PING",)]
        self._unanswered = len(ids)
        start = "XJOB", CHANGES[self.change], key, self.selection.group
        (reply,) = yield [(*start, *ids)]
        if isinstance(reply, ReplyError):
            self._unanswered *= _IN_DOUBT in str(reply)
            self.lose(str(reply))
            return
        del ids[: len(reply)]
        rows = list(filter(None, reply))
        self._unanswered = 0
        self.done += len(rows)
        self.gone += len(reply) - len(rows)
        if self.change != "run":
            self._fail((yield from self._end(as_text(key), rows)))
            self._unended = 0

    def _end(self, stream: str, rows: Sequence[Any]) -> RoundTrips[Failures]:
        jobs = [
            (job_id_of(id_, fields), reason, fields.get("parent", ""))
            for id_, reason, words, _ in rows
            if (fields := fields_of(words)).get("task")
        ]
        ttl_s = RESULT_TTL_S if all(has_room for *_, has_room in rows) else 0
        if ttl_s:
            self._unended = len(jobs)
        elif jobs:
            self._fail({"result": (len(jobs), _NO_ROOM)})
        if self.change == "cancel":
            deleted = [Deleted(job_id) for job_id, _, _ in jobs]
            return (yield from end_cancelled(stream, deleted, ttl_s)).failures
        return (yield from _end_dead(stream, jobs, ttl_s))

    def _fail(self, failures: Failures) -> None:
        for part, (count, error) in failures.items():
            self.failures[part] = self.failures.get(part, (0,))[0] + count, error


def _end_dead(
    stream: str, jobs: Sequence[tuple[str, str, str]], ttl_s: float
) -> RoundTrips[Failures]:
    """Do what a worker does for a dead letter: store its failure, tell its parent."""
    stores, reports = [], []
    for job_id, raw, text in jobs:
        reason = as_bytes(raw).decode(errors="replace")
        stores += store_failure(stream, job_id, ttl_s, reason)
        if text and (parent := Parent.read(text)):
            reports.append(Report(parent, error_record(reason)))
    failures = failures_of("result", (yield stores))
    for _, together in groupby(sorted(reports, key=_STREAM), _STREAM):
        while batch := list(islice(together, _REPORTS)):
            try:
                yield from send_reports(batch)
            except ReplyError as error:
                count = failures.get("parent", (0,))[0] + len(batch)
                failures["parent"] = count, str(error)
    return failures
