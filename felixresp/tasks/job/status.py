"""A job's status: its stored result, corrected by what its queue holds.

The result alone misleads. A failure outlasts a redrive, a dead letter outlasts its
result, and a job that is gone has no result, like one that waits.
"""

from __future__ import annotations

import json
import math
import time
from enum import StrEnum
from typing import TYPE_CHECKING, Any

from redis.exceptions import NoPermissionError

from felixresp.client.job_state import Located, located
from felixresp.client.round_trips import Command, fields_of, raise_first_error
from felixresp.client.step_format import steps_key
from felixresp.job_format import GROUP, result_key, time_of
from felixresp.tasks.deploy.streams import note_streams, seen_streams_command
from felixresp.tasks.job.locator import Locator, unless_finished
from felixresp.tasks.job.search import Search
from felixresp.tasks.outbox.lookup import may_have_row

if TYPE_CHECKING:
    from felixresp.tasks.task import Task

# A job whose entry is unknown is first searched for at this age, so that most polls
# need no search. A search that could not tell is repeated after the same time.
_SEARCH_EVERY_S = 10.0
_SEARCH_AFTER_S = 1.0  # A wait for the result makes its first search by then.
# A wait for the result reads the job's entry at most this often, since it may be large.
_ENTRY_EVERY_S = 1.0

Record = dict[str, Any]  # A result, as it is stored.


class JobStatus(StrEnum):
    """Says whether and how a job has ended. Each member equals its name as a string.

    Attributes:
        PENDING: The job is unfinished, also after a redrive. A job also counts as
            unfinished while a shard or an outbox that may have it does not answer.
        SUCCESSFUL: The task has returned.
        FAILED: The job is a dead letter, also once its result has expired. Or it was
            discarded, or the queue's ``max_age_ms`` has dropped it.
        CANCELLED: The job was cancelled.
        UNKNOWN: The server has neither the job nor a result, so the job may well have
            succeeded. Its result has expired, its task stores none, a raw command has
            deleted it, or the ID is wrong.
    """

    PENDING = "PENDING"
    SUCCESSFUL = "SUCCESSFUL"
    FAILED = "FAILED"
    CANCELLED = "CANCELLED"
    UNKNOWN = "UNKNOWN"


FINAL = JobStatus.SUCCESSFUL, JobStatus.CANCELLED  # No redrive follows these.


