"""The short way of the busiest requests: the plain shapes that nearly all of them have.

Dispatch and EXEC try it before the general way. What is not quite of that shape, or not
there, is Uncommon, and nothing has changed: then the handler sees to it.
"""

from __future__ import annotations

from typing import Final

from felixresp.commands.args import NO_LIMIT, entry_id, short_number
from felixresp.commands.context import FALLBACK, Answer, Context, Fallback, FastPath
from felixresp.commands.error_texts import CommandError
from felixresp.commands.streams.delivery import hand_out, read_after, wait
from felixresp.engine.errors import IDsExhausted
from felixresp.engine.groups.settle import ack
from felixresp.engine.ids import InvalidID, parse_ids
from felixresp.engine.keys.string_value import String
from felixresp.engine.streams.nodes import total_bytes
from felixresp.engine.streams.stream import Stream
from felixresp.protocol.fast_parser import as_taken
from felixresp.protocol.reply import OK, PONG, Reply, Streams

_GET_WORDS: Final = 2
_SET_WORDS: Final = 3
_ADD_WORDS_MIN: Final = 5
_ACK_WORDS_MIN: Final = 4
_SHORT_BYTES: Final = 1024 * 1024  # So short an entry needs no look at its size.


def ping(ctx: Context, words: list[bytes]) -> Reply | Fallback:
    """PING, of a client that listens to nothing."""
    if len(words) > 1 or ctx.client.subscriptions is not None:
        return FALLBACK
    return PONG


def get(ctx: Context, words: list[bytes]) -> Reply | Fallback:
    """GET key, which holds a string."""
    if len(words) != _GET_WORDS:
        return FALLBACK
    value = ctx.keyspace.get(ctx.client.db, words[1])
    if type(value) is not String:
        return FALLBACK
    ctx.keyspace.hits += 1
    value.used_ms = ctx.now_ms
    return value.data


def set_(ctx: Context, words: list[bytes]) -> Reply | Fallback:
    """SET key value"""
    if len(words) != _SET_WORDS:
        return FALLBACK
    ctx.keyspace.set_string(ctx.client.db, words[1], words[2])
    return OK


def xadd(ctx: Context, words: list[bytes]) -> Reply | Fallback:
    """XADD key * field value [field value ...], to a stream that is there."""
    size = len(words)
    if size < _ADD_WORDS_MIN or not size & 1 or words[2] != b"*":
        return FALLBACK
    entry_bytes = len(words[3]) + len(words[4])
    if size > _ADD_WORDS_MIN:
        entry_bytes = total_bytes(words)
    stream = _stream(ctx, words[1])
    if stream is None or entry_bytes > _SHORT_BYTES:
        return FALLBACK
    try:
        return stream.append_next(ctx.wall_ms, words[3:])
    except IDsExhausted:
        return FALLBACK


def xread(ctx: Context, words: list[bytes]) -> Answer | Fallback:
    """XREAD [COUNT count] [BLOCK ms] STREAMS key <id | $>"""
    options = _options(words, 1)
    stream = _stream(ctx, words[-2]) if options else None
    if options is None or stream is None:
        return FALLBACK
    count, block_ms = options
    retry = ctx.retry
    if retry is not None and retry.frozen_ids and words[-1] != b"+":
        after = retry.frozen_ids[0]
    elif words[-1] == b"$":
        after = stream.last_id
    else:
        try:
            after = entry_id(words[-1])
        except CommandError:
            return FALLBACK
    ctx.keyspace.hits += 1
    if after < stream.last_id:
        entries = read_after(stream, after, count)
        if entries.count:
            return Streams([(words[-2], entries)])
    return wait(ctx, [words[-2]], block_ms, frozen_ids=[after])


def xreadgroup(ctx: Context, words: list[bytes]) -> Answer | Fallback:
    """XREADGROUP GROUP group consumer [COUNT count] [BLOCK ms] STREAMS key >"""
    options = _options(words, 4)
    if options is None or words[-1] != b">" or words[1] not in (b"GROUP", b"group"):
        return FALLBACK
    count, block_ms = options
    name, key = words[2], words[-2]
    stream = _stream(ctx, key)
    group = stream.group(name) if stream else None
    if group is None:
        return FALLBACK
    bytes_max = group.settings.group_max_poll_bytes
    entries = hand_out(ctx, group, words[3], count, bytes_max)
    ctx.keyspace.hits += 1
    if entries.count:
        return Streams(((key, entries),))
    return wait(ctx, [key], block_ms, name)


def xack(ctx: Context, words: list[bytes]) -> Reply | Fallback:
    """XACK key group id [id ...], of a group that is there."""
    if len(words) < _ACK_WORDS_MIN:
        return FALLBACK
    stream = _stream(ctx, words[1])
    group = stream.group(words[2]) if stream else None
    if group is None:
        return FALLBACK
    try:
        ids = parse_ids(words[3:])
    except InvalidID:
        return FALLBACK
    ctx.keyspace.hits += 1
    return ack(group, ids)


def _options(words: list[bytes], start: int) -> tuple[int, int | None] | None:
    """COUNT and BLOCK, from ``start`` to the word STREAMS and one key with its ID."""
    end = len(words) - 3
    if end < start or words[end] not in (b"STREAMS", b"streams"):
        return None
    count = NO_LIMIT
    block_ms: int | None = None
    for at in range(start, end, 2):
        option, number = words[at], short_number(words[at + 1])
        if number < 0:
            return None
        if option in (b"COUNT", b"count"):
            count = number or NO_LIMIT
        elif option in (b"BLOCK", b"block"):
            block_ms = number
        else:
            return None
    return count, block_ms


def _stream(ctx: Context, key: bytes) -> Stream | None:
    """Where the key holds one; it is used now."""
    value = ctx.keyspace.get(ctx.client.db, key)
    if type(value) is not Stream:
        return None
    value.used_ms = ctx.now_ms
    return value


_PATHS: Final[dict[bytes, FastPath]] = {
    b"PING": ping,
    b"GET": get,
    b"SET": set_,
    b"XADD": xadd,
    b"XREAD": xread,
    b"XREADGROUP": xreadgroup,
    b"XACK": xack,
}
FAST_PATHS: Final[dict[bytes, FastPath]] = {
    as_taken(name): way for word, way in _PATHS.items() for name in (word, word.lower())
}
