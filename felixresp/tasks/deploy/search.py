"""Find a job by its ID, also if its task has another queue by now.

A job that has finished or begun a step has a key beside its stream. Any other is only
an entry, which was usually added at the time in its ID. The task's own queue comes
first, so that a job which is there depends on no other.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, NamedTuple

from felixresp.client.round_trips import Command, fields_of
from felixresp.client.step_format import steps_key
from felixresp.job_format import GROUP, job_id_of, result_key, time_of
from felixresp.tasks.deploy import probes

if TYPE_CHECKING:
    from felixresp.tasks.task import Task

CLOCK_SKEW_MS = 1000
# How many entries of a stream the first and the second pass read.
_FEW, _MANY = 5, 1000
_STREAMS_MAX = 1000


class Found(NamedTuple):
    """The job's stream, or else those of other queues that may have it."""

    stream: str = ""
    possible: tuple[str, ...] = ()
    likely: tuple[str, ...] = ()  # The possible ones that are worth a full scan.
    unavailable: tuple[str, ...] = ()


class _Sample(NamedTuple):
    tasks: dict[str, str]  # The task names of the entries that were read, by job ID.
    size: int  # How many entries were read, including those that are not jobs.
    has_key: bool  # Whether the job has a result or steps beside this stream.


class Search:
    """The search for one job.

    ``own`` are the streams of the task's queue. Forbidden streams count as empty.
    """

    def __init__(self, task: Task[..., Any], job_id: str, own: list[str]) -> None:
        self._task, self._id, self._own = task, job_id, own
        self._app, self._pool = task.app, task.app.server

    def by_keys(self) -> str:
        """Return the stream of another of the app's queues that has a key of the job,
        or "". This is cheap enough for each refresh."""
        keys = {
            stream: (steps_key(stream, self._id), result_key(stream, self._id))
            for stream in self._app_streams()
        }
        if not probes.may_exist(self._pool, keys):
            return ""
        reads = {stream: self._key_reads(stream) for stream in keys}
        replies = probes.poll(self._pool, reads)
        return next((one for one in replies if _has_key(replies[one])), "")

    def everywhere(self) -> Found:
        """Read keys and a limited number of entries, in all queues of the database."""
        at = time_of(self._id)
        exact = str(at), str(at + CLOCK_SKEW_MS), _FEW
        near = str(max(at - CLOCK_SKEW_MS, 0)), str(at + CLOCK_SKEW_MS), _MANY
        if stream := self._stream_with_job(self._read(self._own, *exact)):
            return Found(stream)

        # Look at the first few entries of every other stream.
        others = list(dict.fromkeys(self._app_streams() + self._server_streams()))
        heads = self._read(others, "-", "+", _FEW)
        if stream := self._stream_with_job(heads):
            return Found(stream)

        longer = [one for one in heads if _may_have_more(heads[one], _FEW)]
        unavailable = [one for one in others if one not in heads]
        # With an outbox the job may still be a row, for any of the app's queues.
        possible = [
            one for one in self._app_streams() if self._app.outbox and one in heads
        ]
        if longer or unavailable or possible:
            for one in self._own:
                if self._stream_with_job(self._read([one], *near)):
                    return Found(one)

        # Read more of the streams that are longer than that.
        likely = []
        for one in longer:
            samples = self._sample(one, exact, near)
            if any(self._stream_with_job({one: sample}) for sample in samples):
                return Found(one)
            if not samples or _may_have_more(samples[0], _MANY):
                if one not in possible:
                    possible.append(one)
                if self._is_likely(samples):
                    likely.append(one)
        return Found("", tuple(possible), tuple(likely), tuple(unavailable))

    def _sample(self, stream: str, *ranges: tuple[str, str, int]) -> list[_Sample]:
        """Read the start of a stream, and these ranges too if that is not all of it."""
        samples = list(self._read([stream], "-", "+", _MANY).values())
        if samples and _may_have_more(samples[0], _MANY):
            for one in ranges:
                samples += self._read([stream], *one).values()
        return samples

    def _is_likely(self, samples: list[_Sample]) -> bool:
        """Tell whether a long stream is worth a full scan for the job.

        Usually it is not: most jobs that are not found have ended so long ago that
        their results have expired.
        """
        age_s = time.time() - time_of(self._id) / 1000
        has_task = any(self._task.name in one.tasks.values() for one in samples)
        return has_task or not samples or abs(age_s) < self._task.result_ttl

    def _read(
        self, streams: list[str], start: str, end: str, count: int
    ) -> dict[str, _Sample]:
        """Read a range of entries, and the job's keys, from the streams that answer.

        The commands follow the order of a job's life (scheduled, queued, finished), so
        that a job which moves on meanwhile is not missed.
        """
        reads: probes.Reads = {
            stream: [
                ("XSCHEDULE", "LIST", stream, start, end, "COUNT", count),
                ("XRANGE", stream, start, end, "COUNT", count),
                *self._key_reads(stream),
            ]
            for stream in streams
        }
        replies = probes.probe(self._pool, reads)
        return {
            stream: _sample_of(scheduled, added, keys)
            for stream, (scheduled, added, *keys) in replies.items()
        }

    def _stream_with_job(self, samples: dict[str, _Sample]) -> str:
        """Return the stream that has the job, or ""."""
        for stream, sample in samples.items():
            if sample.has_key or self._id in sample.tasks:
                return stream
        return ""

    def _key_reads(self, stream: str) -> list[Command]:
        return [
            ("HEXISTS", steps_key(stream, self._id), "entry"),
            ("EXISTS", result_key(stream, self._id)),
        ]

    def _app_streams(self) -> list[str]:
        """Return the app's other streams."""
        queues, own = list(self._app.queues.values()), set(self._own)
        return [one for queue in queues for one in queue.streams if one not in own]

    def _server_streams(self) -> list[str]:
        """Return the server's other streams that have the workers' group.

        This process may have imported no task that still names the job's queue.
        """
        reads = {"all": [("XOVERVIEW", "COUNT", _STREAMS_MAX)]}
        (overview,) = probes.probe(self._pool, reads).get("all", [None])
        return [
            row["key"]
            for row in map(fields_of, fields_of(overview).get("rows", ()))
            if row["key"] not in self._own
            and any(fields_of(group)["name"] == GROUP for group in row["groups"])
        ]


def _has_key(replies: list[Any]) -> bool:
    return 1 in replies


def _may_have_more(sample: _Sample, count: int) -> bool:
    """Tell whether a stream of tasks has filled a page of that size."""
    return sample.size >= count and bool(sample.tasks)


def _sample_of(scheduled: Any, added: Any, keys: list[Any]) -> _Sample:
    """Read the replies of XSCHEDULE LIST and XRANGE, which may be errors."""
    entries = list(added) if isinstance(added, list) else []
    if isinstance(scheduled, list):
        entries += [(one["id"], one["fields"]) for one in map(fields_of, scheduled)]
    tasks = {
        job_id_of(entry_id, fields): fields["task"]
        for entry_id, words in entries
        if "task" in (fields := fields_of(words))
    }
    return _Sample(tasks, len(entries), _has_key(keys))
