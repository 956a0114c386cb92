"""Find the queue, the group and the job that a command line names."""

from __future__ import annotations

import os
import re
from argparse import ArgumentParser, Namespace
from collections.abc import Sequence
from dataclasses import dataclass, replace

from felixresp.client.errors import FatalError
from felixresp.client.reply_maps import read_map
from felixresp.tools.display.escaping import printable
from felixresp.tools.queries.bulk.listing import QueueScan
from felixresp.tools.queries.connection import Client, checked
from felixresp.tools.queries.jobs import EVERYWHERE, Filter, Job, with_group
from felixresp.tools.queries.overview import Stream
from felixresp.tools.queries.queues import read_streams, stream_requests

_ENTRY_ID = re.compile(rb"[0-9]{1,19}-[0-9]{1,19}")
_CANDIDATES = 100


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


def add_filters(parser: ArgumentParser) -> None:
    parser.add_argument("--task", metavar="NAME", help="only jobs of this task")
    parser.add_argument(
        "--pattern",
        metavar="ID",
        help="only retrying jobs whose reason has this pattern, from jobs summary",
    )
    parser.add_argument(
        "--text",
        default="",
        help="only jobs with this text in a field, such as a task's name, an argument"
        " or the job's own ID; with --state retrying or suspended also in the reason",
    )


def read_filter(args: Namespace) -> Filter:
    task, pattern = (
        None if text is None else os.fsencode(text)
        for text in (args.task, args.pattern)
    )
    return Filter(os.fsencode(args.text), task, pattern)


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


def find_job(server: Client, queue: Queue, id_: bytes) -> Job:
    """Look for an entry ID or ticket, and then for a job with this ``id`` field."""
    if _ENTRY_ID.fullmatch(id_):
        jobs = [job for key in queue.keys if (job := _get(server, queue, key, id_))]
        if len(jobs) > 1 and jobs[0].key != queue.key:
            keys = ", ".join(printable(job.key) for job in jobs)
            msg = f"several partitions have a job {printable(id_)}; name one: {keys}"
            raise FatalError(msg)
        if jobs:
            return jobs[0]
    scan = QueueScan(queue.keys, queue.group, EVERYWHERE, Filter(id_), _CANDIDATES)
    while id_ and scan.cursor:
        scan.take(server.ask(*scan.request()))
        while scan.jobs:
            found = scan.jobs.pop(0)
            if found.field(b"id") == id_ and (
                job := _get(server, queue, found.key, found.id)
            ):
                return job
    msg = f"{queue.name} has no job {printable(id_)}; it may be finished"
    raise FatalError(msg)


def _get(server: Client, queue: Queue, key: bytes, id_: bytes) -> Job | None:
    row = server.ask("XJOB", "GET", key, queue.group, id_)
    return replace(read_map(Job, row), key=key) if row else None
