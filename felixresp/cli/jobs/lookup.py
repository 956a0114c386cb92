"""Find the job that a command line names."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Collection

from felixresp.cli.admin.missing_queue import no_job
from felixresp.cli.admin.queue_argument import add_queue, queue_name
from felixresp.cli.admin.succeeded import refuse_succeeded
from felixresp.client.cancelling import UNFINISHED
from felixresp.client.errors import FatalError
from felixresp.client.round_trips import RoundTrips
from felixresp.text.escaping import printable
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.finding import AmbiguousID, find_job
from felixresp.tools.queries.jobs import Job
from felixresp.tools.queries.queues.lookup import QueueGroup


def add_job(parser: ArgumentParser) -> None:
    add_queue(parser)
    parser.add_argument("id", help="entry ID, ticket or job ID")


def named_job(
    server: Client, queue: QueueGroup, id_: bytes, prefer: Collection[str] = UNFINISHED
) -> Job:
    """Return the job that a command line names, or raise FatalError."""
    job = only_job(server, find_job(queue.keys, queue.group, id_, prefer), id_)
    if job is None:
        refuse_succeeded(server, queue, id_)
        raise missing_job(server, queue, id_)
    # A finished job's entry stays in the stream for a moment, but the job may be in the
    # history already.
    if job.state == "finished":
        refuse_succeeded(server, queue, job.id)
    return job


def only_job(server: Client, search: RoundTrips[Job | None], id_: bytes) -> Job | None:
    """Run a search for an ID. Raises FatalError if that is ambiguous."""
    try:
        return server.run(search)
    except AmbiguousID as error:
        keys = ", ".join(printable(job.key) for job in error.jobs)
        msg = f"several partitions have a job {printable(id_)}; name one: {keys}"
        raise FatalError(msg) from None


def missing_job(
    server: Client, queue: QueueGroup, id_: bytes, *notes: str, has_ended: bool = False
) -> FatalError:
    why = "only its result is left" if has_ended else "it may be finished"
    text = f"{queue_name(queue)} has no job {printable(id_)}; {why}"
    return no_job(server, "\n".join([text, *notes]), queue.key, id_)
