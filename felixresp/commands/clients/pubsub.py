"""Pub/sub commands: PUBLISH, (P)SUBSCRIBE, (P)UNSUBSCRIBE, PUBSUB and shard forms.

Without a cluster, shard channels behave like ordinary ones. (UN)SUBSCRIBE sends one
reply per channel. The counts in these replies cover channels and patterns together;
shard channels are counted separately.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from felixresp.commands.args import Args
from felixresp.commands.channels import (
    Kind,
    Subscriptions,
    size_bytes,
    wants_all_events,
)
from felixresp.commands.context import (
    After,
    Answer,
    AskForEvents,
    Client,
    Context,
    Outcome,
)
from felixresp.commands.error_texts import CommandError, bad_subcommand
from felixresp.commands.glob import matching
from felixresp.commands.help import help_row
from felixresp.commands.row import Row, container, key_range, one_key
from felixresp.config import MiB
from felixresp.protocol.reply import Push, Replies, Reply
from felixresp.shard_map import DATABASE_SLOTS
from felixresp.slots import hash_slot

# Limits per connection. Every message is matched against every pattern.
_PATTERNS_MAX = 1000
_PATTERN_BYTES_MAX = 64 * 1024  # Total length of the patterns.
_SUBSCRIPTION_BYTES_MAX = 64 * MiB  # Names plus their overhead.

_TOO_MANY_SUBSCRIPTIONS = b"ERR This connection listens to too many channels"
_TOO_MANY_PATTERNS = (
    b"ERR A connection may listen to 1000 patterns, of 65536 bytes together"
)


def publish(ctx: Context, args: Args) -> Reply:
    position = len(ctx.keyspace.ledger.changes)
    return ctx.server.channels.publish(args.bytes(), args.bytes(), position)


def spublish(ctx: Context, args: Args) -> Reply:
    position, shard = len(ctx.keyspace.ledger.changes), ctx.client.shard
    channel, message = args.bytes(), args.bytes()
    if shard is not None and ctx.client.db:
        # A shard channel normally lives on the shard of its own slot. But in databases
        # 1 to 15, a transaction or a script runs on the database's shard. So both
        # shards must get the message.
        for slot in hash_slot(channel), DATABASE_SLOTS[ctx.client.db]:
            if not shard.has(slot):
                ctx.server.channels.pass_on(slot, channel, message, position)
    return ctx.server.channels.publish_shard(channel, message, position)


def subscribe(ctx: Context, args: Args) -> Answer:
    return _subscribe(ctx, Kind.CHANNEL, args.rest())


def psubscribe(ctx: Context, args: Args) -> Answer:
    return _subscribe(ctx, Kind.PATTERN, args.rest())


def ssubscribe(ctx: Context, args: Args) -> Answer:
    return _subscribe(ctx, Kind.SHARD, args.rest())


def unsubscribe(ctx: Context, args: Args) -> Reply:
    return _unsubscribe(ctx, Kind.CHANNEL, args.rest())


def punsubscribe(ctx: Context, args: Args) -> Reply:
    return _unsubscribe(ctx, Kind.PATTERN, args.rest())


def sunsubscribe(ctx: Context, args: Args) -> Reply:
    return _unsubscribe(ctx, Kind.SHARD, args.rest())


def channels(ctx: Context, args: Args) -> Reply:
    return _active_channels(ctx, args, Kind.CHANNEL)


def shardchannels(ctx: Context, args: Args) -> Reply:
    return _active_channels(ctx, args, Kind.SHARD)


def numsub(ctx: Context, args: Args) -> Reply:
    return _subscriber_counts(ctx, args, Kind.CHANNEL)


def shardnumsub(ctx: Context, args: Args) -> Reply:
    return _subscriber_counts(ctx, args, Kind.SHARD)


def numpat(ctx: Context, _args: Args) -> Reply:
    return len(ctx.server.channels.names(Kind.PATTERN))


def _subscribe(ctx: Context, kind: Kind, names: Sequence[bytes]) -> Answer:
    current = ctx.client.subscriptions or Subscriptions()
    new = [name for name in names if name not in current.names[kind]]
    if current.bytes + sum(map(size_bytes, new)) > _SUBSCRIPTION_BYTES_MAX:
        raise CommandError(_TOO_MANY_SUBSCRIPTIONS)
    if kind is Kind.PATTERN:
        patterns = {*current.names[kind], *new}
        if (
            len(patterns) > _PATTERNS_MAX
            or sum(map(len, patterns)) > _PATTERN_BYTES_MAX
        ):
            raise CommandError(_TOO_MANY_PATTERNS)

    reply = _apply_each(ctx, kind, b"subscribe", names, ctx.server.channels.subscribe)
    # Hold the reply until the other shards know that they must send their events.
    if ctx.server.channels.has_other_shards and any(
        wants_all_events(ctx.client, kind, name) for name in new
    ):
        return Outcome(reply, (After(AskForEvents()),))
    return reply


def _unsubscribe(ctx: Context, kind: Kind, names: Sequence[bytes]) -> Reply:
    current = ctx.client.subscriptions
    if not names and current is not None:
        names = list(current.names[kind])
    if not names:
        return Push((kind.value + b"unsubscribe", None, _total_count(ctx.client, kind)))
    return _apply_each(
        ctx, kind, b"unsubscribe", names, ctx.server.channels.unsubscribe
    )


def _apply_each(
    ctx: Context,
    kind: Kind,
    verb: bytes,
    names: Sequence[bytes],
    change: Callable[[Client, Kind, bytes], None],
) -> Reply:
    """Subscribe to each name or unsubscribe from it, with one reply for each."""
    replies = []
    for name in names:
        change(ctx.client, kind, name)
        replies.append(Push((kind.value + verb, name, _total_count(ctx.client, kind))))
    return Replies(replies)


def _total_count(client: Client, kind: Kind) -> int:
    """The number of subscriptions that a (UN)SUBSCRIBE reply of this kind reports."""
    current = client.subscriptions
    if kind is Kind.SHARD:
        return client.shard_channels_elsewhere + (current.count(kind) if current else 0)
    if current is None:
        return 0
    return current.count(Kind.CHANNEL) + current.count(Kind.PATTERN)


def _active_channels(ctx: Context, args: Args, kind: Kind) -> Reply:
    if args.remaining() > 1:
        raise bad_subcommand(b"pubsub", args.argv[1])  # noqa: EM101
    names = ctx.server.channels.names(kind)
    if not args:
        return names
    return matching(args.bytes(), names)


def _subscriber_counts(ctx: Context, args: Args, kind: Kind) -> Reply:
    found: list[Reply] = []
    for name in args.rest():
        found += name, ctx.server.channels.count(kind, name)
    return found


ROWS: tuple[Row, ...] = (
    Row("PUBLISH channel message",
        publish, 3, "pubsub loading stale fast", None,
        "pubsub", "2.0.0",
        "O(N + M) where N is the number of subscribers and M that of all patterns",
        "Publishes a message to a channel's subscribers."),
    Row("PSUBSCRIBE pattern [pattern ...]",
        psubscribe, -2, "denyoom pubsub noscript loading stale", None,
        "pubsub", "2.0.0", "O(N) where N is the number of patterns",
        "Subscribes to the channels that match patterns."),
    container("PUBSUB", "pubsub", "2.8.0", "Inspects channels and their subscribers."),
    Row("PUBSUB|CHANNELS [pattern]",
        channels, -2, "pubsub loading stale", None,
        "pubsub", "2.8.0", "O(N) where N is the number of channels",
        "Lists the channels that have subscribers."),
    help_row("PUBSUB", "pubsub", "6.2.0"),
    Row("PUBSUB|NUMPAT",
        numpat, 2, "pubsub loading stale", None,
        "pubsub", "2.8.0", "O(1)", "Counts the patterns that have subscribers."),
    Row("PUBSUB|NUMSUB [channel [channel ...]]",
        numsub, -2, "pubsub loading stale", None,
        "pubsub", "2.8.0", "O(N) where N is the number of channels asked for",
        "Counts the subscribers of each given channel."),
    Row("PUBSUB|SHARDCHANNELS [pattern]",
        shardchannels, -2, "pubsub loading stale", None,
        "pubsub", "7.0.0", "O(N) where N is the number of shard channels",
        "Lists the shard channels that have subscribers."),
    Row("PUBSUB|SHARDNUMSUB [shardchannel [shardchannel ...]]",
        shardnumsub, -2, "pubsub loading stale", None,
        "pubsub", "7.0.0", "O(N) where N is the number of channels asked for",
        "Counts the subscribers of each given shard channel."),
    Row("PUNSUBSCRIBE [pattern [pattern ...]]",
        punsubscribe, -1, "pubsub noscript loading stale", None,
        "pubsub", "2.0.0", "O(N) where N is the number of patterns",
        "Unsubscribes from some patterns, or from all."),
    Row("SPUBLISH shardchannel message",
        spublish, 3, "pubsub loading stale fast", one_key("not_key"),
        "pubsub", "7.0.0", "O(N) where N is the number of subscribers",
        "Publishes a message to a shard channel's subscribers."),
    Row("SSUBSCRIBE shardchannel [shardchannel ...]",
        ssubscribe, -2, "denyoom pubsub noscript loading stale",
        key_range(1, -1, 1, "not_key"),
        "pubsub", "7.0.0", "O(N) where N is the number of channels",
        "Subscribes to shard channels."),
    Row("SUBSCRIBE channel [channel ...]",
        subscribe, -2, "denyoom pubsub noscript loading stale", None,
        "pubsub", "2.0.0", "O(N) where N is the number of channels",
        "Subscribes to channels."),
    Row("SUNSUBSCRIBE [shardchannel [shardchannel ...]]",
        sunsubscribe, -1, "pubsub noscript loading stale",
        key_range(1, -1, 1, "not_key"),
        "pubsub", "7.0.0", "O(N) where N is the number of channels",
        "Unsubscribes from some shard channels, or from all."),
    Row("UNSUBSCRIBE [channel [channel ...]]",
        unsubscribe, -1, "pubsub noscript loading stale", None,
        "pubsub", "2.0.0", "O(N) where N is the number of channels",
        "Unsubscribes from some channels, or from all."),
)  # fmt: skip
