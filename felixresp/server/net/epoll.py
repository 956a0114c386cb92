"""Sockets under one epoll, which also watches all that asyncio waits for.

asyncio's own transports cost several microseconds of Python an event. Here one
turn asks the kernel, reads every socket that has something, and ends with
the commit that all of its replies wait for. Each socket is to its connection what
an asyncio.Transport would be, so that one does not know the difference; where the
system has no epoll, asyncio's own transports serve instead.
"""

from __future__ import annotations

import fcntl
import os
import select
import socket
import sys
import termios
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from felixresp.build_info import COMPILED
from felixresp.commands.ports import port_in, speaks_tls
from felixresp.log import log_exception
from felixresp.server.net.output import Transport
from felixresp.server.tls.handshakes import Handshakes
from felixresp.server.tls.session import TLSSession

if COMPILED:
    from felixresp import native

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection
    from felixresp.server.net.event_loop import Loop
    from felixresp.server.server import Server


AVAILABLE = hasattr(select, "epoll")

_READ_BYTES: Final = 64 * 1024
_EVENTS_MAX: Final = 256  # They share one time, so they must be few.
_LOOKS_MAX: Final = 8  # Before its commit, a turn asks the kernel so often for more.
# Python has up to 512 bytes at hand, but has to ask for more. They hold 479 bytes that
# are read: as long as these are enough, no more is taken.
_READ_BYTES_FEW: Final = 479
_ACCEPTS_MAX = 64  # A turn accepts this many from each listener.
_LAST_READS_MAX = 64  # Who closes reads away this often what came too late.
_CATCH_UP_MS: Final = 1000  # What is due waits no longer for what came before it.
_PAUSE_S = 0.1  # A listener pauses this long when the system has no room.
_HIGH_WATER_BYTES = 64 * 1024
_LOW_WATER_BYTES = 16 * 1024

# These do what the socket's methods do, for less.
_receive: Final[Callable[[int, int], bytes]] = native.receive if COMPILED else os.read
_send: Final[Callable[[int, bytes | bytearray | memoryview], int]] = (
    native.transmit if COMPILED else os.write
)

# These are select.EPOLLIN and select.EPOLLOUT, which some systems do not have.
_IN: Final = 1
_OUT: Final = 4


