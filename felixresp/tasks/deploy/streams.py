"""The streams that a queue has under other numbers of partitions than its own."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import cache

from felixresp.client.partitions import PARTITIONS_MAX, partition_keys
from felixresp.client.round_trips import Command, RoundTrips, ask, fields_of
from felixresp.client.shards import Shard, lies_in
from felixresp.job_format import side_key
from felixresp.tasks.connection import ConnectionPool
from felixresp.tasks.deploy.settings import MARKED, UNMARKED, read_marks
from felixresp.tasks.queues import Queue


def find_others(queue: Queue, known: Collection[str] = ()) -> RoundTrips[list[str]]:
    """Return the queue's streams outside its partitions, apart from the known ones."""
    skipped = {*queue.streams, *known}
    keys = [key for key in _partitions(queue.name) if key not in skipped]
    if keys:
        (count,) = yield [("EXISTS", *keys)]
        if isinstance(count, Exception) or count == 0:
            keys = []
    if queue.name not in skipped:
        keys.append(queue.name)

    # A key may be in use for something else, which must be left alone. It counts as the
    # queue's if it has the library's settings, or begins with a job.
    marks = yield from read_marks(keys)
    unknown = [key for key in keys if marks[key] not in (MARKED, UNMARKED)]
    firsts = yield [("XRANGE", key, "-", "+", "COUNT", 1) for key in unknown]
    foreign = {
        key for key, first in zip(unknown, firsts, strict=True) if not _has_job(first)
    }
    return [key for key in keys if key not in foreign]


def others_in(shards: Sequence[Shard], queue: Queue) -> list[str]:
    """Return the keys that ``find_others`` would look for in these shards."""
    keys = [queue.name, *_partitions(queue.name)] if shards else []
    return [key for key in keys if lies_in(shards, key)]


def with_jobs(streams: list[str]) -> RoundTrips[list[str]]:
    """Return the streams that have jobs. Scheduled jobs count, and so do dead letters,
    which may be redriven."""
    commands: list[Command] = []
    for stream in streams:
        commands += [("XLEN", stream), ("XSCHEDULE", "LEN", stream)]

    counts = iter((yield from ask(*commands)))
    found = []
    for stream in streams:
        length, scheduled = next(counts), next(counts)
        if length or scheduled:
            found.append(stream)
    return found


def all_streams(pool: ConnectionPool, queue: Queue) -> list[str]:
    """Return the streams where a job may be: the queue's, and all that workers saw."""
    (seen,) = pool.send([seen_streams_command(queue)])
    return note_streams(queue, seen)


def seen_streams_command(queue: Queue) -> Command:
    return "SMEMBERS", side_key(queue.name, "streams")


def note_streams(queue: Queue, seen: object) -> list[str]:
    """Take the reply to seen_streams_command(), and return all known streams."""
    queue.seen_streams = sorted(seen) if isinstance(seen, list) else []
    return queue.known_streams


def _has_job(entries: object) -> bool:
    """Return whether a reply of XRANGE, which may be an error, has a task's job."""
    if not isinstance(entries, list):
        return False
    return any("task" in fields_of(fields) for _, fields in entries)


@cache
def _partitions(name: str) -> list[str]:
    """Return the queue's keys under all numbers of partitions.

    Most keys occur under several numbers, so there are only 442.
    """
    numbers = () if "{" in name else range(PARTITIONS_MAX, 1, -1)
    return list(dict.fromkeys(key for n in numbers for key in partition_keys(name, n)))
