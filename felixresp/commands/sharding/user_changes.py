"""Apply a change of ACL users or settings at the plain port to all shards.

The router sends a change of users to shard 0, which gives the users a new version
number. server/bus/ then passes them on to the other shards.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from felixresp.commands.args import Args
from felixresp.commands.context import (
    After,
    Answer,
    Block,
    Context,
    Outcome,
    ShareUsers,
)
from felixresp.commands.error_texts import CommandError
from felixresp.commands.ports import PortKind

_Handler = Callable[[Context, Args], Answer]


def is_for_all_shards(ctx: Context) -> bool:
    """Whether a router has sent this request, for a command that covers all shards."""
    client = ctx.client
    if client.shard is None or client.shard.has_all_slots or ctx.in_multi:
        return False
    return client.port_kind is PortKind.PLAIN


def note_common_settings(ctx: Context, values: dict[str, str]) -> None:
    """Remember a CONFIG SET for all shards, to pass it on to a shard that restarts."""
    shard = ctx.client.shard
    if shard is not None and is_for_all_shards(ctx):
        for name, text in values.items():
            # Move the name to the end: the settings are applied again in this order.
            shard.common_settings.pop(name, None)
            shard.common_settings[name] = text


@contextmanager
def new_version(ctx: Context) -> Iterator[bool]:
    """Wrap a change of users, so that it is stored with a new version.

    Yields whether the change is for all shards. Only then does the version change.
    """
    shard, users = ctx.client.shard, ctx.server.users
    before = users.version
    if shard is not None and shard.id == 0 and is_for_all_shards(ctx):
        # Shard 0 may have lost its data, and its version with it. Using the time keeps
        # the new version above those of the other shards.
        users.version = max(before + 1, ctx.wall_us)
    try:
        yield users.version != before
    except CommandError:
        users.version = before
        raise


def for_all_shards(handler: _Handler) -> _Handler:
    """Decorate a handler that changes users, so that its reply waits until all shards
    have the change. If one does not confirm it in time, the reply is an error."""

    def run(ctx: Context, args: Args) -> Answer:
        with new_version(ctx) as is_shared:
            answer = handler(ctx, args)
        if not is_shared or isinstance(answer, Block):
            return answer
        outcome = answer if isinstance(answer, Outcome) else Outcome(answer)
        share = After(ShareUsers(outcome.reply))
        return Outcome(outcome.reply, (*outcome.effects, share))

    return run
