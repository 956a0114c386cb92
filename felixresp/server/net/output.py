"""One connection's replies, in order, and what each of them waits for.

A reply may leave when every change it could have seen is durable: when the
committer's ``durable`` has reached the ``watermark`` of its encoding. Replies
are one queue, so whatever comes behind a held one (an error, a MONITOR line,
the close after QUIT) waits with it. Claims that a reply hands out stay with
its bytes until these are given to the transport.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, cast

from felixresp.config import MiB
from felixresp.engine.groups.handouts import HandOut
from felixresp.engine.streams.nodes import Slice
from felixresp.log import log_exception
from felixresp.protocol.encoder import part_data
from felixresp.storage.base import StoreError

if TYPE_CHECKING:
    from felixresp.server.group_commit import Committer


_CHUNK_BYTES: Final = 64 * 1024  # The queue gives about this much at once.
_FLUSH_BYTES: Final = MiB  # After this much, the others have their turn.

Part = bytes | Slice


class Transport:
    """What is used of one of asyncio's. epoll.py has a kind of its own."""

    def __init__(self, transport: Any) -> None:
        self._transport = transport
        self._written_bytes = 0

    def write(self, data: bytes) -> None:
        self._written_bytes += len(data)
        self._transport.write(data)

    def sent_bytes(self) -> int:
        """All that ever left."""
        return self._written_bytes - self.get_write_buffer_size()

    def get_write_buffer_size(self) -> int:
        return cast(int, self._transport.get_write_buffer_size())

    def pause_reading(self) -> None:
        self._transport.pause_reading()

    def resume_reading(self) -> None:
        self._transport.resume_reading()

    def close(self) -> None:
        self._transport.close()

    def abort(self) -> None:
        self._transport.abort()

    def is_closing(self) -> bool:
        return cast(bool, self._transport.is_closing())

    def get_extra_info(self, name: str) -> Any:
        return self._transport.get_extra_info(name)


class Held:
    """Replies that wait for the same change, and for those before them. Of the first
    part, ``given`` bytes are on their way."""

    __slots__ = ("claims", "given", "parts", "seq", "timer")

    def __init__(
        self, seq: int, parts: Sequence[Part], claims: Sequence[HandOut]
    ) -> None:
        self.seq = seq
        self.parts = deque(parts)
        self.claims = claims
        self.given = 0
        self.timer: asyncio.TimerHandle | None = None


