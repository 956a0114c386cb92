"""Idempotent producers: XADD's options IDMP and IDMPAUTO, XCFGSET, XIDMPRECORD."""

from __future__ import annotations

from typing import NamedTuple

from felixresp.commands.args import Args
from felixresp.commands.context import Context
from felixresp.commands.error_texts import (
    IDMP_DURATION_OUT_OF_RANGE,
    IDMP_MAXSIZE_OUT_OF_RANGE,
    IDMP_TWICE,
    IDMP_WITHOUT_IID,
    IID_EMPTY,
    IID_OF_ANOTHER_ENTRY,
    NO_SUCH_ENTRY,
    NO_SUCH_KEY,
    NOTHING_TO_SET,
    PID_EMPTY,
    SYNTAX,
    CommandError,
    given_twice,
    without_producer,
)
from felixresp.commands.row import Row, one_key
from felixresp.engine.streams.producers import History, Tracked, configure, remember
from felixresp.protocol.reply import OK, Reply

_ARG_COUNTS = {b"IDMP": 3, b"IDMPAUTO": 2}  # Arguments, including the option itself.
_SETTINGS = {  # The maximum, and the error for a value out of range.
    b"IDMP-DURATION": (86400, IDMP_DURATION_OUT_OF_RANGE),
    b"IDMP-MAXSIZE": (10_000, IDMP_MAXSIZE_OUT_OF_RANGE),
}


class Producer(NamedTuple):
    """A producer ID and an idempotent ID; an empty ``iid`` is derived from the
    fields."""

    pid: bytes
    iid: bytes


def take_producer(args: Args, before: Producer | None) -> Producer | None:
    """Parse ``IDMP pid iid`` or ``IDMPAUTO pid``. Returns None, consuming nothing, if
    neither comes next. ``before`` is the producer parsed earlier, if any."""
    option = args.peek().upper()
    if args.remaining() < _ARG_COUNTS.get(option, len(args.argv)):
        return None
    if before is not None:
        raise CommandError(IDMP_TWICE)
    args.bytes()
    pid = args.bytes()
    if not pid:
        raise without_producer(option)
    if option == b"IDMPAUTO":
        return Producer(pid, b"")
    iid = args.bytes()
    if not iid:
        raise CommandError(IDMP_WITHOUT_IID)
    return Producer(pid, iid)


def xcfgset(ctx: Context, args: Args) -> Reply:
    stream = ctx.keyspace.stream(ctx.client.db, args.bytes())
    if stream is None:
        raise CommandError(NO_SUCH_KEY)
    values: dict[bytes, int] = {}
    while args:
        option = args.token()
        if option not in _SETTINGS:
            raise CommandError(SYNTAX)
        value = args.int()
        if option in values:
            raise given_twice(option)
        maximum, error = _SETTINGS[option]
        if not 1 <= value <= maximum:
            raise CommandError(error)
        values[option] = value
    if not values:
        raise CommandError(NOTHING_TO_SET)
    own = stream.producers or History()
    configure(
        stream,
        values.get(b"IDMP-DURATION", own.duration_s),
        values.get(b"IDMP-MAXSIZE", own.iids_max),
    )
    return OK


def xidmprecord(ctx: Context, args: Args) -> Reply:
    key, pid, iid = args.bytes(), args.bytes(), args.bytes()
    if not pid:
        raise CommandError(PID_EMPTY)
    if not iid:
        raise CommandError(IID_EMPTY)
    id_ = args.id()

    stream = ctx.keyspace.stream(ctx.client.db, key)
    if stream is None:
        raise CommandError(NO_SUCH_KEY)
    if not stream.contains(id_):
        raise CommandError(NO_SUCH_ENTRY)
    known = stream.producers.find(pid, iid) if stream.producers else None
    if known is None:  # The deduplication window starts when the entry was added.
        since_ms = min(id_ >> 64, ctx.now_ms)
        remember(stream, Tracked(pid, iid, id_, since_ms), ctx.now_ms)
    elif known != id_:
        raise CommandError(IID_OF_ANOTHER_ENTRY)
    return OK


ROWS = (
    Row("XCFGSET key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]",
        xcfgset, -2, "write fast @stream", one_key("RW update"),
        "stream", "8.6.0", "O(1)",
        "Sets how long, and how many, idempotent IDs are remembered."),
    Row("XIDMPRECORD key pid iid id",
        xidmprecord, 5, "write denyoom fast @stream", one_key("RW update"),
        "stream", "8.6.2", "O(1)",
        "Remembers an idempotent ID of an entry that is there."),
)  # fmt: skip
