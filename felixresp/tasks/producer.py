"""Add jobs to their queue, once each."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from redis.exceptions import ResponseError

from felixresp.tasks.connection import Server, raise_first_error
from felixresp.tasks.errors import QueueFull
from felixresp.tasks.message import Message
from felixresp.tasks.queues import Command, Queue, name_fields

# The server recognizes a resend among a producer's last 100 jobs.
BATCH_MAX = 100
_NEWEST = 1000
_ADVICE = {
    ("WRONGTYPE",): "the key {} is no stream: give the queue another name",
    ("unknown command", "unknown subcommand", "Invalid stream ID"): (
        "tasks need a felixresp server: check the URL, or upgrade the server"
    ),
    ("Unknown group setting", "Group setting"): "correct configure_queue({!r})",
}
_idle_producers: list[str] = []


def add_jobs(
    server: Server, queue: Queue, stream: str, messages: Sequence[Message]
) -> list[str]:
    """Add at most BATCH_MAX jobs to one stream. Return their entry IDs or tickets.

    Where a waiting twin absorbs a unique job, the message gets the twin's ID.
    """
    with producer_id() as producer, _explained(queue):
        adds: list[Command] = [
            ("XADD", stream, "NOMKSTREAM", "IDMP", producer, one.id, "*", *one.fields())
            for one in messages
        ]
        needs_fields = any(one.run_after or one.unique for one in messages)
        while None in (replies := _send(server, stream, adds, needs_fields)):
            set_up(server, queue, stream)
        raise_first_error(replies)
    _adopt_ids_of_twins(server, stream, messages, replies)
    return replies


def set_up(server: Server, queue: Queue, stream: str) -> None:
    with _explained(queue):
        raise_first_error(server.send(queue.setup(stream)), ignored=("BUSYGROUP",))


def fields_of(words: Sequence[str]) -> dict[str, Any]:
    """A flat list of names and values as a dict. As on the server, the first counts."""
    return dict(zip(words[-2::-2], words[::-2], strict=True))


def _send(
    server: Server, stream: str, adds: list[Command], needs_fields: bool
) -> list[Any]:
    """Return the reply of each XADD: None if the stream is missing."""
    if not needs_fields:
        return server.send(adds)
    # Somebody else may have created the stream, and a delayed job would run at once.
    replies = server.send([("MULTI",), name_fields(stream), *adds, ("EXEC",)])
    raise_first_error(replies[:-1])
    raise_first_error([replies[-1]] if isinstance(replies[-1], ResponseError) else [])
    return list(replies[-1][1:])


def _adopt_ids_of_twins(
    server: Server, stream: str, messages: Sequence[Message], entry_ids: list[str]
) -> None:
    """XADD replies with the twin's entry, which is read for its ID."""
    unique = [pair for pair in zip(messages, entry_ids, strict=True) if pair[0].unique]
    lookups: list[Command] = []
    for _, entry_id in unique:
        lookups.append(("XSCHEDULE", "LIST", stream, entry_id, entry_id))
        lookups.append(("XRANGE", stream, entry_id, entry_id))
    replies = iter(server.send(lookups) if lookups else [])
    for message, entry_id in unique:
        scheduled, entries = next(replies), next(replies)
        if isinstance(scheduled, list) and scheduled:
            entries = [(entry_id, fields_of(scheduled[0])["fields"])]
        elif entries == []:  # It has come due meanwhile, and has a new entry ID.
            newest = "XREVRANGE", stream, "+", entry_id, "COUNT", _NEWEST
            entries = server.call(*newest)
        if isinstance(entries, list):
            found = [Message.read("", at, fields_of(words)) for at, words in entries]
            ids = [one.id for one in found if one.unique == message.unique]
            if ids and message.id not in ids:
                message.id = ids[-1]


@contextmanager
def _explained(queue: Queue) -> Iterator[None]:
    """Add the cause and the next step to the server's error."""
    try:
        yield
    except ResponseError as error:
        text = str(error)
        if text.startswith("FULL"):
            msg = f"the queue {queue.name} has reached its max_backlog: enqueue later"
            raise QueueFull(msg) from None
        for starts, advice in _ADVICE.items():
            if text.startswith(starts):
                msg = f"{advice.format(queue.name)} ({text})"
                raise ResponseError(msg) from None
        raise


@contextmanager
def producer_id() -> Iterator[str]:
    """An ID that no other thread or process uses meanwhile. It is reused, because the
    server remembers each one."""
    try:
        name = _idle_producers.pop()
    except IndexError:
        name = os.urandom(8).hex()
    try:
        yield name
    finally:
        _idle_producers.append(name)


os.register_at_fork(after_in_child=_idle_producers.clear)
