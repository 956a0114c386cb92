"""XINFO: inspect a stream, its groups and their consumers."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice

from felixresp.commands.args import Args
from felixresp.commands.context import Context
from felixresp.commands.error_texts import (
    NO_SUCH_KEY,
    CommandError,
    bad_subcommand,
    no_group_for_key,
)
from felixresp.commands.help import help_row
from felixresp.commands.row import Row, container, one_key
from felixresp.engine.errors import NotResident
from felixresp.engine.groups.consumers.handouts import Consumer
from felixresp.engine.groups.consumers.ownership import (
    count_owned,
    name_of_unowned,
    owned_from,
    owner_of,
)
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.lanes.reports import last_delivered, shown_entries_read
from felixresp.engine.ids import MAX_ID, MIN_ID, EntryID, format_id
from felixresp.engine.streams.gaps import redis_lag
from felixresp.engine.streams.nodes import decode_fields
from felixresp.engine.streams.producers import Producers
from felixresp.engine.streams.stream import Stream
from felixresp.protocol.encoder import encode
from felixresp.protocol.reply import Entries, Map, Reply

_FULL_COUNT = 10

_CONSUMER = (
    b"%b\r\n$4\r\nname\r\n$%d\r\n%b\r\n$9\r\nseen-time\r\n:%d\r\n"
    b"$11\r\nactive-time\r\n:%d\r\n$9\r\npel-count\r\n:%d\r\n$7\r\npending\r\n%b"
)

_Pair = tuple[Reply, Reply]


def stream(ctx: Context, args: Args) -> Reply:
    argv = args.argv
    found = _stream(ctx, args.bytes())
    if not args:
        return Map((*_counters(found), *_summary(found)))

    syntax_error = bad_subcommand(b"xinfo", argv[1])
    if args.token() != b"FULL" or args.remaining() not in (0, 2):
        raise syntax_error
    count = _FULL_COUNT
    if args:
        if args.token() != b"COUNT":
            raise syntax_error
        count = args.int()
        if count < 0:
            count = _FULL_COUNT

    # Read the entries last. range() may lock stream nodes against deletion until the
    # reply is sent, so a NotResident from the groups after it would leave them locked.
    resp, limit = ctx.client.resp, count or None
    rows = [_full_group(group, limit, resp) for group in _sorted_groups(found)]
    entries = Entries(*found.range(MIN_ID, MAX_ID, count or None, reverse=False))
    return Map(
        (*_counters(found), (b"entries", entries), (b"groups", rows)),
    )


def groups(ctx: Context, args: Args) -> Reply:
    return [
        Map(
            (
                (b"name", group.name),
                (b"consumers", len(group.consumers)),
                (b"pending", len(group.pending)),
                (b"last-delivered-id", format_id(last_delivered(group))),
                (b"entries-read", _entries_read(group)),
                (b"lag", lag(group)),
            )
        )
        for group in _sorted_groups(_stream(ctx, args.bytes()))
    ]


def consumers(ctx: Context, args: Args) -> Reply:
    key, name = args.bytes(), args.bytes()
    group = _stream(ctx, key).group(name)
    if group is None:
        raise no_group_for_key(key, name)

    now_ms = ctx.now_ms
    return [
        Map(
            (
                (b"name", consumer.name),
                (b"pending", count_owned(group, consumer)),
                (b"idle", max(now_ms - consumer.seen_ms, 0)),
                (b"inactive", _inactive_ms(consumer.active_ms, now_ms)),
            )
        )
        for consumer in _sorted_consumers(group)
    ]


def _stream(ctx: Context, key: bytes) -> Stream:
    found = ctx.keyspace.read_stream(ctx.client.db, key)
    if found is None:
        raise CommandError(NO_SUCH_KEY)
    return found


def _sorted_groups(found: Stream) -> list[Group]:
    groups = [found.groups[name] for name in sorted(found.groups)]
    missing = [group for group in groups if not group.resident]
    if missing:
        raise NotResident(found, (), missing)
    return groups


def _sorted_consumers(group: Group) -> list[Consumer]:
    return [group.consumers[name] for name in sorted(group.consumers)]


def lag(group: Group) -> int | None:
    """The lag: as Redis computes it in mode redis, otherwise Group.lag."""
    if group.mode.leases:
        return group.lag
    stream, known = group.stream, redis_lag(group)
    if known is None and _has_only_trimmed_gaps(stream):
        return stream.length - group.entries_up_to_head + group.passed_over.count
    return known


def _entries_read(group: Group) -> int | None:
    stream, known = group.stream, shown_entries_read(group)
    if known is None and group.head and _has_only_trimmed_gaps(stream):
        unread = stream.length - group.entries_up_to_head + group.passed_over.count
        return stream.entries_added - unread
    return known


def _has_only_trimmed_gaps(stream: Stream) -> bool:
    """Tell whether the only gaps in the stream lie where trims have kept dead letters.

    With gaps, Redis reports lag and entries-read as unknown. But its trims would have
    left no gaps there, so the two must still be known.
    """
    return bool(stream.spared_until) and stream.max_deleted_id <= stream.spared_until


def _inactive_ms(active_ms: int, now_ms: int) -> int:
    return -1 if active_ms < 0 else max(now_ms - active_ms, 0)


def _counters(found: Stream) -> tuple[_Pair, ...]:
    """The stream's counters. Each node counts as one key of Redis's radix tree, whose
    shape is not emulated."""
    nodes, producers = len(found.nodes), found.producers or Producers(found)
    return (
        (b"length", found.length),
        (b"radix-tree-keys", nodes),
        (b"radix-tree-nodes", max(nodes, 1)),
        (b"last-generated-id", format_id(found.last_id)),
        (b"max-deleted-entry-id", format_id(found.max_deleted_id)),
        (b"entries-added", found.entries_added),
        (b"recorded-first-entry-id", format_id(found.first_id())),
        (b"idmp-duration", producers.duration_s),
        (b"idmp-maxsize", producers.iids_max),
        (b"pids-tracked", len(producers.pids)),
        (b"iids-tracked", producers.iids),
        (b"iids-added", producers.added),
        (b"iids-duplicates", producers.duplicates),
    )


def _summary(found: Stream) -> tuple[_Pair, ...]:
    return (
        (b"groups", len(found.groups)),
        (b"first-entry", _entry(found, found.first_id())),
        (b"last-entry", _entry(found, found.top_id())),
    )


def _entry(found: Stream, id_: EntryID) -> Reply:
    entry = found.entry(id_)
    return None if entry is None else [format_id(id_), decode_fields(entry)]


def _full_group(group: Group, count: int | None, resp: int) -> Reply:
    """One group of XINFO STREAM FULL. ``count`` limits each PEL; None shows all."""
    consumers = _sorted_consumers(group)
    owned = {consumer: count_owned(group, consumer) for consumer in consumers}
    encoded = [
        _full_consumer(group, each, owned[each], _first_owned(group, each, count), resp)
        for each in consumers
    ]

    return Map(
        (
            (b"name", group.name),
            (b"last-delivered-id", format_id(last_delivered(group))),
            (b"entries-read", _entries_read(group)),
            (b"lag", lag(group)),
            (b"pel-count", len(group.pending)),
            (b"nacked-count", len(group.pending) - sum(owned.values())),
            (b"pending", _full_pending(group, islice(group.pending_from(), count))),
            (b"consumers", Entries(len(encoded), encoded)),
        )
    )


def _first_owned(group: Group, consumer: Consumer, count: int | None) -> list[EntryID]:
    return list(islice(owned_from(group, consumer, MIN_ID), count))


def _full_pending(group: Group, ids: Iterable[EntryID]) -> Reply:
    """The rows of a group's PEL. Unowned entries have no delivery time."""
    rows: list[Reply] = []
    for id_ in ids:
        handout = group.pending[id_]
        owner = owner_of(group, id_, handout)
        name = owner.name if owner else name_of_unowned(group, id_)
        idle_since_ms = handout.idle_since_ms if owner else 0
        delivered_at = group.ledger.to_wall_clock(idle_since_ms)
        rows.append([format_id(id_), name, delivered_at, group.deliveries(id_)])
    return rows


