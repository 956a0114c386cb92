"""XREAD and XREADGROUP over the keys of several shards.

New entries of a group are taken from one shard at a time, this node's first, so that a
reader claims no more than it would from one server. Only when none has any does it wait
at all of them. A wait is made on the client's own link, so it ends with the client.
"""

from __future__ import annotations

import random
from collections.abc import Collection, Hashable, Sequence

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
from felixresp.router.fanout.partial_reads import Parts
from felixresp.router.operation import (
    HOLD_S,
    Call,
    Caller,
    Operation,
    all_of,
    no_primary,
)

# Every so many of a client's reads start at other nodes, so that no shard starves.
_REMOTE_FIRST_EVERY = 8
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
        self.claims = b">" in read.ids
        # A read of pending entries never blocks.
        self.is_history = for_group and not self.only_new
        self.reader: tuple[bytes, ...] = ()  # The group and the consumer.

        self.streams: dict[int, list[tuple[bytes, bytes]]] = {}
        for key, id_ in zip(read.keys, read.ids, strict=True):
            _check_id(id_, for_group=for_group)
            self.streams.setdefault(client.shards.of_key(key), []).append((key, id_))

        # Keep the words before STREAMS, except BLOCK, which part() sets for each shard.
        self._head, at = request[:1], 1
        while (option := request[at].upper()) != b"STREAMS":
            end = at + 1 + READ_OPTIONS[option]
            if option == b"GROUP":
                self.reader = tuple(request[at + 1 : end])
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

    order = _shard_order(client, list(read.streams))
    # Ask shards without a primary last: a request for one is held for seconds.
    order.sort(key=lambda id_: not client.shards.map.by_id[id_].processes)

    if len(order) == 1:
        blocks = read.block_ms is not None or read.for_group
        call = client.ask(order[0], request, interruptible=blocks)
        yield from all_of([call])
        return _merge_replies(client, read, [call])

    reader = _Reader(client, read, order)
    yield from reader.run()
    return _merge_replies(client, read, reader.finish())


