"""Find a job's entry, and remember where it was."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from redis.exceptions import NoPermissionError

from felixresp.client.cancelling import UNFINISHED, Place, read_jobs
from felixresp.client.job_state import Located, by_result, located, search_queue
from felixresp.client.round_trips import RoundTrips, fields_of, run_trips
from felixresp.job_format import GROUP, time_of
from felixresp.tasks.connection import ConnectionPool
from felixresp.tasks.deploy.streams import all_streams
from felixresp.tasks.job.search import Found, Search

if TYPE_CHECKING:
    from felixresp.tasks.task import Task

_PAGE = 1000
_CLOCK_SKEW_MS = 1000
_IN_QUEUE = *UNFINISHED, "dead", "cancelling"
_FOUND_STREAMS_MAX = 1000


class Locator:
    def __init__(
        self,
        task: Task[..., Any],
        job_id: str,
        place: Place | None,
        *,
        may_move: bool,
        in_any_queue: bool,
    ) -> None:
        """Prepare the search for one job.

        ``place`` is where the job was enqueued, if that is known. Without ``may_move``
        it stays there until it ends.
        """
        self._task = task
        self._id = job_id
        self._may_move = may_move
        self._in_any_queue = in_any_queue
        self.place = place
        self.last_seen = place

        self.stream, _ = place or ("", "")  # Empty until the job's stream is known.
        if self.may_be_elsewhere:
            self.stream = task.app.server.found_streams.get(job_id, "")

    @property
    def may_be_elsewhere(self) -> bool:
        """Whether the job may be in another queue than its task's."""
        return self._in_any_queue and not self.stream

    def streams(self) -> list[str]:
        """Return the job's stream if that is known, or else those of its task."""
        if self.stream:
            return [self.stream]
        return all_streams(self._task.app.server, self._task.queue)

    # --- in the job's stream, or its task's queue

    def state(self, streams: list[str]) -> Located:
        """Return the job's state, by the cheapest lookup that tells it."""
        found = self._at(self.last_seen) if self.last_seen else None
        if found is None and self._may_move:
            ended = self._run(by_result(streams, self._id))
            if self._is_final(ended):
                return self._if_cancelling(ended) or ended
            found = self._if_cancelling(ended) or self.search(streams)
        return found or self._run(by_result(streams, self._id))

    def find(self, streams: list[str], *, may_fetch: bool = True) -> Located | None:
        """Return the job's entry, or None if it is not in these streams.

        This trusts no result, which may be stored before the job's code has ended.
        """
        found = self._at(self.last_seen) if self.last_seen else None
        return found or self.search(streams, may_fetch=may_fetch)

    def search(self, streams: list[str], *, may_fetch: bool = True) -> Located | None:
        """Search for a job that is not where it was last seen."""
        # A chosen ID may have both a dead letter and a newer job.
        prefer = _IN_QUEUE if time_of(self._id) else UNFINISHED
        for start in self._starts():
            trips = search_queue(
                streams, GROUP, self._id, prefer, start=start, may_fetch=may_fetch
            )
            if found := unless_finished(self._run(trips)):
                self.last_seen = found.stream, found.entry_id
                if self.may_be_elsewhere:
                    self.stream = found.stream
                return found
        return None

    def _starts(self) -> list[str]:
        """Return the entry IDs from which to search, the likeliest first."""
        if not self._may_move:
            return []
        if self.place:
            _, ticket = self.place
            return [ticket]  # A job that comes due gets an entry ID above its ticket.
        since_ms = time_of(self._id) - _CLOCK_SKEW_MS
        return [f"{since_ms}-0", "0-0"] if since_ms > 0 else ["0-0"]

    def _at(self, place: Place) -> Located | None:
        stream, _ = place
        (row,) = self._run(read_jobs([place]))
        return unless_finished(located(stream, row, self._id))

    def _is_final(self, ended: Located) -> bool:
        """Tell whether the stored result makes a search of the queue unnecessary.

        It does not always: an ID that the user chose may have another job by now, a
        failed job may have been redriven, and a cancelled child enqueued again.
        """
        if ended.state == "cancelled":
            # A handle with a place comes from an enqueue, so its job is not a child.
            return self.place is not None
        return ended.state == "succeeded" and bool(time_of(self._id))

    def _if_cancelling(self, ended: Located) -> Located | None:
        """Return a cancelled job's entry, if that is still in its queue."""
        entry_id = ended.state == "cancelled" and json.loads(ended.result).get("entry")
        return self._at((ended.stream, entry_id)) if entry_id else None

    def _run[T](self, trips: RoundTrips[T]) -> T:
        return run_trips(trips, self._task.app.server.send)

    # --- in other queues

    def search_own(self, own: list[str]) -> None:
        """Note the job's stream if the task's own queue has the job or its result."""
        if self.may_be_elsewhere:
            with suppress(NoPermissionError):
                self.stream = self.state(own).stream

    def search_others(self, own: list[str], *, may_fetch: bool = True) -> Found:
        """Search the other queues for a job that is not in its task's queue.

        The app remembers the stream, since a status page asks with a new handle each
        time.
        """
        if not self.may_be_elsewhere:
            return Found()
        found = Search(self._task.app, self._id, own).everywhere(may_fetch=may_fetch)
        if found.stream:
            found_streams = self._task.app.server.found_streams
            if len(found_streams) >= _FOUND_STREAMS_MAX:
                found_streams.clear()
            self.stream = found_streams[self._id] = found.stream
        return found

    def state_anywhere(self) -> Located:
        """Return the job's state in any queue. If no other queue has the job, this
        waits for those that are unavailable."""
        own = self.streams()
        job = self.state(own)
        others = self.search_others(own) if job.state == "unknown" else Found()
        for stream in [others.stream] if others.stream else others.unavailable:
            with suppress(NoPermissionError):
                if (job := self.state([stream])).state != "unknown":
                    break
        return job


def unless_finished(job: Located | None) -> Located | None:
    """Return the job, or None if it has finished.

    A finished entry stays in its stream for a moment, or longer for another group.
    """
    return job if job and job.state != "finished" else None


def scheduled_jobs(
    pool: ConnectionPool, stream: str, start: str = "-"
) -> Iterator[dict[str, Any]]:
    """Yield the ``id`` (a ticket), ``due`` and ``fields`` of each scheduled job."""
    while page := pool.call("XSCHEDULE", "LIST", stream, start, "+", "COUNT", _PAGE):
        for entry in map(fields_of, page):
            yield entry | {"fields": fields_of(entry["fields"])}
        start = f"({entry['id']}"
