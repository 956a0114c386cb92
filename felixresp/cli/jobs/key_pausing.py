"""``felixresp pause --key`` and ``felixresp resume --key``."""

from __future__ import annotations

from argparse import ArgumentTypeError, Namespace
from contextlib import suppress

from felixresp.cli.admin.confirmation import confirmed
from felixresp.cli.admin.dead.filters import duration_ms, server_time
from felixresp.cli.admin.queue_argument import named_queue, queue_name, require_group
from felixresp.cli.failures import note
from felixresp.cli.output.json_text import json_line
from felixresp.client.errors import FatalError, ReplyError
from felixresp.text.escaping import printable
from felixresp.text.formatting import counted, period, timestamp
from felixresp.tools.display.hints import hint
from felixresp.tools.display.keys import refusal
from felixresp.tools.queries.connection import Client
from felixresp.tools.queries.queues.keys import KeyRow, list_keys, pause_or_resume_key
from felixresp.tools.queries.queues.lookup import QueueGroup

_FOR_MAX_MS = 10_000 * 86_400_000  # 10,000 days, a little below the server's limit.


def parse_duration(text: str) -> int:
    for_ms = duration_ms(text)
    if not for_ms or for_ms > _FOR_MAX_MS:
        msg = "give a duration from 1s to 10000d, such as 30s, 10m or 2h"
        raise ArgumentTypeError(msg)
    return for_ms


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
        end = _end_of_pause(row, args.for_ms, server_time(server))
        print(f"Key {name} {verb} paused{end}.")
    else:
        print(f"Key {name} {'is resumed' if changed else 'was not paused'}.")
        mention_paused_group(queue)
    return 0


def _read_key(server: Client, queue: QueueGroup, key: bytes) -> KeyRow | None:
    with suppress(FatalError, ReplyError):  # The change itself has succeeded.
        return server.run(list_keys(queue.group_keys, queue.group, key=key)).rows[0]
    return None


def _end_of_pause(row: KeyRow | None, for_ms: int, now: int) -> str:
    """Say when the pause ends, which is later than asked if a longer one stands."""
    if not for_ms:
        return ""
    if row is None or not row.is_paused:
        return f" for at least {period(for_ms)}"
    if row.paused_until:
        return f" until {timestamp(row.paused_until, now)} UTC"
    return " until it is resumed"


def mention_paused_group(queue: QueueGroup) -> None:
    """Say that no key's jobs run, if the group itself is paused."""
    members = queue.queue.members(queue.group).values()
    if any("paused" in (one.state, *one.also_blocked_by) for one in members):
        note(f"The group itself is paused: {hint('resume', queue.key, queue.group)}")


def mention_paused_keys(queue: QueueGroup) -> None:
    """Say which pauses the resume of a group has not ended."""
    members = queue.queue.members(queue.group).values()
    if count := max((one.paused_keys for one in members), default=0):
        command = hint("keys", queue.key, queue.group, paused=True)
        note(f"{counted(count, 'key stays', 'keys stay')} paused: {command}")