class Output:
    """The queue between the encoder and one transport.

    Its newest replies, where they are all bytes, are ``_parts`` and ``_last``, which
    is often the only one, and wait for ``_seq``; what has to stay apart from them is
    in ``_queue`` before them. None stands for what is empty: with thousands of clients,
    each object that is looked at has to come into the processor's caches first.
    """

    __slots__ = (
        "_close",
        "_committer",
        "_last",
        "_parts",
        "_paused",
        "_queue",
        "_read_slice",
        "_seq",
        "_transport",
        "_yielded",
        "claims",
        "draining",
        "full",
        "on_room",
        "queued_bytes",
    )

    def __init__(
        self,
        transport: Transport,
        committer: Committer,
        read_slice: Callable[[Slice], bytes],
        on_room: Callable[[], None],
    ) -> None:
        self._transport = transport
        self._committer = committer
        self._read_slice = read_slice
        self.on_room = on_room
        self.full = False  # The connection stands still until there is room.
        self._seq = committer.watermark
        self._parts: list[bytes] | None = None
        self._last = b""
        self.claims: list[HandOut] | None = None  # The newest replies hand these out.
        self._queue: deque[Held] | None = None
        self._paused = False
        self.draining = False  # What leaves now was there before.
        self._yielded = False  # The others have their turn first.
        self._close = False
        self.queued_bytes = 0

    @property
    def empty(self) -> bool:
        return not self._queue and not self._last

    @property
    def may_leave(self) -> bool:
        """The newest reply need not wait for a commit."""
        return self._seq <= self._committer.durable

    @property
    def waiting(self) -> bool:
        """Some reply's changes are not durable yet."""
        durable = self._committer.durable
        if self._last and self._seq > durable:
            return True
        return any(held.seq > durable for held in self._queue or ())

    @property
    def holds_claims(self) -> bool:
        """Some reply that has not left hands entries out."""
        return bool(self.claims) or any(held.claims for held in self._queue or ())

    def size_bytes(self) -> int:
        return self.queued_bytes + self.unread_bytes

    @property
    def unread_bytes(self) -> int:
        """They could leave, but the client does not take them."""
        return self._transport.get_write_buffer_size()

    def put(self, data: bytes) -> None:
        """Queue a reply that is bytes and hands nothing out."""
        if not self._last or self._seq != self._committer.watermark:
            self._begin()
        if self._last:
            if self._parts is None:
                self._parts = []
            self._parts.append(self._last)
        self._last = data
        self.queued_bytes += len(data)

    def put_parts(self, parts: Sequence[object], claims: Sequence[HandOut]) -> None:
        """Queue a reply of several parts, some of them deferred or large perhaps."""
        try:
            data = b"".join(cast(Sequence[bytes], parts))
        except TypeError:  # Such a reply is given to the transport by and by.
            self._begin()
            self._set_apart()
            whole = cast(Sequence[Part], list(map(part_data, parts)))
            held = Held(self._seq, whole, claims)
            self._enqueue(held)
            self.queued_bytes += sum(map(_bytes_of, held.parts))
        else:
            self.put(data)
            if self.claims is not None:
                self.claims += claims
            elif claims:
                self.claims = list(claims)

    def wait_for(self, seq: int) -> None:
        """What is put from now on leaves no sooner than ``seq`` is durable."""
        if seq > self._committer.durable:
            self._set_apart()
            self._enqueue(Held(seq, (), ()))
            self._committer.hold(seq, self)

    def put_timed(self, data: bytes, seq: int, timeout_ms: int, late: bytes) -> None:
        """Queue a reply that waits for ``seq``. After the timeout ``late``, which must
        tell nothing of the data, takes its place and waits only for earlier replies."""
        self._set_apart()
        held = Held(seq, (data,), ())
        loop = asyncio.get_running_loop()
        held.timer = loop.call_later(timeout_ms / 1000, self._time_out, held, late)
        self._enqueue(held)
        self.queued_bytes += len(data)
        self._committer.hold(seq, self)

    def _time_out(self, held: Held, late: bytes) -> None:
        if held.seq > self._committer.durable:
            self.queued_bytes += len(late) - _bytes_of(held.parts.pop())
            held.parts.append(late)
            held.seq = 0
            self.flush()

    def close(self) -> None:
        """Close the transport once everything queued has left."""
        self._close = True
        self.flush()

    def pause(self) -> None:
        self._paused = True

    def resume(self) -> None:
        self._paused = False
        self._drain()

    def _drain(self) -> None:
        self.draining = True
        self.flush()
        self.draining = False

    def flush(self) -> None:
        """Give the transport what may leave."""
        try:
            self._flush()
        except Exception:  # Memory was short, which is not the others' trouble.
            log_exception()
            self._transport.abort()

    def drop(self) -> list[HandOut]:
        """Forget everything; the claims whose bytes never left."""
        self._set_apart()
        claims: list[HandOut] = []
        for held in self._queue or ():
            claims += held.claims
            if held.timer is not None:
                held.timer.cancel()
            for part in held.parts:
                if isinstance(part, Slice):
                    part.release()
        self._queue = None
        self.queued_bytes = 0
        return claims

    def _begin(self) -> None:
        """What is put now waits for the newest must-wait change."""
        committer = self._committer
        seq = committer.watermark
        if seq != self._seq or not self._last:
            if self._last:
                self._set_apart()
            self._seq = seq
            if seq > committer.durable:
                committer.hold(seq, self)

    def _set_apart(self) -> None:
        if self._last:
            parts = [*(self._parts or ()), self._last]
            self._enqueue(Held(self._seq, parts, self.claims or ()))
            self._parts, self._last, self.claims = None, b"", None

    def _enqueue(self, held: Held) -> None:
        if self._queue is None:
            self._queue = deque()
        self._queue.append(held)

    def _flush(self) -> None:
        durable = self._committer.durable
        if self.queued_bytes > _FLUSH_BYTES:  # It goes by and by.
            self._set_apart()
        if self._queue is not None and not self._yielded:
            self._flush_queue(durable)
        if (
            self._last
            and self._seq <= durable
            and self._queue is None
            and not (self._paused or self._transport.is_closing())
        ):
            data, self._last = self._last, b""
            if self._parts is not None:
                data = b"".join([*self._parts, data])
            self._parts = self.claims = None
            self.queued_bytes -= len(data)
            self._transport.write(data)
            if self.full:
                self.on_room()
        if self._close and self.empty and not self._transport.is_closing():
            self._transport.close()

    def _flush_queue(self, durable: int) -> None:
        sent = 0
        while (queue := self._queue) and queue[0].seq <= durable:
            if self._paused or self._transport.is_closing():
                return
            if sent >= _FLUSH_BYTES:
                self._yielded = True
                asyncio.get_running_loop().call_soon(self._go_on)
                return
            held = queue[0]
            held.claims = ()  # From here on their bytes are on the way.
            if held.timer is not None:
                held.timer.cancel()
            chunks: list[bytes] = []
            size = 0
            while held.parts and size < _CHUNK_BYTES:
                try:
                    piece = self._next_piece(held)
                except StoreError:  # The reply cannot be what it began as.
                    self._transport.abort()
                    return
                chunks.append(piece)
                size += len(piece)
            if not held.parts:
                queue.popleft()
                if not queue:
                    self._queue = None
            self._transport.write(b"".join(chunks))
            sent += size
            if self.full:
                self.on_room()

    def _next_piece(self, held: Held) -> bytes:
        """The next part, or what may go at once of a long one: whoever does not read
        on must not have a copy of the rest."""
        part = held.parts[0]
        if isinstance(part, Slice):
            held.parts.popleft()
            self.queued_bytes -= part.kept_bytes
            return self._read_slice(part)
        start, end = held.given, held.given + _CHUNK_BYTES
        held.given = end
        if end >= len(part):
            held.parts.popleft()
            held.given = 0
        piece = part[start:end]
        self.queued_bytes -= len(piece)
        return piece

    def _go_on(self) -> None:
        self._yielded = False
        self._drain()


def _bytes_of(part: Part) -> int:
    """What is in memory of it: of a deferred part, all but what it will read."""
    return part.kept_bytes if isinstance(part, Slice) else len(part)
