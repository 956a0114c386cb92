"""Say that a queue or a job is not in this database, and where else to look."""

from __future__ import annotations

from felixresp.client.errors import FatalError, ReplyError
from felixresp.commands.glob import exactly
from felixresp.text.escaping import printable
from felixresp.tools.display.databases import database_lines
from felixresp.tools.display.hints import hint
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.queues import ask_queues
from felixresp.tools.queries.reports.databases import databases_with
from felixresp.tools.queries.reports.search import looks_like_job_id


def elsewhere(server: Client, command: str, queue: bytes | None) -> list[str]:
    """Return a line for each other database with this queue, or with any for None."""
    names = () if queue is None else (queue,)
    return database_lines(server.run(databases_with(queue)), command, *names)


def no_queue(server: Client, name: bytes, noun: str = "queue") -> FatalError:
    """Return the error for a name that is no queue's in this database."""
    text = f"there is no {noun} {printable(name)}"
    if lines := elsewhere(server, "queues", name):
        text = "\n".join([f"{text} in database {server.url.database}", *lines])
        return FatalError(text)
    if looks_like_job_id(name):  # A worker's log has the ID without its queue.
        text += "; a job's ID goes after its queue"
        return FatalError(f"{text}: see {hint('find', name)}")
    return FatalError(f"{text}: see {hint('queues')}")


def no_job(server: Client, text: str, queue: bytes, id_: bytes) -> FatalError:
    """Return the error ``text``, with the commands that may still find the job."""
    lines = database_lines(server.run(databases_with(queue)), "find", id_)
    search = f"Search all queues and results: {hint('find', id_)}"
    return FatalError("\n".join([text, search, *lines]))


def require_stream(server: Client, name: bytes, if_list: str) -> None:
    """Raise FatalError if there is no such queue, or if it is a list. ``if_list`` says
    what a list lacks."""
    try:
        found = server.run(ask_queues("MATCH", exactly(name)))
    except ReplyError:  # The user may not ask, or a shard is down.
        return
    if found.streams:
        return
    if not found.lists.count:
        raise no_queue(server, name)
    msg = f"{printable(name)} is a list, so {if_list}: see {hint('queues', name)}"
    raise FatalError(msg)
