"""``felixresp pause --key`` and ``felixresp resume --key``."""

from __future__ import annotations

from argparse import ArgumentTypeError, Namespace
from contextlib import suppress

from felixresp.cli.admin.confirmation import confirmed
from felixresp.cli.admin.dead.filters import server_time
from felixresp.cli.admin.queue_argument import named_queue, queue_name, require_group
from felixresp.cli.failures import note
from felixresp.cli.output.json_text import json_line
from felixresp.client.errors import FatalError, ReplyError
from felixresp.text.durations import pause_ms
from felixresp.text.escaping import printable
from felixresp.text.formatting import counted, period
from felixresp.tools.display.hints import hint
from felixresp.tools.display.keys import end_of_pause, refusal
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.queues.keys import KeyRow, list_keys, pause_or_resume_key
from felixresp.tools.queries.queues.lookup import QueueGroup


def parse_duration(text: str) -> int:
    try:
        return pause_ms(text)
    except ValueError as error:
        raise ArgumentTypeError(str(error)) from None


def set_key_paused(server: Client, args: Namespace) -> int:
    queue = named_queue(server, args)
    require_group(queue, f"to {args.verb}")
    streams, key = queue.group_keys, args.job_key

    name = f"{printable(key)} of {queue_name(queue)}"
    timed = f" for {period(args.for_ms)}" if args.for_ms else ""
    if not confirmed(f"{args.verb.capitalize()} key {name}{timed}?", args):
        print("Nothing was changed.")
        return 1

    changed, errors = server.run(
        pause_or_resume_key(args.verb, streams, queue.group, key, args.for_ms)
    )
    if errors:
        if done := len(streams) - len(errors):
            share = f"only {done} of {len(streams)} partitions"
            note(f"Key {name} is {args.verb}d in {share}.")
        raise FatalError(refusal(errors[0], f"{args.verb}key"))

    row = _read_key(server, queue, key)
    if args.json:
        state = {
            "key": queue.key,
            "group": queue.group,
            "job_key": key,
            "paused": args.verb == "pause",
            "paused_until": row.paused_until if row else None,
            "changed": bool(changed),
            "streams": streams,
        }
        print(json_line(state))
    elif args.verb == "pause":
        verb = "is" if changed else "was already"
        end = end_of_pause(row, args.for_ms, server_time(server))
        print(f"Key {name} {verb} paused{end}.")
    else:
        print(f"Key {name} {'is resumed' if changed else 'was not paused'}.")
        mention_paused_group(queue)
    return 0


def _read_key(server: Client, queue: QueueGroup, key: bytes) -> KeyRow | None:
    with suppress(FatalError, ReplyError):  # The change itself has succeeded.
        return server.run(list_keys(queue.group_keys, queue.group, key=key)).rows[0]
    return None


def mention_paused_group(queue: QueueGroup) -> None:
    """Say that no key's jobs run, if the group itself is paused."""
    members = queue.queue.members(queue.group).values()
    if any(one.is_paused for one in members):
        note(f"The group itself is paused: {hint('resume', queue.key, queue.group)}")


def mention_paused_keys(queue: QueueGroup) -> None:
    """Say which pauses the resume of a group has not ended."""
    members = queue.queue.members(queue.group).values()
    if count := max((one.paused_keys for one in members), default=0):
        command = hint("keys", queue.key, queue.group, paused=True)
        note(f"{counted(count, 'key stays', 'keys stay')} paused: {command}")
