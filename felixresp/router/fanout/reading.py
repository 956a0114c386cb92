"""XREAD and XREADGROUP over the keys of several shards.

New entries of a group are taken from one shard at a time, this node's first, so that a
reader claims no more than it would from one server. Only when none has any does it wait
at all of them. A wait is made on the client's own link, so it ends with the client.
"""

from __future__ import annotations

import random
from collections.abc import Sequence

from felixresp.commands.args import NO_LIMIT, Args, entry_id
from felixresp.commands.command import READ_OPTIONS
from felixresp.commands.error_texts import (
    NEW_ID_OUTSIDE_GROUP,
    CommandError,
    meaningless_id,
)
from felixresp.commands.streams.reading import parse
from felixresp.router.fanout import replies
from felixresp.router.fanout.asking import Steps, first_error
from felixresp.router.operation import Call, Caller, Operation, all_of

_REMOTE_FIRST_EVERY = 8  # Of a client's reads, so that no shard starves.
_SLICE_MS = 20


class _Read:
    """A request, split by shard. Raises CommandError."""

    def __init__(self, client: Caller, request: list[bytes]) -> None:
        for_group = request[0].upper() == b"XREADGROUP"
        read = parse(Args(request, 1), 0, for_group=for_group)
        self.keys, self.block_ms = read.keys, read.block_ms
        self.has_limit = (read.count_max, read.bytes_max) != (NO_LIMIT, NO_LIMIT)
        self.for_group = for_group
        self.only_new = set(read.ids) == {b">"}
        self.streams: dict[int, list[tuple[bytes, bytes]]] = {}
        for key, id_ in zip(read.keys, read.ids, strict=True):
            _check_id(id_, for_group=for_group)
            self.streams.setdefault(client.shards.of_key(key), []).append((key, id_))
        self._head, at = request[:1], 1
        while (option := request[at].upper()) != b"STREAMS":
            end = at + 1 + READ_OPTIONS[option]
            if option != b"BLOCK":
                self._head += request[at:end]
            at = end

    def part(self, shard: int, block_ms: int | None = None) -> list[bytes]:
        keys, ids = zip(*self.streams[shard], strict=True)
        block = [] if block_ms is None else [b"BLOCK", b"%d" % block_ms]
        return [*self._head, *block, b"STREAMS", *keys, *ids]


def _check_id(id_: bytes, *, for_group: bool) -> None:
    """Refuse a bad ID before any shard has delivered."""
    if id_ == b">":
        if not for_group:
            raise CommandError(NEW_ID_OUTSIDE_GROUP)
    elif id_ not in (b"$", b"+"):
        entry_id(id_)
    elif for_group:
        raise meaningless_id(id_)


def read_streams(client: Caller, request: list[bytes]) -> Operation:
    try:
        read = _Read(client, request)
    except CommandError as error:
        return replies.error(error.text)
    order = _order(client, list(read.streams))
    # A request for a shard without an owner is held for seconds.
    order.sort(key=lambda id_: not client.shards.map.by_id[id_].processes)
    if len(order) == 1:
        calls = yield from _ask(client, read, {order[0]: request})
        return _reply(client, read, calls)
    if read.only_new or read.has_limit:
        calls = yield from _poll_in_turn(client, read, order)
    else:
        calls = yield from _ask(client, read, {id_: read.part(id_) for id_ in order})
    if read.block_ms is not None and all(replies.is_null(c.reply) for c in calls):
        if read.for_group and read.has_limit:
            calls = yield from _wait_in_turn(client, read, order, read.block_ms)
        else:
            calls = yield from _wait_at_all(client, read)
    return _reply(client, read, calls)


def _ask(
    client: Caller, read: _Read, parts: dict[int, list[bytes]]
) -> Steps[list[Call]]:
    """A reader that would wait or claim is dropped as soon as it closes its side."""
    blocks = read.block_ms is not None or read.for_group
    calls = [client.ask(id_, part, interruptible=blocks) for id_, part in parts.items()]
    yield from all_of(calls)
    return calls


