"""Find a job by its ID, also if its task has another queue by now.

A job that has finished or begun a step has a key beside its stream. Any other is only
an entry, which was usually added at the time in its ID. The task's own queue comes
first, so that a job which is there depends on no other.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

from felixresp.client.round_trips import Command, fields_of
from felixresp.client.step_format import steps_key
from felixresp.job_format import GROUP, job_id_of, result_key, time_of
from felixresp.tasks.deploy import probes

if TYPE_CHECKING:
    from felixresp.tasks.app import App

CLOCK_SKEW_MS = 1000
_FEW, _MANY = 5, 1000  # The entries of a stream that the first and second pass read.
_STREAMS_MAX = 1000


class Found(NamedTuple):
    """The job's stream, or else those of other queues that may have it."""

    stream: str = ""
    possible: tuple[str, ...] = ()
    unavailable: tuple[str, ...] = ()


class _Sample(NamedTuple):
    job_ids: list[str | None]  # Of the entries that were read. None is no task's.
    has_key: bool


class Search:
    """``own`` are the streams of the task's queue. Forbidden ones count as empty."""

    def __init__(self, app: App, job_id: str, own: list[str]) -> None:
        self._app, self._pool, self._id, self._own = app, app.server, job_id, own

    def by_keys(self) -> str:
        """Return the stream of another of the app's queues that has a key of the job,
        or "". This is cheap enough for each refresh."""
        reads = {stream: self._key_reads(stream) for stream in self._declared()}
        replies = probes.poll(self._pool, reads)
        return next((one for one in replies if _has_key(replies[one])), "")

    def everywhere(self) -> Found:
        """Read keys and a limited number of entries, in all queues of the database."""
        at = time_of(self._id)
        exact = str(at), str(at + CLOCK_SKEW_MS), _FEW
        near = str(max(at - CLOCK_SKEW_MS, 0)), str(at + CLOCK_SKEW_MS), _MANY
        if stream := self._holder(self._read(self._own, *exact)):
            return Found(stream)
        others = list(dict.fromkeys(self._declared() + self._listed()))
        heads = self._read(others, "-", "+", _FEW)
        if stream := self._holder(heads):
            return Found(stream)
        longer = [one for one in heads if _may_have_more(heads[one], _FEW)]
        unavailable = [one for one in others if one not in heads]
        for one in self._own + longer if longer or unavailable else ():
            if self._holder(self._read([one], *near)):
                return Found(one)
        # With an outbox the job may still be a row, for any of the app's queues.
        possible = [
            one for one in self._declared() if self._app.outbox and one in heads
        ]
        for one in longer:
            head = self._read([one], "-", "+", _MANY)
            if self._holder(head):
                return Found(one)
            if one not in possible and (not head or _may_have_more(head[one], _MANY)):
                possible.append(one)
        return Found("", tuple(possible), tuple(unavailable))

    def _read(
        self, streams: list[str], start: str, end: str, count: int
    ) -> dict[str, _Sample]:
        """Read from those streams that answer. The commands are in the order of a
        job's life, so that it cannot slip between them."""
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
            stream: _Sample(list(_job_ids(scheduled, added)), _has_key(keys))
            for stream, (scheduled, added, *keys) in replies.items()
        }

    def _holder(self, samples: dict[str, _Sample]) -> str:
        """Return the stream that has the job, or ""."""
        for stream, sample in samples.items():
            if sample.has_key or self._id in sample.job_ids:
                return stream
        return ""

    def _key_reads(self, stream: str) -> list[Command]:
        return [
            ("HEXISTS", steps_key(stream, self._id), "entry"),
            ("EXISTS", result_key(stream, self._id)),
        ]

    def _declared(self) -> list[str]:
        """Return the app's other streams."""
        queues, own = list(self._app.queues.values()), set(self._own)
        return [one for queue in queues for one in queue.streams if one not in own]

    def _listed(self) -> list[str]:
        """Return the server's other streams with workers: this process may have
        imported no task that still names the job's queue."""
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
    return len(sample.job_ids) >= count and any(sample.job_ids)


def _job_ids(scheduled: Any, added: Any) -> Iterator[str | None]:
    """Read the replies of XSCHEDULE LIST and XRANGE, which may be errors."""
    entries = list(added) if isinstance(added, list) else []
    if isinstance(scheduled, list):
        entries += [(one["id"], one["fields"]) for one in map(fields_of, scheduled)]
    for entry_id, words in entries:
        fields = fields_of(words)
        yield job_id_of(entry_id, fields) if "task" in fields else None