class _Reader:
    """Reads from the shards that answer, and waits for the others only as long as it
    has nothing to reply."""

    def __init__(self, client: Caller, read: _Read, order: list[int]) -> None:
        self._client = client
        self._read = read
        self._order = order
        self._parts = Parts(client, self._identity if read.claims else None)
        self._began_s = client.now_s()

    def _identity(self, shard: int) -> Hashable:
        read = self._read
        return self._client.resp, read.reader, tuple(read.streams[shard])

    def run(self) -> Steps[None]:
        read = self._read
        yield from self._poll()
        if read.block_ms is None or read.is_history:
            yield from self._poll_until_all_answer()
        elif read.for_group and read.has_limit:
            yield from self._wait_in_turn()
        else:
            yield from self._wait_at_all()

    def finish(self) -> list[Call]:
        """Return the calls that make up the reply, and abandon the others."""
        parts, read = self._parts, self._read
        if parts.open:
            parts.collect()
        elif parts.are_empty and len(parts.answered) == len(self._order):
            return list(parts.answered.values())

        # MAXCOUNT and MAXSIZE limit the whole reply. The entries of two shards could
        # exceed them, so keep those of one.
        nonempty = [call for call in parts.answered.values() if self._has_entries(call)]
        extra = nonempty[1:] if read.has_limit else []
        for call in (*parts.open.values(), *extra):
            parts.abandon(call)

        calls = [call for call in parts.answered.values() if call not in extra]
        reached = [call for call in calls if not _has_no_primary(call)]
        if reached and (
            nonempty or (read.block_ms is not None and not read.is_history)
        ):
            return reached
        return calls + [
            no_primary(shard) for shard in self._order if shard not in parts.answered
        ]

    def _has_entries(self, call: Call) -> bool:
        return _has_entries(call.reply, self._client.resp)

    def _is_decided(self) -> bool:
        """Whether there are entries or a refusal, or no shard is left to wait for."""
        if self._parts.are_empty:
            return False
        calls = self._parts.answered.values()
        if len(calls) == len(self._order) and all(call.failed for call in calls):
            return True
        return any(
            self._has_entries(call)
            or (replies.is_error(call.reply) and not call.failed)
            for call in calls
        )

    def _may_wait(self) -> bool:
        """Whether to go on waiting. A link that broke or was refused ends the wait,
        because the client must hear of it."""
        calls = self._parts.answered.values()
        return not self._is_decided() and all(
            _has_no_primary(call) for call in calls if call.failed
        )

    def _left_ms(self) -> int:
        """The time left to block: at least 1 ms, or 0 for no limit."""
        block_ms = self._read.block_ms or 0
        took_ms = int((self._client.now_s() - self._began_s) * 1000)
        return block_ms and max(block_ms - took_ms, 1)

    def _ask(self, shard: int, block_ms: int | None = None) -> bool:
        """Send the shard its part. A read that may block or claim is interruptible: the
        client is dropped once it hangs up, so that nothing is delivered to it."""
        read = self._read
        blocks = read.block_ms is not None or read.for_group
        return self._parts.ask(shard, read.part(shard, block_ms), interruptible=blocks)

    def _poll(
        self, block_ms: int | None = None, skip: Collection[int] = ()
    ) -> Steps[None]:
        """Ask each shard once. A read of a group's new entries, or one with a limit,
        asks one shard after the other, and stops at the first entries or error."""
        client, read, parts = self._client, self._read, self._parts
        order = [id_ for id_ in self._order if id_ not in skip] if skip else self._order
        if not (read.only_new or read.has_limit):
            for shard in order:
                self._ask(shard)
            yield from parts.wait(order, client.is_down)
            return

        for shard in sorted(order, key=client.is_late):
            if parts.open:
                parts.collect()
            if self._is_decided():
                return
            if self._ask(shard, block_ms):
                # Stop waiting only once the shard is down, unless it is late already.
                # Otherwise the entries of a shard that is always slow would never be
                # read.
                too_late = client.is_late if client.is_late(shard) else client.is_down
                yield from parts.wait((shard,), too_late)

    def _pause(self) -> Steps[None]:
        calls = list(self._parts.open.values())
        yield (*calls, self._client.tick(calls))
        self._parts.collect()

    def _poll_until_all_answer(self) -> Steps[None]:
        client, answered = self._client, self._parts.answered
        while not self._is_decided() and (
            silent := [shard for shard in self._order if shard not in answered]
        ):
            is_overdue = client.now_s() - self._began_s >= HOLD_S
            if is_overdue and answered and all(map(client.is_down, silent)):
                return
            yield from self._pause()
            if not self._is_decided() and len(answered) < len(self._order):
                yield from self._poll(skip=[s for s in answered if answered[s].failed])

    def _wait_in_turn(self) -> Steps[None]:
        """Wait briefly at one shard after the other: claims at two of them could
        together exceed MAXCOUNT or MAXSIZE."""
        client, parts = self._client, self._parts
        while self._may_wait():
            left_ms = self._left_ms()
            if all(id_ in parts.open or client.is_behind(id_) for id_ in self._order):
                yield from self._pause()
            elif left_ms == 1:
                yield from self._poll()
                if parts.answered:
                    return
            else:
                yield from self._poll(min(left_ms or _SLICE_MS, _SLICE_MS))

    def _wait_at_all(self) -> Steps[None]:
        """Block at all shards at once, and end the other waits at the first answer.
        What those shards have claimed by then is part of the reply too."""
        client, parts = self._client, self._parts
        waiting: set[int] = set()
        is_over = False
        while not is_over and self._may_wait():
            for shard in self._order:
                if self._ask(shard, self._left_ms()):
                    waiting.add(shard)

            calls = list(parts.open.values())
            yield calls if len(calls) == len(self._order) else (*calls, client.tick())
            # A call that was never sent, for lack of a primary, is tried again.
            is_over = any(c.shard in waiting and c.sent for c in parts.collect())

        for call in parts.open.values():
            client.interrupt(call)
        yield from parts.wait(self._order, client.is_late)


def _has_no_primary(call: Call) -> bool:
    return not call.sent and call.reply.startswith(b"-TRYAGAIN")


def _shard_order(client: Caller, ids: list[int]) -> list[int]:
    """The order in which to ask the shards: usually this node's first. Within the local
    and the remote shards, the first one changes with each read."""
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


def _has_entries(reply: bytes, resp: int) -> bool:
    """Whether the reply has any entry. A read of pending entries also lists the streams
    that have none."""
    if not replies.is_streams(reply):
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


def _merge_replies(client: Caller, read: _Read, calls: Sequence[Call]) -> bytes:
    """Join the shards' replies, with the streams in the request's order.

    Entries that were claimed are always delivered. Another shard's error is then
    dropped, and is reported only by a read that finds no entries.
    """
    found = [call.reply for call in calls if replies.is_streams(call.reply)]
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