class Sockets:
    """Listens, accepts, and runs the turns.

    ``asked`` is set when asyncio's ready calls or timers may have changed.
    """

    def __init__(self, loop: Loop, server: Server) -> None:
        self.loop = loop
        self.asked = False
        self.idle_ms = 0  # There was nothing to do for so long.
        self._server = server
        self.epoll = select.epoll()
        self._wait = native.wait if COMPILED else select.epoll.poll
        # What these had sent by then is served before anything ends by its time.
        self._owed: dict[Connection, int] = {}
        self._owed_ms = self._caught_up_ms = 0
        self.transports: list[SocketTransport | None] = []  # Descriptors are the index.
        self._listeners: dict[int, socket.socket] = {}
        self._handshakes: Handshakes | None = None  # There are some where TLS is on.
        if server.certificates is not None:
            self._handshakes = Handshakes(server, server.certificates, self._admit)
        self._asyncio_fd = loop.selector.fileno()
        self.epoll.register(self._asyncio_fd, _IN)
        loop.selector.sockets = self

    def listen(self, listeners: Sequence[socket.socket]) -> None:
        for listener in listeners:
            listener.setblocking(False)
            self._listeners[listener.fileno()] = listener
            self.epoll.register(listener.fileno(), _IN)

    def stop_listening(self) -> None:
        for fd, listener in self._listeners.items():
            self.epoll.unregister(fd)
            listener.close()
        self._listeners.clear()
        if self._handshakes is not None:
            self._handshakes.close()

    def close(self) -> None:
        self.stop_listening()
        self.loop.selector.sockets = None
        self.epoll.close()

    def run_turns(self, timeout_s: float | None) -> bool:
        """Until asyncio has something to do: True when it is a descriptor."""
        server, epoll, wait = self._server, self.epoll, self._wait
        now_ms = server.clock.now_ms()
        due_ms = 0.0 if timeout_s is None else now_ms + timeout_s * 1000
        self.asked = False
        while events := wait(epoll, timeout_s, _EVENTS_MAX):
            try:
                server.begin_turn(len(events) == 1)
                self.idle_ms += server.now_ms - now_ms
                asyncio_has = self._serve(events)
                if 1 < len(events) < _EVENTS_MAX:
                    self._serve_latecomers()
                server.end_turn()
                if asyncio_has:
                    return True
            except Exception:  # The loop of asyncio would go on too.
                log_exception()
            if self.asked:
                return False
            now_ms = server.clock.now_ms()  # A commit may have taken long.
            if timeout_s is not None:
                timeout_s = (due_ms - now_ms) / 1000
                if timeout_s <= 0:
                    return False
        self.idle_ms += server.clock.now_ms() - now_ms
        return False

    def catch_up(self, now_ms: int) -> int:
        """Serve all that had arrived by now, also from clients that are not accepted
        yet; returns the time until which that is done. Where it is much, it is done in
        the turns that follow, and the next call sees how far they came: nobody else
        waits for it. Nor does what is due wait long for who sends without end."""
        if not self._owed:
            self._owed_ms = now_ms
            self._look_who_is_owed()
        late = now_ms >= self._owed_ms + _CATCH_UP_MS
        self._owed = {
            connection: received_bytes
            for connection, received_bytes in self._owed.items()
            if not late and not connection.has_served(received_bytes)
        }
        if not self._owed:
            self._caught_up_ms = now_ms if late else self._owed_ms
        return self._caught_up_ms

    def _look_who_is_owed(self) -> None:
        """Note how much each client had sent, and give everyone a turn."""
        events = self._poll_all()
        if any(fd in self._listeners for fd, _ in events):
            # Linux queues one connection more than the backlog.
            queued_max = max(self._server.settings.tcp_backlog, 1) + 1
            for listener in list(self._listeners.values()):
                self._accept(listener, queued_max)
            events = self._poll_all()
        events = [event for event in events if self._transport_of(event[0])]
        owed = {c: c.received_bytes for c in self._server.in_line}
        for fd, _ in events:
            if transport := self._transport_of(fd):
                connection = transport.connection
                owed[connection] = connection.received_bytes + _unread_bytes(fd)
        self._owed = owed
        for start in range(0, len(events), _EVENTS_MAX):
            part = events[start : start + _EVENTS_MAX]
            self._server.begin_turn(len(part) == 1)
            self._serve(part, all_read=False)
            self._server.end_turn()
        if self._server.in_line:
            self._server.take_turns()

    def _transport_of(self, fd: int) -> SocketTransport | None:
        return self.transports[fd] if fd < len(self.transports) else None

    def _poll_all(self) -> list[tuple[int, int]]:
        return self.epoll.poll(0, len(self.transports) + len(self._listeners) + 1)

    def _serve(self, events: list[tuple[int, int]], *, all_read: bool = True) -> bool:
        """The turn has begun. Whether one of them is asyncio's. ``all_read``: no socket
        has more than they tell of, unless they are many."""
        asyncio_has = False
        server = self._server
        polled_ms, turn = server.now_ms, server.turn
        transports = self.transports
        for fd, event in events:  # Read first, so that no command's time has a read.
            # This is _transport_of(), without the call, which plain Python feels.
            transport = transports[fd] if fd < len(transports) else None
            if transport is not None and event == _IN:
                transport.receive()
        for fd, event in events:
            transport = self._transport_of(fd)
            began_ns, turn.ended_ns = turn.ended_ns, 0
            try:
                if transport is None:
                    if fd == self._asyncio_fd:
                        asyncio_has = True
                    elif fd in self._listeners:
                        self._accept(self._listeners[fd])
                        all_read = False  # Whoever came may have sent something.
                elif event == _IN:
                    transport.hand_on(began_ns)
                else:
                    transport.handle(event)
            except Exception:  # One client's failure is not the others'.
                log_exception()
                if transport is not None:
                    transport.abort()
        if all_read and len(events) < _EVENTS_MAX and not server.in_line:
            server.partition.keyspace.ledger.caught_up_ms = polled_ms
        return asyncio_has

    def _serve_latecomers(self) -> None:
        """What has arrived while the others were served shares their commit: otherwise
        it would wait for that one, and then for its own. Nobody is waited for."""
        server = self._server
        committer = server.partition.committer
        for _ in range(_LOOKS_MAX):
            if not committer.takes_more or server.in_line or server.turn_is_long:
                return
            server.turn.send()
            events = self._wait(self.epoll, 0, _EVENTS_MAX)
            events = [event for event in events if self._is_latecomer(event[0])]
            if not events:
                return
            server.renew_turn()
            self._serve(events, all_read=False)

    def _is_latecomer(self, fd: int) -> bool:
        """Who waits for a reply has had its share. And were the end of its input read
        now, it would not get the entries that it was handed."""
        transport = self._transport_of(fd)
        return transport is not None and transport.connection.output.empty

    def _accept(self, listener: socket.socket, at_most: int = _ACCEPTS_MAX) -> None:
        settings, handshakes = self._server.settings, self._handshakes
        port = port_in(listener.getsockname())
        if not speaks_tls(settings, port):
            handshakes = None
        for _ in range(at_most):
            try:
                sock, _ = listener.accept()
            except (BlockingIOError, ConnectionAbortedError):
                return
            except OSError:  # Descriptors ran out, or memory for buffers.
                self._pause_accepts(listener)
                return
            try:
                sock.setblocking(False)
                if port:  # A Unix socket has none.
                    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            except OSError:  # The client is gone already.
                sock.close()
                continue
            if handshakes is not None:
                handshakes.take(sock)
            elif self._admit(sock):  # It was refused: first its descriptor is freed.
                return

    def _admit(self, sock: socket.socket, tls: TLSSession | None = None) -> bool:
        """Make a connection of it; whether that is closed already."""
        self.transports += [None] * (sock.fileno() + 1 - len(self.transports))
        try:
            connection = self._server.make_connection()
            return SocketTransport(self, sock, connection, tls).is_closing()
        except OSError:  # The client is gone already.
            self.transports[sock.fileno()] = None
            sock.close()
            return False

    def _pause_accepts(self, listener: socket.socket) -> None:
        """Those that wait are tried later: the epoll would speak of them at once."""
        self.epoll.modify(listener.fileno(), 0)
        self.loop.call_later(_PAUSE_S, self._accept_again, listener)

    def _accept_again(self, listener: socket.socket) -> None:
        if listener.fileno() in self._listeners:
            self.epoll.modify(listener.fileno(), _IN)


