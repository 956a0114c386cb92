"""Say that the job which a command line names has succeeded, and when."""

from __future__ import annotations

from felixresp.cli.admin.queue_argument import queue_name
from felixresp.client.errors import FatalError
from felixresp.text.escaping import printable
from felixresp.tools.display.hints import hint
from felixresp.tools.display.history import succeeded_at
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.finding import AmbiguousID
from felixresp.tools.queries.history import find_success
from felixresp.tools.queries.jobs import Job
from felixresp.tools.queries.queues.lookup import QueueGroup


def read_success(server: Client, queue: QueueGroup, id_: bytes) -> Job | None:
    """Return the record of a job that has left its queue. Raises FatalError if several
    partitions have one."""
    try:
        return server.run(find_success(queue.keys, queue.group, id_))
    except AmbiguousID as error:
        keys = ", ".join(printable(job.key) for job in error.jobs)
        msg = (
            f"a job {printable(id_)} succeeded in several partitions; name one: {keys}"
        )
        raise FatalError(msg) from None


def refuse_succeeded(server: Client, queue: QueueGroup, id_: bytes) -> None:
    """Raise FatalError if the history has this job, which is not in its queue."""
    if record := read_success(server, queue, id_):
        msg = (
            f"{queue_name(queue)} has no job {printable(id_)} any more;"
            f" it {succeeded_at(record, queue.now)}\n{record_hint(queue, record)}"
        )
        raise FatalError(msg)


def record_hint(queue: QueueGroup, record: Job) -> str:
    return f"Show its record: {hint('jobs show', record.key, queue.group, record.id)}"
