"""A change of users or settings at the plain port is meant for all shards.

The router sends one of users to shard 0, which gives it a version.
server/bus/ passes it on.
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
    if client.shard is None or client.shard.alone or ctx.in_multi:
        return False
    return client.port_kind is PortKind.PLAIN


def note_common_settings(ctx: Context, values: dict[str, str]) -> None:
    """Keep a CONFIG SET for the shards that restart."""
    shard = ctx.client.shard
    if shard is not None and is_for_all_shards(ctx):
        for name, text in values.items():
            shard.common_settings.pop(name, None)  # The order counts.
            shard.common_settings[name] = text


@contextmanager
def new_version(ctx: Context) -> Iterator[bool]:
    """Wrap a change of users, which is then stored with its version. Yields whether it
    is one for all shards."""
    shard, users = ctx.client.shard, ctx.server.users
    before = users.version
    if shard is not None and shard.id == 0 and is_for_all_shards(ctx):
        # With a directory a restart forgets the version, but not the time.
        users.version = max(before + 1, ctx.wall_us)
    try:
        yield users.version != before
    except CommandError:
        users.version = before
        raise


def for_all_shards(handler: _Handler) -> _Handler:
    """Decorate a handler that changes users, so that its reply covers all shards."""

    def run(ctx: Context, args: Args) -> Answer:
        with new_version(ctx) as is_shared:
            answer = handler(ctx, args)
        if not is_shared or isinstance(answer, Block):
            return answer
        outcome = answer if isinstance(answer, Outcome) else Outcome(answer)
        share = After(ShareUsers(outcome.reply))
        return Outcome(outcome.reply, (*outcome.effects, share))

    return run
