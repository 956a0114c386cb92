"""Find the queue, the group and the job that a command line names."""

from __future__ import annotations

import os
from argparse import ArgumentParser, Namespace
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from felixresp.client.cancelling import UNFINISHED
from felixresp.client.errors import FatalError
from felixresp.tools.display.escaping import printable
from felixresp.tools.queries.connection import Client, checked
from felixresp.tools.queries.finding import AmbiguousID, find_job
from felixresp.tools.queries.jobs import Job, with_group
from felixresp.tools.queries.overview import Stream
from felixresp.tools.queries.queues import read_streams, stream_requests


@dataclass(frozen=True, slots=True)
class Queue:
    key: bytes  # Its name.
    streams: Sequence[Stream]
    group: bytes  # Empty for a stream without groups.
    now: int

    @property
    def keys(self) -> Sequence[bytes]:
        return [stream.key for stream in self.streams]

    @property
    def name(self) -> str:
        return " ".join(printable(part) for part in (self.key, self.group) if part)


def add_queue(parser: ArgumentParser) -> None:
    parser.add_argument("key", help="name of the queue, or one partition's key")
    parser.add_argument(
        "group",
        nargs="?",
        help="name of the consumer group; required if the queue has several",
    )


def add_job(parser: ArgumentParser) -> None:
    add_queue(parser)
    parser.add_argument("id", help="the job's entry ID or ticket, or its own ID")


def find_streams(server: Client, key: bytes) -> tuple[Sequence[Stream], int]:
    """Return the queue's streams and the server's time."""
    try:
        streams, now = read_streams(key, checked(server.ask_all(stream_requests(key))))
    except ValueError as error:
        raise FatalError(str(error)) from None
    if not streams:
        msg = f"there is no stream {printable(key)}"
        raise FatalError(msg)
    return streams, now


def find_queue(server: Client, args: Namespace) -> Queue:
    streams, now = find_streams(server, key := os.fsencode(args.key))
    names = list({group.name: 0 for stream in streams for group in stream.groups})
    if args.group is None and len(names) > 1:
        msg = f"name one of the groups: {', '.join(map(printable, names))}"
        raise FatalError(msg)
    group = b"".join(names) if args.group is None else os.fsencode(args.group)
    return Queue(key, with_group(streams, group), group, now)


def named_job(
    server: Client, queue: Queue, id_: bytes, prefer: Collection[str] = UNFINISHED
) -> Job:
    """Return the job that a command line names, or raise FatalError."""
    try:
        job = server.run(find_job(queue.keys, queue.group, id_, prefer))
    except AmbiguousID as error:
        keys = ", ".join(printable(job.key) for job in error.jobs)
        msg = f"several partitions have a job {printable(id_)}; name one: {keys}"
        raise FatalError(msg) from None
    if job is None:
        msg = f"{queue.name} has no job {printable(id_)}; it may be finished"
        raise FatalError(msg)
    return job
