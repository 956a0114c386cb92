"""Find a job outside its task's queue, as after ``using(queue=...)`` or a deploy.

A job that has finished or begun a step has a key beside its stream. The server searches
for any other. Queues that the user may not read count as empty.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from redis.exceptions import NoPermissionError

from felixresp.client.job_state import search_queue
from felixresp.client.round_trips import Command, fields_of, run_trips
from felixresp.client.step_format import steps_key
from felixresp.job_format import GROUP, is_task_stream, result_key
from felixresp.tasks.deploy import probes

if TYPE_CHECKING:
    from felixresp.tasks.app import App

_STREAMS_MAX = 10_000  # The most rows that XOVERVIEW returns.


class Found(NamedTuple):
    """The job's stream, or else what the search could not rule out."""

    stream: str = ""
    unavailable: tuple[str, ...] = ()
    is_complete: bool = True  # Every queue that the user may read was searched.


class Search:
    """The search for one job. ``own`` are the streams of the task's queue."""

    def __init__(self, app: App, job_id: str, own: list[str]) -> None:
        self._app, self._pool = app, app.server
        self._id, self._own = job_id, set(own)

    def by_keys(self) -> str:
        """Return the stream of another of the app's queues that has a key of the job,
        or "". This is cheap enough for each refresh."""
        keys = {
            stream: (steps_key(stream, self._id), result_key(stream, self._id))
            for stream in self.app_streams()
        }
        if not probes.may_exist(self._pool, keys):
            return ""
        return _stream_with_key(probes.poll(self._pool, self._key_reads(list(keys))))

    def everywhere(self, *, may_fetch: bool) -> Found:
        """Search the other task queues of the database that answer promptly."""
        listed, is_complete = self._server_streams()
        streams = list(dict.fromkeys(self.app_streams() + listed))
        replies = probes.probe(self._pool, self._key_reads(streams))
        if stream := _stream_with_key(replies):
            return Found(stream)

        readable = [one for one in replies if replies[one][-1] == 0]
        trips = search_queue(readable, GROUP, self._id, may_fetch=may_fetch)
        try:
            if job := run_trips(trips, self._pool.send):
                return Found(job.stream)
        except NoPermissionError:
            is_complete = False

        # The job may have ended during the search.
        again = probes.probe(self._pool, self._key_reads(readable))
        unavailable = tuple(one for one in streams if one not in replies)
        is_complete = is_complete and not unavailable and len(again) == len(readable)
        if stream := _stream_with_key(again):
            return Found(stream)
        return Found("", unavailable, is_complete)

    def app_streams(self) -> list[str]:
        """Return the app's other streams."""
        queues = list(self._app.queues.values())
        return [
            one for queue in queues for one in queue.streams if one not in self._own
        ]

    def _server_streams(self) -> tuple[list[str], bool]:
        """Return the server's other task streams, and whether those are all of them.

        This process may have imported no task that still names the job's queue.
        """
        reads = {"all": [("XOVERVIEW", "COUNT", _STREAMS_MAX, "NOEXPIRING")]}
        (reply,) = probes.probe(self._pool, reads).get("all", [None])
        overview = fields_of(reply)
        streams = [
            row["key"]
            for row in map(fields_of, overview.get("rows", ()))
            if is_task_stream(self._pool.encode(row["unique-field"] or ""))
            and row["key"] not in self._own
        ]
        return streams, reply is not None and not overview.get("missing-shards")

    def _key_reads(self, streams: list[str]) -> dict[str, list[Command]]:
        return {
            stream: [
                ("HEXISTS", steps_key(stream, self._id), "entry"),
                ("EXISTS", result_key(stream, self._id)),
            ]
            for stream in streams
        }


def _stream_with_key(replies: probes.Replies) -> str:
    return next((stream for stream in replies if 1 in replies[stream]), "")
