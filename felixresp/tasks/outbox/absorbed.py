"""Warn of the rows that the ``unique`` job of another task has absorbed."""

from __future__ import annotations

from felixresp.client.round_trips import fields_of
from felixresp.tasks import producer
from felixresp.tasks.connection import ConnectionPool
from felixresp.tasks.message import Message


def warn_of_absorbed(
    pool: ConnectionPool, stream: str, added: list[tuple[Message, str]]
) -> None:
    """Warn of each job for which XADD has replied with another task's entry.

    The server gets one short try, and no failure is raised: the rows are delivered
    either way.
    """
    unique = [(job, entry_id) for job, entry_id in added if job.unique]
    # If an entry has finished or cannot be read, assume that it is the job of the first
    # row that got its ID.
    originals = {entry_id: job for job, entry_id in reversed(unique)}
    lookups = producer.entry_lookups(stream, originals)
    replies = pool.try_once(lookups) if lookups else None
    for entry_id, entries in producer.found_entries(originals, replies or []):
        if isinstance(entries, list) and entries:
            queue, fields = originals[entry_id].queue, fields_of(entries[0][1])
            originals[entry_id] = Message.read(queue, entry_id, fields)

    for job, entry_id in unique:
        if job.task != originals[entry_id].task:
            producer.warn_absorbed(job, originals[entry_id], "its row is dropped")