def _order(client: Caller, ids: list[int]) -> list[int]:
    """This node's shards and then the others, each from a start that moves on."""
    turn = client.notes.get("reads")
    if not isinstance(turn, int):  # Connections that read only once must vary too.
        turn = random.randrange(1 << 20)
    client.notes["reads"] = turn + 1
    rounds, step = divmod(turn, _REMOTE_FIRST_EVERY)
    local = _rotated([id_ for id_ in ids if client.shards.is_local(id_)], turn - rounds)
    remote = [id_ for id_ in ids if id_ not in local]
    if local and remote and not step:
        return _rotated(remote, rounds) + local
    if not remote:
        return _rotated(ids, turn)
    return local + _rotated(remote, turn)


def _rotated(ids: list[int], by: int) -> list[int]:
    start = by % len(ids) if ids else 0
    return ids[start:] + ids[:start]


def _poll_in_turn(client: Caller, read: _Read, order: list[int]) -> Steps[list[Call]]:
    """Stop at the first entries or refusal. A shard that is down is passed over."""
    calls: list[Call] = []
    for shard in order:
        calls += yield from _ask(client, read, {shard: read.part(shard)})
        reply = calls[-1].reply
        if _has_entries(reply, client.resp):
            break
        if replies.is_error(reply) and not calls[-1].failed:
            break
    return calls


def _wait_at_all(client: Caller, read: _Read) -> Steps[list[Call]]:
    """What the others claimed before their waits ended joins the first reply."""
    calls = [
        client.ask(shard, read.part(shard, read.block_ms), interruptible=True)
        for shard in read.streams
    ]
    yield calls
    for call in calls:
        if not call.done:
            client.interrupt(call)
    yield from all_of(calls)
    if read.has_limit:  # XREAD has claimed nothing, so one reply is enough.
        return [call for call in calls if _is_streams(call.reply)][:1] or calls
    return calls


def _wait_in_turn(
    client: Caller, read: _Read, order: list[int], block_ms: int
) -> Steps[list[Call]]:
    """Wait briefly at one shard after the other: claims at two of them could together
    exceed MAXCOUNT or MAXSIZE."""
    left_ms = block_ms or NO_LIMIT
    while True:
        for shard in order:
            part = read.part(shard, min(left_ms, _SLICE_MS))
            calls = yield from _ask(client, read, {shard: part})
            left_ms -= _SLICE_MS
            if not replies.is_null(calls[0].reply):
                return calls
            if left_ms <= 0:
                return (yield from _poll_in_turn(client, read, order))


def _is_streams(reply: bytes) -> bool:
    return not (replies.is_null(reply) or replies.is_error(reply))


def _has_entries(reply: bytes, resp: int) -> bool:
    """A read of pending entries also lists the streams that have none."""
    if not _is_streams(reply):
        return False
    return not reply.endswith(b"*0\r\n") or any(
        replies.length(entries) for _, entries in _streams(reply, resp)
    )


def _streams(reply: bytes, resp: int) -> list[Sequence[bytes]]:
    """Each stream's key and entries."""
    found = replies.items(reply)
    if resp == 2:
        return [replies.items(pair) for pair in found]
    return list(zip(found[::2], found[1::2], strict=True))


def _reply(client: Caller, read: _Read, calls: Sequence[Call]) -> bytes:
    """Entries that were claimed are always delivered. Another shard's error then
    waits for a read that finds none."""
    found = [call.reply for call in calls if _is_streams(call.reply)]
    if not (read.for_group and any(_has_entries(one, client.resp) for one in found)):
        refusal = first_error(client, calls)
        if refusal is not None:
            return refusal
    if len(found) <= 1:
        return found[0] if found else calls[0].reply
    places = {key: at for at, key in enumerate(read.keys)}
    streams = [stream for reply in found for stream in _streams(reply, client.resp)]
    streams.sort(key=lambda stream: places[replies.text(stream[0])])
    if client.resp == 2:
        return replies.array([replies.array(stream) for stream in streams])
    return b"%%%d\r\n%b" % (len(streams), b"".join(map(b"".join, streams)))
