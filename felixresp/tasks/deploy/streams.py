"""The streams that a queue has under other numbers of partitions than its own."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import cache

from felixresp.client.partitions import PARTITIONS_MAX, partition_keys
from felixresp.client.round_trips import RoundTrips, ask, fields_of
from felixresp.client.shards import Shard, lies_in
from felixresp.job_format import side_key
from felixresp.tasks.connection import ConnectionPool
from felixresp.tasks.deploy.settings import MARKED, UNMARKED, read_marks
from felixresp.tasks.queues import Queue


def find_others(queue: Queue, known: Collection[str] = ()) -> RoundTrips[list[str]]:
    """Those that exist, apart from the known ones."""
    skipped = {*queue.streams, *known}
    keys = [key for key in _partitions(queue.name) if key not in skipped]
    (found,) = (yield [("EXISTS", *keys)]) if keys else [0]
    if not (isinstance(found, int) and found):
        keys = []
    if queue.name not in skipped:
        keys.append(queue.name)
    # The name may be in use for something else, which must be left alone.
    marks = yield from read_marks(keys)
    bare = [key for key in keys if marks[key] not in (MARKED, UNMARKED)]
    firsts = yield [("XRANGE", key, "-", "+", "COUNT", 1) for key in bare]
    foreign = {
        key
        for key, first in zip(bare, firsts, strict=True)
        if not (isinstance(first, list) and first and "task" in fields_of(first[0][1]))
    }
    return [key for key in keys if key not in foreign]


def others_in(shards: Sequence[Shard], queue: Queue) -> list[str]:
    """The keys that ``find_others`` would look for in these shards."""
    keys = [queue.name, *_partitions(queue.name)] if shards else []
    return [key for key in keys if lies_in(shards, key)]


def with_jobs(streams: list[str]) -> RoundTrips[list[str]]:
    """Scheduled jobs count, and so do dead letters, which may be redriven."""
    counts = yield from ask(
        *(
            command
            for stream in streams
            for command in (("XLEN", stream), ("XSCHEDULE", "LEN", stream))
        )
    )
    return [one for at, one in enumerate(streams) if any(counts[2 * at : 2 * at + 2])]


def all_streams(pool: ConnectionPool, queue: Queue) -> list[str]:
    """Where a job may be, whoever enqueued it: workers list what they have seen."""
    (seen,) = pool.send([("SMEMBERS", side_key(queue.name, "streams"))])
    return list(dict.fromkeys(queue.streams + (seen if isinstance(seen, list) else [])))


@cache
def _partitions(name: str) -> list[str]:
    """Most numbers of partitions share their keys: there are 442 in all."""
    numbers = () if "{" in name else range(PARTITIONS_MAX, 1, -1)
    return list(dict.fromkeys(key for n in numbers for key in partition_keys(name, n)))
