"""Read a queue's history: one succeeded job, and how far back the records go."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from felixresp.client.errors import ReplyError
from felixresp.client.job_state import by_result
from felixresp.client.reply_maps import read_map
from felixresp.client.round_trips import RoundTrips
from felixresp.client.shards import ShardDown
from felixresp.job_format import HISTORY_NAME, queue_of, side_key_bytes
from felixresp.tools.queries.bulk.filter import Filter
from felixresp.tools.queries.bulk.listing import history_rank
from felixresp.tools.queries.bulk.scan_page import scan_page
from felixresp.tools.queries.finding import AmbiguousID
from felixresp.tools.queries.jobs import SUCCEEDED, Job
from felixresp.tools.queries.queues import ask_each, ask_each_if_possible
from felixresp.tools.queries.queues.groups import with_history
from felixresp.tools.queries.queues.lookup import QueueGroup, find_group
from felixresp.tools.queries.reports.search import JobSearch
from felixresp.tools.queries.text_replies import as_text


class History(NamedTuple):
    queue: QueueGroup
    is_kept: bool
    has_records: bool
    # The time of each partition's oldest record, if the user may run XRANGE.
    oldest_ms: Sequence[int]


def read_history(queue: QueueGroup) -> RoundTrips[History | None]:
    """Return None if the queue is not one that can have a history, or if the user may
    not read it."""
    scan = queue.group, SUCCEEDED, 0, "COUNT", 1
    try:
        pages = yield from ask_each(queue.keys, lambda k: ("XJOB", "SCAN", k, *scan))
    except ReplyError:
        return None
    keys = [key for key, page in pages.items() if page[1]]
    if keys:
        return History(queue, True, True, (yield from oldest_records(keys)))
    if not queue.is_of_tasks:
        return None
    return History(queue, bool((yield from with_history(queue.keys))), False, ())


def oldest_records(keys: Sequence[bytes]) -> RoundTrips[Sequence[int]]:
    """Return the time of each stream's oldest record, if the user may run XRANGE."""
    firsts = yield from ask_each_if_possible(
        [side_key_bytes(key, HISTORY_NAME) for key in keys],
        lambda key: ("XRANGE", key, "-", "+", "COUNT", 1),
    )
    ids = [rows[0][0] for rows in firsts.values() if rows]
    return [int(id_.partition(b"-")[0]) for id_ in ids]


def history_without(search: JobSearch) -> RoundTrips[History | None]:
    """Return the history of a succeeded job of which only the result was found."""
    keys = [one.key for one in search.results if one.status == "SUCCESSFUL"]
    if keys and not search.jobs:
        with suppress(ReplyError, ShardDown):
            if queue := (yield from find_group(keys[0], None)):
                return (yield from read_history(queue))
    return None


def find_success(
    keys: Sequence[bytes], group: bytes, id_: bytes
) -> RoundTrips[Job | None]:
    """Find the record of a job that is not in its queue. Raises AmbiguousID."""
    with suppress(ReplyError):  # The user may not read results.
        ended = yield from by_result(as_text(list(keys)), as_text(id_))
        # If the job's result is no success, any record belongs to an earlier job with
        # the same ID.
        if ended.result and ended.state != SUCCEEDED:
            return None
    return (yield from find_record(keys, group, id_))


def find_record(
    keys: Sequence[bytes], group: bytes, id_: bytes, until_ms: int = 0
) -> RoundTrips[Job | None]:
    """Find the job with this own ID or entry ID that succeeded last, as far as server
    and user can read the history. ``until_ms`` skips newer records.

    Raises AmbiguousID.
    """
    start = history_rank(b"%d-0" % (until_ms + 1)) if until_ms else 0
    jobs: list[Job] = []

    for key in keys:
        cursor = b"%x" % start
        with suppress(ReplyError):
            while True:
                cursor, rows = yield from scan_page(
                    key, group, SUCCEEDED, cursor, Filter(), "ID", id_, "COUNT", 1
                )
                jobs += [replace(read_map(Job, row), key=key) for row in rows]
                if rows or cursor == b"0":
                    break
        # The queue's own stream wins: unlike a partition, it has no other name by which
        # the user could choose it.
        if jobs and jobs[-1].id == id_ and jobs[-1].key == queue_of(key):
            return jobs[-1]

    if sum(job.id == id_ for job in jobs) > 1:
        raise AmbiguousID(jobs)
    return max(jobs, key=lambda job: job.since, default=None)
