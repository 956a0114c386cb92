"""Find a dead letter by its ID, and read it as a job."""

from __future__ import annotations

from collections.abc import Sequence

from felixresp.client.round_trips import RoundTrips
from felixresp.job_format import queue_of
from felixresp.tools.queries.details import Letter
from felixresp.tools.queries.finding import AmbiguousID, find_by_own_id, is_entry_id
from felixresp.tools.queries.jobs import Job
from felixresp.tools.queries.queues import (
    ask_each,
    ask_each_if_possible,
    read_rows,
)


def find_letters(
    keys: Sequence[bytes], group: bytes, id_: bytes
) -> RoundTrips[list[Letter]]:
    """Find the dead letter with this entry ID or own ID. An entry ID without its
    sequence number stands for all of that millisecond. Raises AmbiguousID."""
    if is_entry_id(id_) and (found := (yield from letters_at(keys, group, id_))):
        return found
    job = yield from find_by_own_id(keys, group, id_, prefer=("dead",))
    return (yield from letters_at([job.key], group, job.id)) if job else []


def letters_at(
    keys: Sequence[bytes], group: bytes, entry_id: bytes
) -> RoundTrips[list[Letter]]:
    """Read the dead letters at an entry ID. Raises AmbiguousID."""
    replies = yield from ask_each(
        keys, lambda key: ("XDLQ", "LIST", key, group, entry_id, entry_id)
    )
    holders = [key for key in keys if replies[key]]
    # If several streams have the ID, the queue's own stream wins: unlike a partition,
    # it has no other name by which the user could choose it.
    if len(holders) > 1 and holders[0] != queue_of(holders[0]):
        raise AmbiguousID([Job(entry_id, "dead", key=key) for key in holders])
    return read_rows(Letter, {key: replies[key] for key in holders[:1]})


def as_job(letter: Letter) -> RoundTrips[Job]:
    """Convert a dead letter to a job. Read the fields that XDLQ LIST leaves out, if the
    user may."""
    fields = letter.fields or ()
    if letter.present and not fields:
        found = yield from ask_each_if_possible(
            [letter.stream], lambda key: ("XRANGE", key, letter.id, letter.id)
        )
        for _, words in found.get(letter.stream, ()):
            fields = list(zip(words[::2], words[1::2], strict=True))

    return Job(
        letter.id,
        "dead",
        attempts=letter.attempts,
        consumer=letter.last_consumer,
        since=letter.dead_at,
        reason=letter.reason,
        fields=fields,
        key=letter.stream,
    )
