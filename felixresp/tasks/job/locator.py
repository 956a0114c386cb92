"""Find a job's entry in the streams of its queue."""

from __future__ import annotations

import json
from collections.abc import Iterator
from itertools import product
from typing import TYPE_CHECKING, Any

from redis.exceptions import NoPermissionError

from felixresp.client.cancelling import Place, read_jobs
from felixresp.client.job_state import (
    Located,
    by_result,
    located,
    scan_for,
    search_queue,
)
from felixresp.client.round_trips import RoundTrips, fields_of, run_trips
from felixresp.client.step_format import steps_key
from felixresp.job_format import GROUP, job_id_of, time_of
from felixresp.tasks.connection import ConnectionPool
from felixresp.tasks.deploy.search import CLOCK_SKEW_MS

if TYPE_CHECKING:
    from felixresp.tasks.app import App


_PAGE = 1000


class Locator:
    def __init__(
        self, app: App, job_id: str, place: Place | None, *, may_move: bool
    ) -> None:
        """Prepare the search for one job.

        ``place`` is where the job was enqueued, if that is known. Without ``may_move``
        it stays there until it ends.
        """
        self._app = app
        self._id = job_id
        self._place = place
        self._may_move = may_move
        self._last_seen = place

    def places(self, streams: list[str]) -> Iterator[Place]:
        """Yield where the job may be, the cheapest to find first.

        The schedule is read before the stream, since a job that comes due moves from
        the schedule to the end of its stream.
        """
        pool = self._app.server
        if self._place:
            yield self._place
        for stream in streams:
            if entry_id := pool.call("HGET", steps_key(stream, self._id), "entry"):
                yield stream, entry_id
        for start, end in self._ranges():
            if not self._place:
                yield from self._scheduled(streams, start, end)
            for stream in streams:
                for entry_id, words in _entries(pool, stream, start, end):
                    if job_id_of(entry_id, fields_of(words)) == self._id:
                        yield stream, entry_id

    def tickets(self, streams: list[str]) -> Iterator[Place]:
        """Yield the job's stream and ticket, if it is scheduled."""
        for start, end in self._ranges():
            yield from self._scheduled(streams, start, start if self._place else end)

    def locate(self, streams: list[str]) -> Located:
        """Return the job's state, by the cheapest lookup that tells it."""
        found = self._at(self._last_seen) if self._last_seen else None
        if found is None and self._may_move:
            ended = self._run(by_result(streams, self._id))
            if self._is_final(ended):
                return self._if_cancelling(ended) or ended
            found = self._if_cancelling(ended) or self._search(streams)
        if found is None:
            return self._run(by_result(streams, self._id))
        self._last_seen = found.stream, found.entry_id
        return found

    def in_queue(self) -> Located:
        """Find a job whose place is known. Its state is "unknown" if it has left.

        Unlike ``locate`` this trusts no result, which may be stored before the job's
        code has ended. It looks in the order in which a job moves, and so misses none:
        the schedule, the stream, and the cancelling jobs.
        """
        assert self._place
        found = self._at(self._place)
        if found is None and self._may_move:
            stream, ticket = self._place
            # A job that comes due gets an entry ID above its ticket (its scheduled ID).
            from_ticket = _cursor_at(int(ticket.partition("-")[0]))
            found = self._scan(stream, "all", from_ticket)
            found = found or self._scan(stream, "cancelling", "0")
        return found or Located("unknown")

    def _scan(self, stream: str, part: str, cursor: str) -> Located | None:
        """Scan a part of the stream, from the cursor to its end."""
        while True:
            cursor, jobs = self._run(scan_for(self._id, stream, GROUP, part, cursor, 1))
            if jobs:
                return _unless_finished(jobs[0])
            if cursor == "0":
                return None

    def _at(self, place: Place) -> Located | None:
        stream, _ = place
        (row,) = self._run(read_jobs([place]))
        return _unless_finished(located(stream, row, self._id))

    def _is_final(self, ended: Located) -> bool:
        """Tell whether the stored result makes a search of the queue unnecessary.

        It does not always: an ID that the user chose may have another job by now, a
        failed job may have been redriven, and a cancelled child enqueued again.
        """
        if ended.state == "cancelled":
            # A handle with a place comes from an enqueue, so its job is not a child.
            return self._place is not None
        return ended.state == "succeeded" and bool(time_of(self._id))

    def _if_cancelling(self, ended: Located) -> Located | None:
        """Return a cancelled job's entry, if that is still in its queue."""
        entry_id = ended.state == "cancelled" and json.loads(ended.result).get("entry")
        return self._at((ended.stream, entry_id)) if entry_id else None

    def _search(self, streams: list[str]) -> Located | None:
        try:
            return self._near_enqueue(streams) or _unless_finished(
                self._run(search_queue(streams, GROUP, self._id))
            )
        except NoPermissionError:  # Without XJOB SCAN, the entries have to come here.
            return next(filter(None, map(self._at, self.places(streams))), None)

    def _near_enqueue(self, streams: list[str]) -> Located | None:
        """Scan a part of each stream, from the time in a generated ID."""
        since_ms = time_of(self._id) - CLOCK_SKEW_MS
        if since_ms < 0:
            return None
        cursor = _cursor_at(since_ms)
        for part, stream in product(("scheduled", "all"), streams):
            _, jobs = self._run(scan_for(self._id, stream, GROUP, part, cursor, 1))
            if jobs:
                return _unless_finished(jobs[0])
        return None

    def _run[T](self, trips: RoundTrips[T]) -> T:
        return run_trips(trips, self._app.server.send)

    def _ranges(self) -> list[tuple[str, str]]:
        """Return the ranges of entry IDs to search, first from the time of the
        enqueue."""
        if self._place:
            _, entry_id = self._place
            return [(entry_id, "+")]
        since = str(max(time_of(self._id) - CLOCK_SKEW_MS, 0))
        return [(since, "+"), ("-", since)]

    def _scheduled(self, streams: list[str], start: str, end: str) -> Iterator[Place]:
        for stream in streams:
            for entry in scheduled_jobs(self._app.server, stream, start, end):
                if entry["fields"].get("id") == self._id:
                    yield stream, entry["id"]


def _cursor_at(time_ms: int) -> str:
    """Return the cursor of XJOB SCAN for the first entry ID of that time."""
    return f"{time_ms << 64:x}"


def _unless_finished(job: Located | None) -> Located | None:
    """Return the job, or None if it has finished.

    A finished entry stays in its stream for a moment, or longer for another group.
    """
    return job if job and job.state != "finished" else None


def _entries(pool: ConnectionPool, stream: str, start: str, end: str) -> Iterator[Any]:
    while page := pool.call("XRANGE", stream, start, end, "COUNT", _PAGE):
        yield from page
        last_id, _ = page[-1]
        start = f"({last_id}"


def scheduled_jobs(
    pool: ConnectionPool, stream: str, start: str = "-", end: str = "+"
) -> Iterator[dict[str, Any]]:
    """Yield the ``id`` (a ticket), ``due`` and ``fields`` of each scheduled job."""
    while page := pool.call("XSCHEDULE", "LIST", stream, start, end, "COUNT", _PAGE):
        for entry in map(fields_of, page):
            yield entry | {"fields": fields_of(entry["fields"])}
        if entry["id"] == end:
            return
        start = f"({entry['id']}"
