"""Find the queue, the group and the job that a command line names."""

from __future__ import annotations

import os
import re
from argparse import ArgumentParser, Namespace
from dataclasses import dataclass

from felixresp.client.connection import Client
from felixresp.client.errors import FatalError
from felixresp.client.jobs import EVERYWHERE, Job, JobScan
from felixresp.client.overview import Stream, exactly, read_overview
from felixresp.client.reply_maps import read_map
from felixresp.display.escaping import printable

_ENTRY_ID = re.compile(rb"[0-9]{1,19}-[0-9]{1,19}")
_CANDIDATES = 100


@dataclass(frozen=True, slots=True)
class Queue:
    stream: Stream
    group: bytes  # Empty for a stream without groups.
    now: int

    @property
    def target(self) -> tuple[bytes, bytes]:
        return self.stream.key, self.group

    @property
    def name(self) -> str:
        return " ".join(printable(part) for part in self.target if part)


def add_queue(parser: ArgumentParser) -> None:
    parser.add_argument("key", help="name of the queue (the stream's key)")
    parser.add_argument(
        "group",
        nargs="?",
        help="name of the consumer group; required if the queue has several",
    )


def add_job(parser: ArgumentParser) -> None:
    add_queue(parser)
    parser.add_argument("id", help="the job's entry ID or ticket, or its own ID")


def find_stream(server: Client, key: bytes) -> tuple[Stream, int]:
    """Return the stream and the server's time."""
    overview = read_overview(server.ask("XOVERVIEW", "MATCH", exactly(key)))
    if not overview.rows:
        msg = f"there is no stream {printable(key)}"
        raise FatalError(msg)
    return overview.rows[0], overview.now


def find_queue(server: Client, args: Namespace) -> Queue:
    stream, now = find_stream(server, os.fsencode(args.key))
    names = [group.name for group in stream.groups]
    if args.group is None and len(names) > 1:
        msg = f"name one of the groups: {', '.join(map(printable, names))}"
        raise FatalError(msg)
    group = b"".join(names) if args.group is None else os.fsencode(args.group)
    return Queue(stream, group, now)


def find_job(server: Client, queue: Queue, id_: bytes) -> Job:
    """Look for an entry ID or ticket, and then for a job with this ``id`` field."""
    if _ENTRY_ID.fullmatch(id_) and (job := _get(server, queue, id_)):
        return job
    scan = JobScan(queue.target, EVERYWHERE, id_, _CANDIDATES)
    while id_ and scan.cursor:
        scan.take(server.ask(*scan.request()))
        while scan.jobs:
            found = scan.jobs.pop(0)
            if found.field(b"id") == id_ and (job := _get(server, queue, found.id)):
                return job
    msg = f"{queue.name} has no job {printable(id_)}; it may be finished"
    raise FatalError(msg)


def _get(server: Client, queue: Queue, id_: bytes) -> Job | None:
    row = server.ask("XJOB", "GET", *queue.target, id_)
    return read_map(Job, row) if row else None