class StatusReader:
    """Reads the status of one job."""

    def __init__(self, task: Task[..., Any], job_id: str, locator: Locator) -> None:
        self.progress: Any = None
        self._task = task
        self._id = job_id
        self._locator = locator
        # The streams that were read last, and the result that was stored beside them.
        self._streams: list[str] = []
        self._result: Record = {}

        # The ID's time is by the producer's clock, which may be ahead.
        age_s = abs(time.time() - time_of(job_id) / 1000)
        young_s = min(_SEARCH_EVERY_S, task.result_ttl or math.inf) - age_s
        self._young_until = -math.inf if locator.place else time.monotonic() + young_s
        self._search_at = self._young_until
        self._read_entry_at = -math.inf

    def begin_wait(self, *, may_last: bool) -> None:
        """Prepare the polls of ``result()``, which searches sooner than a refresh."""
        self._read_entry_at = -math.inf
        if may_last:
            self._search_at = min(self._search_at, time.monotonic() + _SEARCH_AFTER_S)

    def read(self, *, is_waiting: bool = False) -> Record:
        """Return the job's result, or a record with only the status in place of one."""
        locator, now = self._locator, time.monotonic()
        reads_entry = not is_waiting or bool(self._result) or now >= self._read_entry_at
        if reads_entry:
            self._read_entry_at = now + _ENTRY_EVERY_S

        job = self._read_stored(reads_entry=reads_entry)
        if locator.may_be_elsewhere:
            locator.stream = Search(self._task.app, self._id, self._streams).by_keys()
            if locator.stream:
                self._read_stored()
        if self._result.get("status") in FINAL:
            return self._result

        if not job and (self._result or (reads_entry and now >= self._search_at)):
            return self._search()
        return self._corrected(job)

    def _search(self) -> Record:
        """Search for a job that has a failure or no result, and return its record."""
        locator = self._locator
        try:
            job, is_complete = self._search_own_queue()
        except NoPermissionError:
            job, is_complete = None, False
        if job:
            return self._corrected(job)

        others = locator.search_others(self._streams, may_fetch=False)
        self._read_stored()  # The job may have ended during the search.
        if others.stream and not self._result:
            return self._search()
        if self._result:
            return self._result

        if is_complete and others.is_complete:
            return {"status": JobStatus.UNKNOWN}
        self._search_at = time.monotonic() + _SEARCH_EVERY_S
        return {"status": JobStatus.PENDING}

    def _search_own_queue(self) -> tuple[Located | None, bool]:
        """Return the job's entry, and whether None means that the job is not there.

        Without XJOB SCAN, only a search from a known place may fetch entries: a status
        page must not download the backlog.
        """
        locator, app = self._locator, self._task.app
        job = locator.find(self._streams, may_fetch=bool(locator.place))
        was_queued = self._result or locator.stream or locator.last_seen
        if job or was_queued or not app.outbox:
            return job, True

        # A young job's transaction may still be open, and its row invisible.
        if time.monotonic() < self._young_until or may_have_row(app.outbox, self._id):
            return None, False
        # The relay deletes a row only after adding its job, so search once more.
        return locator.search(self._streams, may_fetch=False), True

    def _corrected(self, job: Located | None) -> Record:
        """Return the record of a job that is in its queue, or is assumed to be."""
        if job and job.state == "dead":
            # The stored error may be from before a redrive.
            error = (
                job.reason or self._result.get("error") or "the job is a dead letter"
            )
            return {"status": JobStatus.FAILED, "error": error}
        is_cancelled = job and job.state == "cancelling"
        return {"status": JobStatus.CANCELLED if is_cancelled else JobStatus.PENDING}

    def _read_stored(self, *, reads_entry: bool = False) -> Located | None:
        """Read the result and the progress in one round trip, and with ``reads_entry``
        the entry where the job was last seen. Return that entry."""
        locator, queue = self._locator, self._task.queue
        streams = [locator.stream] if locator.stream else queue.known_streams
        place = locator.last_seen if reads_entry else None
        names = ("progress", "entry") if locator.may_be_elsewhere else ("progress",)
        asked = [(stream, name) for stream in streams for name in names]

        # Read the entry before the result: a job that has left has stored its result.
        commands: list[Command] = []
        if not locator.stream:
            commands.append(seen_streams_command(queue))
        if place:
            commands.append(("XJOB", "GET", place[0], GROUP, place[1]))
        commands += [("HGET", steps_key(one, self._id), name) for one, name in asked]
        commands.append(("MGET", *(result_key(one, self._id) for one in streams)))
        replies = iter(self._task.app.server.send(commands))

        if not locator.stream and note_streams(queue, next(replies)) != streams:
            return self._read_stored(reads_entry=reads_entry)
        job = located(place[0], fields_of(next(replies)), self._id) if place else None
        *texts, results = replies
        raise_first_error([results])

        self._streams, self._result = streams, {}
        for (stream, name), text in zip(asked, texts, strict=True):
            # The text may be an error, if the user may not run HGET.
            if isinstance(text, str) and name == "progress":
                self.progress = json.loads(text)
            elif isinstance(text, str):
                self._note_stream(stream)
        for stream, text in zip(streams, results, strict=True):
            if text:
                self._result = json.loads(text)
                self.progress = self._result.get("progress", self.progress)
                self._note_stream(stream)
        return unless_finished(job)

    def _note_stream(self, stream: str) -> None:
        if self._locator.may_be_elsewhere:
            self._locator.stream, self._streams = stream, [stream]
