"""Commands on the keys of several shards: DEL and its kind, MGET, SCAN, RANDOMKEY."""

from __future__ import annotations

import random
from collections.abc import Sequence

from felixresp.commands.args import integer, scan_cursor
from felixresp.commands.error_texts import CommandError
from felixresp.config import SHARDS_MAX
from felixresp.protocol.encoder import encode
from felixresp.router.fanout import replies
from felixresp.router.fanout.asking import (
    Steps,
    ask_each,
    ask_one,
    first_error,
    is_left_out,
)
from felixresp.router.operation import Call, Caller, Operation

_SCAN_COUNT = 10
_KEYS_PER_TURN = 10_000


def _ask_by_key(
    client: Caller, request: list[bytes]
) -> Steps[tuple[list[int], list[Call]]]:
    """Send each shard its keys. Returns the shard of each key, and the calls."""
    shards = client.shards
    key_shards: list[int] = []
    parts: dict[int, list[bytes]] = {}
    for key in request[1:]:
        key_shards.append(shards.of_key(key))
        parts.setdefault(key_shards[-1], request[:1]).append(key)
        if len(key_shards) % _KEYS_PER_TURN == 0:
            yield ()
    return key_shards, (yield from ask_each(client, parts))


def count_keys(client: Caller, request: list[bytes]) -> Operation:
    _, calls = yield from _ask_by_key(client, request)
    refusal = first_error(client, calls)
    return replies.total([call.reply for call in calls]) if refusal is None else refusal


def delete(client: Caller, request: list[bytes]) -> Operation:
    """Run DEL or UNLINK. Check the permission for all keys first: as on one server, one
    forbidden key must keep all of them from being deleted."""
    call = client.ask_permission(client.shards.of_key(request[1]), request)
    yield (call,)
    refusal = first_error(client, [call])
    return (yield from count_keys(client, request)) if refusal is None else refusal


def mget(client: Caller, request: list[bytes]) -> Operation:
    key_shards, calls = yield from _ask_by_key(client, request)
    if (refusal := first_error(client, calls)) is not None:
        return refusal
    values = {call.shard: iter(replies.items(call.reply)) for call in calls}
    return replies.array([next(values[shard]) for shard in key_shards])


def any_key(found: Sequence[bytes]) -> bytes:
    return random.choice([key for key in found if not replies.is_null(key)] or found)


def scan(client: Caller, request: list[bytes]) -> Operation:
    """Run SCAN over one shard after the other. The cursor's low bits are the shard.

    Shards are scanned by rising ID, and a split moves keys to a higher ID, so a key
    that moves meanwhile is not missed.
    """
    try:
        cursor = scan_cursor(request[1])
    except CommandError:  # Let a shard give the error, which may be NOPERM.
        return (yield from ask_one(client, client.home, request))

    found, count = [replies.array(())], 0
    for shard in range(cursor % SHARDS_MAX, SHARDS_MAX):
        if shard not in client.shards.ids or is_left_out(client, shard):
            continue
        if count and count >= _scan_count(request):
            return _page(shard, found)

        part = [request[0], b"%d" % cursor, *request[2:]]
        calls = yield from ask_each(client, {shard: part})
        if (refusal := first_error(client, calls)) is not None:
            return refusal

        next_cursor, keys = replies.items(calls[0].reply)
        found.append(keys)
        count += replies.length(keys)
        if cursor := replies.integer(next_cursor):
            return _page(cursor, found)
    return _page(0, found)


def _scan_count(request: list[bytes]) -> int:
    """The COUNT of a request that a shard has accepted."""
    options = dict(zip(map(bytes.upper, request[2::2]), request[3::2], strict=True))
    return integer(options[b"COUNT"]) if b"COUNT" in options else _SCAN_COUNT


def _page(cursor: int, found: Sequence[bytes]) -> bytes:
    return replies.array([encode(b"%d" % cursor, 2), replies.joined(found)])
