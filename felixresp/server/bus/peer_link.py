"""The link on which a shard sends to the primary of one other shard.

A frame is sent when there is something to say, and once a second anyway. Messages
that were under way when a link broke are not sent again.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from felixresp.commands.channels import is_event_channel
from felixresp.config import MiB
from felixresp.log import log_line
from felixresp.server.bus.frames import Frame, read_frame
from felixresp.server.bus.user_sync import UserSync
from felixresp.server.net.links import Reader, Refused, open_link
from felixresp.server.tls.certificates import Certificates
from felixresp.server.tls.local_links import connect_local

BUFFER_BYTES_MAX: Final = 32 * MiB
_MESSAGE_BYTES: Final = 150  # Overhead of a waiting message.
# The size of a frame's messages. It is small because the receiver serves no client
# while it handles a frame.
_FRAME_BYTES: Final = 128 * 1024
_HEARTBEAT_S: Final = 1.0
_RETRY_S: Final = 0.05
_CONNECT_S: Final = 3.0
_ANSWER_S: Final = 10.0
# A shard counts as down after this silence, which is longer than a failover.
_DOWN_S: Final = 5.0
_LOG_EVERY_S: Final = 60.0

Published = tuple[bytes, ...]  # A channel, a text, and for a shard channel a slot.


def is_by_slot(message: Published) -> bool:
    return bool(message[2:])


def size_bytes(message: Published) -> int:
    return len(message[0]) + len(message[1]) + _MESSAGE_BYTES


class PeerLink:
    """Sends frames to one other shard, and reconnects whenever that fails.

    ``on_answer`` is called with each answer, and with None after each failure.
    """

    def __init__(
        self,
        shard_id: int,
        users: UserSync,
        preamble: bytes,
        certificates: Certificates | None,
        on_answer: Callable[[Frame | None], None],
    ) -> None:
        # The version of the other shard's users; None while not connected.
        self.users_version: int | None = None
        self.has_failed = False
        self.is_absent = False  # Nothing listened at the last try.
        # The other shard wants keyspace events; assumed until it says otherwise.
        self.wants_events = True
        # The other shard knows that this one wants keyspace events.
        self.sends_events = False

        self._id = shard_id
        self._users = users
        self._preamble = preamble
        self._certificates = certificates
        self._on_answer = on_answer
        self._loop = asyncio.get_running_loop()
        self._address: tuple[str, int] | None = None
        self._is_local = False

        self._waiting: deque[Published] = deque()
        self._waiting_bytes = 0
        self._is_sending = False
        self._wake: asyncio.Future[None] = self._loop.create_future()

        self._last_answer_s = self._loop.time()
        # When the first unanswered frame or attempt to connect began.
        self._waiting_since_s: float | None = None
        self._is_down = False
        self._log_overflow_s = 0.0
        self._task: asyncio.Task[None] | None = None

    @property
    def is_drained(self) -> bool:
        return self.users_version is None or not (self._waiting or self._is_sending)

    @property
    def silent_s(self) -> float:
        """How long this shard has been waiting for the other's answer."""
        return (
            0.0
            if self._waiting_since_s is None
            else self._loop.time() - self._waiting_since_s
        )

    @property
    def is_down(self) -> bool:
        return self.silent_s >= _DOWN_S

    def _expect_answer(self) -> None:
        if self._waiting_since_s is None:
            self._waiting_since_s = self._loop.time()

    def follow(self, address: tuple[str, int] | None, *, is_local: bool) -> None:
        """Connect to the primary at ``address``, or with None wait for an address.

        ``is_local`` says that the primary runs on this node.
        """
        self._is_local = is_local
        if self._task is None or address != self._address:
            self.close()
            self._address = address
            self._task = self._loop.create_task(self._run())

    def close(self) -> None:
        if self._task is not None:
            self._task.cancel()

    def send(self, message: Published) -> None:
        if self._is_down or (not self.wants_events and is_event_channel(message[0])):
            return
        if self._waiting_bytes + size_bytes(message) <= BUFFER_BYTES_MAX:
            self._waiting.append(message)
            self._waiting_bytes += size_bytes(message)
            self.wake()
        else:
            self.log_overflow()

    def log_overflow(self) -> None:
        if self._loop.time() >= self._log_overflow_s:
            self._log_overflow_s = self._loop.time() + _LOG_EVERY_S
            log_line(
                f"shard {self._id} misses published messages: too many wait for it"
            )

    def wake(self) -> None:
        if not self._wake.done():
            self._wake.set_result(None)

    async def _run(self) -> None:
        while True:
            self.users_version = None
            self._expect_answer()
            try:
                if self._address is None:
                    self.is_absent = True
                else:
                    await self._connect(*self._address)
            except (OSError, Refused) as error:  # OSError includes TimeoutError.
                self.is_absent = isinstance(error, ConnectionRefusedError)

            self.users_version, self.has_failed = None, True
            self._on_answer(None)

            if not self._is_down and self._loop.time() > self._last_answer_s + _DOWN_S:
                self._is_down, self._waiting_bytes = True, 0
                self._waiting.clear()
                log_line(
                    f"shard {self._id} does not answer: published messages and changes"
                    " of users do not pass between it and this shard"
                )
            await asyncio.sleep(_RETRY_S)

    async def _connect(self, host: str, port: int) -> None:
        async with asyncio.timeout(_CONNECT_S):
            certificates, sock = self._certificates, None
            if certificates is not None and self._is_local:
                sock = connect_local(
                    host, port, can_use_tls=certificates.work_for_links
                )
            if sock is not None:
                connection = await asyncio.open_connection(sock=sock)
                certificates = None
            else:
                connection = await asyncio.open_connection(host, port)

            self.is_absent = False
            reader, writer = await open_link(connection, self._preamble, certificates)

        try:
            while True:
                await self._exchange(reader, writer.write)
        finally:
            writer.transport.abort()

    async def _exchange(self, reader: Reader, write: Callable[[bytes], None]) -> None:
        """Wait for a reason to send, send a frame, and take the answer."""
        # Start reading before sending: the read fails if the connection has closed, and
        # then no message is lost by writing to it.
        answer = self._loop.create_task(read_frame(reader))
        try:
            if self.users_version is not None and not self._waiting:
                await asyncio.wait(
                    (answer, self._wake),
                    timeout=_HEARTBEAT_S,
                    return_when=asyncio.FIRST_COMPLETED,
                )
            self._wake = self._loop.create_future()

            # Nothing was asked yet, so the connection has closed or is out of step.
            if answer.done():
                answer.result()
                raise ConnectionResetError

            messages, by_slot = self._pop_messages()
            sent = self._users.frame_for(self.users_version, messages)
            self._expect_answer()
            self._is_sending = True
            self.sends_events &= sent.wants_events
            write(bytes(sent._replace(shard_messages=by_slot)))

            async with asyncio.timeout(_ANSWER_S):
                frame = await answer
        finally:
            self._is_sending = False
            answer.cancel()

        if self.users_version is None and frame.users_version < self._users.version:
            self.wake()
        self.sends_events = sent.wants_events
        self._users.take(frame)
        self.users_version, self._last_answer_s = frame.users_version, self._loop.time()
        self._waiting_since_s = None
        self._on_answer(frame)

        if self._is_down:
            self._is_down = False
            log_line(f"shard {self._id} answers again", "info")

    def _pop_messages(self) -> tuple[list[bytes], list[bytes]]:
        """Pop one frame's messages: those of plain channels, and of shard channels."""
        words: list[bytes] = []
        by_slot: list[bytes] = []
        stop_at_bytes = self._waiting_bytes - _FRAME_BYTES
        while self._waiting and self._waiting_bytes > stop_at_bytes:
            message = self._waiting.popleft()
            self._waiting_bytes -= size_bytes(message)
            (by_slot if is_by_slot(message) else words).extend(message[:2])
        return words, by_slot