class SocketTransport(Transport):
    """One socket; calls its connection as asyncio's transports do."""

    __deletable__ = ("connection",)  # This allows it in the compiled core.

    def __init__(
        self,
        sockets: Sockets,
        sock: socket.socket,
        connection: Connection,
        tls: TLSSession | None,
    ) -> None:
        self._sockets = sockets
        self._socket = sock
        self._fd = sock.fileno()
        self._room_bytes = _READ_BYTES_FEW  # It grows once the client sends more.
        self.connection = connection
        self._tls = tls
        self._received: bytes | None = None  # The end of its input is b"".
        self._unsent = bytearray()
        self._sent_bytes = 0
        self._events = _IN
        self._closing = self._lost = False
        self._paused = False
        sockets.transports[self._fd] = self
        sockets.epoll.register(self._fd, _IN)
        connection.connection_made(self)
        if tls is not None:
            self._open(b"")  # Its first request may have come with its handshake.

    # --- what the epoll says

    def receive(self) -> None:
        if not self._events & _IN:
            return  # It was paused after the kernel had told us.
        try:
            data = _receive(self._fd, self._room_bytes)
            if len(data) == _READ_BYTES_FEW:
                data += self._read_more()
            self._received = data
        except (BlockingIOError, InterruptedError):
            pass
        except OSError as error:
            self._lose(error)
        except Exception:  # One client's failure is not the others'.
            log_exception()
            self.abort()

    def hand_on(self, began_ns: int) -> None:
        """What was received. ``began_ns`` is the time now, or 0."""
        data, self._received = self._received, None
        if data is None or self._closing:
            return
        if not data:
            self._end_input()
        elif self._tls is not None:
            self._open(data)
        else:
            self.connection.data_received(data, began_ns)

    def _end_input(self) -> None:
        if self.connection.eof_received():
            self.pause_reading()
        else:
            self.close()

    def _open(self, sealed: bytes) -> None:
        """Take what came through the tunnel. Bytes count as they came."""
        tls, connection = self._tls, self.connection
        assert tls is not None
        try:
            data = tls.open(sealed)
        except OSError as error:
            self.write(b"")  # It may say why.
            self._lose(error)
            return
        if tls.must_send:
            self.write(b"")
        if sealed:
            connection.received_bytes += len(sealed) - len(data)
        if data:
            connection.data_received(data)
        if tls.ended and not self._closing:
            self._end_input()

    def _read_more(self) -> bytes:
        """What came together is one turn's work, and done though its client is gone."""
        self._room_bytes = _READ_BYTES
        try:
            return _receive(self._fd, _READ_BYTES)
        except OSError:  # There is no more; an end is told again.
            return b""

    def handle(self, event: int) -> None:
        """Anything but plain readability."""
        if event & _OUT:
            self._send_rest()
        if event & ~_OUT and not self._lost:
            if self._events & _IN:
                self.receive()
                self.hand_on(0)
            elif event & (select.EPOLLHUP | select.EPOLLERR):
                self._lose(ConnectionResetError())

    # --- what a connection asks of it

    def write(self, data: bytes) -> None:
        if self._tls is not None:
            data = self._tls.seal(data)
        if self._unsent:
            self._unsent += data
        else:
            try:
                sent = _send(self._fd, data)
            except (BlockingIOError, InterruptedError):
                sent = 0
            except OSError as error:
                self._lose(error)
                return
            self._sent_bytes += sent
            if sent == len(data):
                return
            self._unsent += memoryview(data)[sent:]
            self._watch(self._events | _OUT)
        if len(self._unsent) > _HIGH_WATER_BYTES and not self._paused:
            self._paused = True
            self.connection.pause_writing()

    def close(self) -> None:
        """Close once everything written has left."""
        if not self._closing:
            if self._tls is not None:
                self._tls.end()
                self.write(b"")
            self._closing = True
            if self._unsent:
                self.pause_reading()
            else:
                self._part()

    def abort(self) -> None:
        self._lose(None)

    def is_closing(self) -> bool:
        return self._closing

    def pause_reading(self) -> None:
        self._watch(self._events & ~_IN)

    def resume_reading(self) -> None:
        if not self._closing:
            self._watch(self._events | _IN)

    def get_write_buffer_size(self) -> int:
        return len(self._unsent)

    def sent_bytes(self) -> int:
        return self._sent_bytes

    def get_extra_info(self, name: str) -> Any:
        try:
            match name:
                case "socket":
                    return self._socket
                case "peername":
                    return self._socket.getpeername()
                case "sockname":
                    return self._socket.getsockname()
                case _:
                    pass
        except OSError:
            pass
        return None

    # ---

    def _send_rest(self) -> None:
        try:
            sent = _send(self._fd, self._unsent)
        except (BlockingIOError, InterruptedError):
            return
        except OSError as error:
            self._lose(error)
            return
        self._sent_bytes += sent
        del self._unsent[:sent]
        if not self._unsent:
            self._watch(self._events & ~_OUT)
            if self._closing:
                self._part()
                return
        if self._paused and len(self._unsent) <= _LOW_WATER_BYTES:
            self._paused = False
            self.connection.resume_writing()

    def _part(self) -> None:
        """All has left. If input were unread, the kernel would tell the client of an
        error, which may overtake the last replies."""
        with suppress(OSError):
            for _ in range(_LAST_READS_MAX):
                if not _receive(self._fd, _READ_BYTES):
                    break
        self._lose(None)

    def _watch(self, events: int) -> None:
        if events != self._events and not self._lost:
            self._events = events
            self._sockets.epoll.modify(self._fd, events)

    def _lose(self, error: Exception | None) -> None:
        """Forget the socket; the protocol is told when its caller is done."""
        if self._lost:
            return
        self._closing = self._lost = True
        self._sockets.transports[self._fd] = None
        self._unsent = bytearray()  # It may be large, so it is freed at once.
        self._sockets.epoll.unregister(self._fd)
        self._sockets.loop.call_soon(self._finish, error)

    def _finish(self, error: Exception | None) -> None:
        self.connection.connection_lost(error)
        del self.connection  # They would hold each other.
        self._socket.close()
        self._fd = -1  # The number may soon be another client's.


def _unread_bytes(fd: int) -> int:
    """What the kernel has received for it."""
    return int.from_bytes(fcntl.ioctl(fd, termios.FIONREAD, bytes(4)), sys.byteorder)