def _full_consumer(
    group: Group, consumer: Consumer, pending: int, ids: Sequence[EntryID], resp: int
) -> bytes:
    """Encode one consumer directly as RESP, since there may be ten thousand."""
    ledger = group.ledger
    rows: list[Reply] = []
    for id_ in ids:
        delivered_at = ledger.to_wall_clock(group.pending[id_].idle_since_ms)
        rows.append([format_id(id_), delivered_at, group.deliveries(id_)])

    return _CONSUMER % (
        b"*10" if resp == 2 else b"%5",
        len(consumer.name),
        consumer.name,
        ledger.to_wall_clock(consumer.seen_ms),
        ledger.to_wall_clock(consumer.active_ms),
        pending,
        encode(rows, resp) if rows else b"*0\r\n",
    )


ROWS: tuple[Row, ...] = (
    container("XINFO", "stream", "5.0.0", "Inspects streams, groups and consumers."),
    Row("XINFO|CONSUMERS key group",
        consumers, 4, "readonly @stream @consume", one_key("RO access", at=2),
        "stream", "5.0.0", "O(N) where N is the number of consumers",
        "Describes a group's consumers.",
        tips="nondeterministic_output"),
    Row("XINFO|GROUPS key",
        groups, 3, "readonly @stream", one_key("RO access", at=2),
        "stream", "5.0.0", "O(N) where N is the number of groups",
        "Describes a stream's groups."),
    help_row("XINFO", "stream", "5.0.0", "@stream"),
    Row("XINFO|STREAM key [FULL [COUNT count]]",
        stream, -3, "readonly @stream", one_key("RO access", at=2),
        "stream", "5.0.0", "O(1), or O(N) with FULL", "Describes a stream."),
)  # fmt: skip
