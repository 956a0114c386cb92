"""XJOB FINISH: acknowledge succeeded jobs, and add them to their queue's history."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from felixresp.commands.args import Args
from felixresp.commands.backpressure import check_without_reserve
from felixresp.commands.context import Context
from felixresp.commands.error_texts import (
    EXHAUSTED,
    WRONG_TYPE,
    CommandError,
    wrong_arity,
)
from felixresp.commands.groups.allowed import ON_GROUP, allowed
from felixresp.commands.lookup import find_group
from felixresp.commands.row import Row, key_range
from felixresp.engine.errors import IDsExhausted, WrongType
from felixresp.engine.groups.dlq.dead_letters import discard
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.settle import acked, would_ack
from felixresp.engine.groups.stats.job_history import record_of, trim_history
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.stream_settings import PLAIN
from felixresp.job_format import FINISH_JOBS_MAX, HISTORY_NAME, side_key_bytes
from felixresp.protocol.reply import Reply

_NAME = b"xjob|finish"
_NOT_ITS_HISTORY = b"ERR The second key must be the history of the first"
_LENGTH_NOT_POSITIVE = b"ERR maxlen must be a positive integer"
_TOO_MANY = b"ERR XJOB FINISH takes at most %d jobs" % FINISH_JOBS_MAX


def finish(ctx: Context, args: Args) -> Reply:
    """XJOB FINISH. Reply with the number of finished jobs, and with the error if their
    records could not be added to the history."""
    key, name, history_key = args.bytes(), args.bytes(), args.bytes()
    length_max = args.int(error=_LENGTH_NOT_POSITIVE)
    if args.remaining() % 3:
        raise wrong_arity(_NAME)
    if args.remaining() > 3 * FINISH_JOBS_MAX:
        raise CommandError(_TOO_MANY)
    if length_max <= 0:
        raise CommandError(_LENGTH_NOT_POSITIVE)
    if history_key != side_key_bytes(key, HISTORY_NAME):
        raise CommandError(_NOT_ITS_HISTORY)

    group = find_group(ctx, key, name)
    if group is None:
        return [0, None]

    # Build the records first: the ack drops what they need, such as the attempts.
    to_wall_ms = ctx.to_wall_clock(0)
    records: dict[EntryID, list[bytes] | None] = {}
    while args:
        id_, result, steps = args.id(), args.bytes(), args.bytes()
        read = partial(record_of, group, id_, result, steps, to_wall_ms)
        records[id_] = ctx.at_once(read) if _may_finish(ctx, group, id_) else None

    ids = list(records)
    finished = ctx.at_once(partial(acked, group, ids))
    if len(finished) < len(ids):
        finished = finished + _discard_letters(ctx, group, ids)

    to_add = [record for id_ in finished if (record := records[id_])]
    refusal = None
    if to_add:
        refusal = _add_records(ctx, history_key, to_add, length_max)
    elif ids == [0]:
        # No entry has the ID 0-0. A worker sends it only to create the history.
        with suppress(CommandError, WrongType):
            _writable_history(ctx, history_key)
    return [len(finished), refusal]


def _may_finish(ctx: Context, group: Group, id_: EntryID) -> bool:
    """Whether this command could finish the job. If not, its entry is not read, which
    could mean a read from disk."""
    if id_ in group.pending or id_ in group.dead_letters.listed:
        return True
    return ctx.at_once(partial(would_ack, group, id_))


def _discard_letters(ctx: Context, group: Group, ids: list[EntryID]) -> list[EntryID]:
    """Discard the dead letters among these succeeded jobs, if the user may, and return
    their IDs. Such a job succeeded after its worker had lost the claim, and another
    worker had given up on it."""
    if b"discard" not in allowed(ctx, group.stream.key, group.name, ON_GROUP):
        return []
    dead = [id_ for id_ in ids if id_ in group.dead_letters.listed]
    discard(group, dead)
    return dead


def _add_records(
    ctx: Context, key: bytes, records: list[list[bytes]], length_max: int
) -> bytes | None:
    """Append the records to the history, and trim it. An error is returned, not raised,
    because the jobs are already acknowledged."""
    try:
        history = ctx.keyspace.stream(ctx.client.db, key)
    except WrongType:
        return WRONG_TYPE

    refusal = None
    try:
        history = _writable_history(ctx, key)
        for record in records:
            ctx.at_once(partial(history.append_next, ctx.wall_ms, record))
    except CommandError as error:
        refusal = error.text
    except IDsExhausted:
        refusal = EXHAUSTED

    # Trim even after a refusal: on a full server, a lower maxlen makes room.
    if history is not None:
        ctx.at_once(partial(trim_history, history, length_max))
    return refusal


def _writable_history(ctx: Context, key: bytes) -> Stream:
    """Return the history, and create it if it is missing. Raises WrongType, or
    CommandError if the server is full."""
    check_without_reserve(ctx)
    history = ctx.keyspace.stream(ctx.client.db, key)
    if history is None:
        history = ctx.keyspace.create_stream(ctx.client.db, key)
        # Do not inherit the server's stream-retention: under ACKED or QUEUE, XTRIM
        # erases nothing from a stream without groups.
        history.configure(PLAIN)
    return history


ROWS: tuple[Row, ...] = (
    Row("XJOB|FINISH key group history:key maxlen:integer id result steps"
        " [id result steps ...]",
        finish, -9, "write @stream @consume",
        key_range(2, 4, 2, "RW access update", "RW update"),
        "stream", "0.7.0", "O(log N) for each job",
        "Acknowledges succeeded jobs and records them in a history, in one commit."),
)  # fmt: skip
