"""The arguments that name a queue and its group, for all commands."""

from __future__ import annotations

import os
from argparse import ArgumentParser, Namespace
from dataclasses import replace

from felixresp.cli.admin.missing_queue import no_queue, require_stream
from felixresp.cli.failures import warn
from felixresp.client.errors import FatalError, ReplyError
from felixresp.text.escaping import printable
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.queues.lookup import QueueGroup, find_group


def add_queue(parser: ArgumentParser) -> None:
    parser.add_argument(
        "key", metavar="queue", help="name of the queue, or one partition's key"
    )
    parser.add_argument(
        "group",
        nargs="?",
        help="name of the consumer group; required if the queue has several",
    )


def named_queue(
    server: Client, args: Namespace, *, or_own_stream: bool = False
) -> QueueGroup:
    """Return the queue and the group that the arguments name. Raises FatalError."""
    queue = existing_queue(server, args.key, or_own_stream=or_own_stream)
    return with_group(queue, args.group)


def existing_queue(
    server: Client, name: str, *, or_own_stream: bool = False
) -> QueueGroup:
    """Return the queue with any of its groups, or raise FatalError. With
    ``or_own_stream``, do without the partitions if the server does not list them."""
    key, tolerated = os.fsencode(name), (ReplyError,) if or_own_stream else ()
    try:
        queue = server.run(find_group(key, None, tolerated))
    except ReplyError as error:
        if str(error).startswith("WRONGTYPE"):
            require_stream(server, key, "this command cannot work on it")
        raise

    if queue is None:
        raise no_queue(server, key, "stream")
    if queue.overview_error and b"{" not in key:
        reason = printable(os.fsencode(queue.overview_error))
        warn(f"partitions are left out: {reason}")
    return queue


def with_group(queue: QueueGroup, group: str | None) -> QueueGroup:
    """Choose the named group, or else the only one. Raises FatalError."""
    names = ", ".join(map(printable, queue.group_names))
    if group is None:
        if len(queue.group_names) > 1:
            msg = f"name one of the groups: {names}"
            raise FatalError(msg)
        if queue.overview_error and not names:
            msg = f"name the group: those of {printable(queue.key)} cannot be listed"
            raise FatalError(msg)
        return queue

    queue = replace(queue, group=os.fsencode(group))
    if queue.lacks_group:
        wrong = printable(queue.group) or "with an empty name"
        msg = f"{printable(queue.key)} has no group {wrong}; it has {names}"
        raise FatalError(msg)
    return queue


def may_be_id(queue: QueueGroup, word: str | None) -> bool:
    """Whether the word after the queue's name can only be a job's ID, as the queue has
    a single group, and that has another name."""
    if word is None or len(queue.group_names) != 1:
        return False
    return replace(queue, group=os.fsencode(word)).lacks_group


def require_group(queue: QueueGroup, purpose: str) -> None:
    """Raise FatalError if no group reads the queue."""
    if not queue.group_names and not queue.overview_error:
        msg = f"{printable(queue.key)} has no group {purpose}"
        raise FatalError(msg)


def queue_name(queue: QueueGroup) -> str:
    """Return the queue's name and the group's, for a message."""
    return " ".join(printable(part) for part in (queue.key, queue.group) if part)
