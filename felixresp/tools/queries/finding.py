"""Find one job of a queue, by any ID that it is known by."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace

from felixresp.client.cancelling import UNFINISHED
from felixresp.client.errors import FatalError, ReplyError
from felixresp.client.job_state import search_queue
from felixresp.client.reply_maps import read_map
from felixresp.client.round_trips import RoundTrips
from felixresp.job_format import queue_of
from felixresp.tools.queries.jobs import Job
from felixresp.tools.queries.queues import ask_each, ask_each_if_possible
from felixresp.tools.queries.text_replies import as_bytes, as_text

ENTRY_ID = re.compile(rb"[0-9]{1,19}-[0-9]{1,19}")
_ANY_ENTRY_ID = re.compile(rb"([0-9]{1,20})(?:-([0-9]{1,20}))?")
_GENERATED_ID = re.compile(rb"[0-9]{13}-[0-9]{1,19}")


class AmbiguousID(FatalError):
    """Several partitions have an entry with this ID."""

    def __init__(self, jobs: Sequence[Job]) -> None:
        super().__init__("several partitions have a job with this ID: name one")
        self.jobs = jobs


def find_job(
    keys: Sequence[bytes],
    group: bytes,
    id_: bytes,
    prefer: Collection[str] = UNFINISHED,
) -> RoundTrips[Job | None]:
    """Find the job with this entry ID, ticket or own ID, in any state.

    Of several jobs with one own ID, return the first whose state is in ``prefer``, or
    else the last dead letter, or else the last. Raises AmbiguousID and ReplyError.
    """
    if not id_:
        return None

    if ENTRY_ID.fullmatch(id_):
        jobs = yield from jobs_at(keys, group, id_)
        if not jobs:
            jobs = yield from _letters_without_entry(keys, group, id_)
        # If several streams have the ID, the queue's own stream wins: unlike a
        # partition, it has no other name by which the user could choose it.
        if len(jobs) > 1 and jobs[0].key != queue_of(jobs[0].key):
            raise AmbiguousID(jobs)
        if jobs:
            return jobs[0]

    return (yield from _search(keys, group, id_, prefer))


def is_entry_id(id_: bytes) -> bool:
    """Tell whether the server takes this for an entry ID. A bare number is one too."""
    found = _ANY_ENTRY_ID.fullmatch(id_)
    return found is not None and all(int(part or 0) < 2**64 for part in found.groups())


def find_by_own_id(
    keys: Sequence[bytes], group: bytes, id_: bytes, prefer: Collection[str]
) -> RoundTrips[Job | None]:
    """Find a job for a command that takes entry IDs. Return None if there is no such
    job, or if the ID is that of an entry, which needs no search."""
    if not is_entry_id(id_):
        return (yield from find_job(keys, group, id_, prefer))
    # A job's own ID, such as an order's number, may look like an entry ID, so search
    # for it if no entry has that ID. Errors are ignored, so that a user who may not run
    # XJOB can still name entries.
    with suppress(ReplyError):
        if not (_GENERATED_ID.fullmatch(id_) or (yield from jobs_at(keys, group, id_))):
            return (yield from _search(keys, group, id_, prefer))
    return None


def jobs_at(keys: Sequence[bytes], group: bytes, id_: bytes) -> RoundTrips[list[Job]]:
    """Read the job with this entry ID or ticket from each stream that has one."""
    rows = yield from ask_each(keys, lambda key: ("XJOB", "GET", key, group, id_))
    return [replace(read_map(Job, row), key=key) for key, row in rows.items() if row]


def _letters_without_entry(
    keys: Sequence[bytes], group: bytes, id_: bytes
) -> RoundTrips[list[Job]]:
    letters = yield from ask_each_if_possible(
        keys, lambda key: ("XDLQ", "LIST", key, group, id_, id_)
    )
    return [Job(id_, "dead", key=key) for key, rows in letters.items() if rows]


def _search(
    keys: Sequence[bytes], group: bytes, own_id: bytes, prefer: Collection[str]
) -> RoundTrips[Job | None]:
    streams, name, job_id = as_text([list(keys), group, own_id])
    for _ in range(2):  # A scheduled job may come due, and so move, before it is read.
        found = yield from search_queue(streams, name, job_id, prefer)
        if found is None:
            break
        key, entry_id = as_bytes([found.stream, found.entry_id])
        if jobs := (yield from jobs_at([key], group, entry_id)):
            return jobs[0]
    return None
