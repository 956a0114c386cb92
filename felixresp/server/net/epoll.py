"""The epoll loop that serves client sockets, and also watches asyncio's descriptors.

asyncio's own transports cost several microseconds of Python per event. Here one turn
polls, reads every ready socket, and ends with one group commit for all its replies.
SocketTransport has the interface of asyncio.Transport, so connections work with either;
on systems without epoll, asyncio's transports are used.
"""

from __future__ import annotations

import os
import select
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from felixresp.build_info import COMPILED
from felixresp.commands.ports import port_in, speaks_tls
from felixresp.log import log_exception
from felixresp.server.net.output import Transport
from felixresp.server.net.unread_input import unread_bytes
from felixresp.server.tls.handshakes import Handshakes
from felixresp.server.tls.session import TLSSession

if COMPILED:
    from felixresp import native

if TYPE_CHECKING:
    from asyncio import Handle

    from felixresp.commands.context import Client
    from felixresp.server.net.connection import Connection
    from felixresp.server.net.event_loop import Loop
    from felixresp.server.server import Server


AVAILABLE = hasattr(select, "epoll")

_READ_BYTES: Final = 64 * 1024
_EVENTS_MAX: Final = 256  # Kept small, as one turn's events share one clock reading.
# Further polls in one turn, so that more requests share its commit.
_EXTRA_POLLS_MAX: Final = 8
# The largest read whose bytes object fits pymalloc's 512 bytes and so avoids malloc.
# Reads have this size until a client sends more at once.
_SMALL_READ_BYTES: Final = 479
_ACCEPTS_MAX = 64  # Per listener and turn.
_DISCARD_READS_MAX = 64  # Reads of leftover input before a close.
_CATCH_UP_MS: Final = 1000  # The longest that earlier input may delay a timeout.
_ACCEPT_PAUSE_S = 0.1  # How long accepting pauses after descriptors or memory ran out.
_HIGH_WATER_BYTES = 64 * 1024
_LOW_WATER_BYTES = 16 * 1024

# Cheaper than the socket's recv() and send() methods.
_receive: Final[Callable[[int, int], bytes]] = native.receive if COMPILED else os.read
_send: Final[Callable[[int, bytes | bytearray | memoryview], int]] = (
    native.transmit if COMPILED else os.write
)

# select.EPOLLIN and select.EPOLLOUT, which some systems do not define.
_IN: Final = 1
_OUT: Final = 4


class Sockets:
    """Listens, accepts clients, and runs the turns.

    ``wakeup_requested`` is set when asyncio's callbacks or timers may have changed.
    """

    def __init__(self, loop: Loop, server: Server) -> None:
        self.loop = loop
        self.wakeup_requested = False
        self.idle_ms = 0  # Total time spent waiting for events.
        self._server = server
        self.traffic = server.traffic
        self.epoll = select.epoll()
        self._wait = native.wait if COMPILED else select.epoll.poll

        # Input offset per client that must be served before timeouts may fire.
        self._catch_up_to: dict[Connection, int] = {}
        self._catch_up_began_ms = self._caught_up_ms = 0

        self.transports: list[SocketTransport | None] = []  # Indexed by descriptor.
        self._listeners: dict[int, socket.socket] = {}
        # Listeners that are out of epoll for a moment.
        self._paused_listeners: set[int] = set()
        self._handshakes: Handshakes | None = None  # Set if TLS is on.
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
            if fd not in self._paused_listeners:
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
        """Run turns until asyncio has work; return True if a descriptor of its own is
        ready."""
        server, epoll, wait = self._server, self.epoll, self._wait
        now_ms = server.clock.now_ms()
        due_ms = 0.0 if timeout_s is None else now_ms + timeout_s * 1000
        self.wakeup_requested = False

        while events := wait(epoll, timeout_s, _EVENTS_MAX):
            try:
                server.begin_turn(len(events) == 1)
                self.idle_ms += server.now_ms - now_ms
                asyncio_ready = self._serve(events)
                if 1 < len(events) < _EVENTS_MAX:
                    self._extend_group_commit()
                # Ending the turn commits its changes, and then sends the replies that
                # waited.
                server.end_turn()
                if asyncio_ready:
                    return True
            except Exception:  # asyncio's loop would log it and continue too.
                log_exception()

            if self.wakeup_requested:
                return False
            now_ms = server.clock.now_ms()  # A commit may have taken long.
            if timeout_s is not None:
                timeout_s = (due_ms - now_ms) / 1000
                if timeout_s <= 0:
                    return False

        self.idle_ms += server.clock.now_ms() - now_ms
        return False

    def catch_up(self, now_ms: int) -> int:
        """Serve the input that arrived before ``now_ms``; return the time up to which
        all input has been served.

        This includes clients that are not accepted yet. A large amount is spread over
        the following turns, so that other clients do not wait, and the next call checks
        the progress. A client that never stops sending delays timeouts by at most
        _CATCH_UP_MS.
        """
        if not self._catch_up_to:
            self._catch_up_began_ms = now_ms
            self._begin_catch_up()

        late = now_ms >= self._catch_up_began_ms + _CATCH_UP_MS
        self._catch_up_to = {
            connection: received_bytes
            for connection, received_bytes in self._catch_up_to.items()
            if not late and not connection.has_served(received_bytes)
        }

        if not self._catch_up_to:
            self._caught_up_ms = now_ms if late else self._catch_up_began_ms
        return self._caught_up_ms

    def _begin_catch_up(self) -> None:
        """Record how much each client has sent so far, and give each a turn."""
        events = self._poll_all()
        if any(fd in self._listeners for fd, _ in events):
            # Linux queues one connection more than the backlog.
            queued_max = max(self._server.settings.tcp_backlog, 1) + 1
            for listener in list(self._listeners.values()):
                self._accept(listener, queued_max)
            events = self._poll_all()

        events = [event for event in events if self._transport_of(event[0])]
        offsets = {c: c.received_bytes for c in self._server.ready_queue}
        for fd, _ in events:
            if transport := self._transport_of(fd):
                connection = transport.connection
                offsets[connection] = connection.received_bytes + unread_bytes(fd)
        self._catch_up_to = offsets

        for start in range(0, len(events), _EVENTS_MAX):
            part = events[start : start + _EVENTS_MAX]
            self._server.begin_turn(len(part) == 1)
            self._serve(part, all_read=False)
            self._server.end_turn()
        if self._server.ready_queue:
            self._server.take_turns()

    def buffer_input(self, caller: Client) -> Sequence[Connection]:
        """While a script of ``caller`` runs: accept clients, and read input without
        running it. Returns the other connections that have input."""
        server = self._server

        readable = {fd for fd, event in self._poll_all() if event & _IN}
        for fd in readable & self._listeners.keys():
            self._accept(self._listeners[fd], in_script=True)
        if self._handshakes is not None:
            self._handshakes.polled.advance()

        found = []
        for fd, transport in enumerate(self.transports):
            if transport is None or transport.connection is caller:
                continue
            connection = transport.connection
            if not connection.blocked and (fd in readable or transport.has_input):
                connection.defer_input()
                # A connection in the ready queue only buffers new input, and does not
                # run it.
                server.ready(connection)
                if not transport.has_input:
                    transport.receive()
                transport.deliver_input(0)
            if connection.busy:
                found.append(connection)
        return found

    def _transport_of(self, fd: int) -> SocketTransport | None:
        return self.transports[fd] if fd < len(self.transports) else None

    def _poll_all(self) -> list[tuple[int, int]]:
        return self.epoll.poll(0, len(self.transports) + len(self._listeners) + 1)

    def _serve(self, events: list[tuple[int, int]], *, all_read: bool = True) -> bool:
        """Handle events within a turn; return whether asyncio's descriptor is ready.

        ``all_read`` says that the events cover all pending input, unless the list is
        full.
        """
        asyncio_ready = False
        server = self._server
        polled_ms, turn = server.now_ms, server.turn
        transports = self.transports

        # Read first, so that reads do not count as command time.
        for fd, event in events:
            # _transport_of(), inlined: the call is measurable in plain Python.
            transport = transports[fd] if fd < len(transports) else None
            if transport is not None and event == _IN:
                transport.receive()

        for fd, event in events:
            transport = self._transport_of(fd)
            began_ns, turn.ended_ns = turn.ended_ns, 0
            try:
                if transport is None:
                    if fd == self._asyncio_fd:
                        asyncio_ready = True
                    elif fd in self._listeners:
                        self._accept(self._listeners[fd])
                        all_read = False  # A new client may have sent something.
                elif event == _IN:
                    transport.deliver_input(began_ns)
                else:
                    transport.handle(event)
            except Exception:  # One client's failure must not affect the others.
                log_exception()
                if transport is not None:
                    transport.abort()

        # If all input from before the poll has run, no ack is left unread, so claims
        # that were due by then may expire.
        if all_read and len(events) < _EVENTS_MAX and not server.ready_queue:
            server.dataset.keyspace.ledger.caught_up_ms = polled_ms
        return asyncio_ready

    def _extend_group_commit(self) -> None:
        """Poll again without blocking, so that requests that just arrived share this
        fsync instead of waiting for it and then for their own."""
        server = self._server
        committer = server.dataset.committer
        for _ in range(_EXTRA_POLLS_MAX):
            if not committer.can_extend or server.ready_queue or server.turn_overdue:
                return

            server.turn.send()
            events = self._wait(self.epoll, 0, _EVENTS_MAX)
            events = [event for event in events if self._may_join_commit(event[0])]
            if not events:
                return

            server.renew_turn()
            self._serve(events, all_read=False)

    def _may_join_commit(self, fd: int) -> bool:
        """Whether this client's new input may be read before the due commit.

        Only a client with no pending reply may join. The others have had their share,
        and reading their EOF now would lose the entries just delivered to them.
        """
        transport = self._transport_of(fd)
        return transport is not None and transport.connection.output.empty

    def _accept(
        self,
        listener: socket.socket,
        at_most: int = _ACCEPTS_MAX,
        in_script: bool = False,
    ) -> None:
        settings, handshakes = self._server.settings, self._handshakes
        port = port_in(listener.getsockname())
        if not speaks_tls(settings, port):
            handshakes = None

        for _ in range(at_most):
            try:
                sock, _ = listener.accept()
            except BlockingIOError, ConnectionAbortedError:
                return
            except OSError:
                # Out of descriptors or memory, or ClientPorts has stopped the socket
                # from listening.
                self._pause_accepts(listener)
                return

            try:
                sock.setblocking(False)
                if port:  # A Unix socket has no port.
                    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            except OSError:  # The client is gone already.
                sock.close()
                continue

            if handshakes is not None:
                handshakes.start(sock, in_script=in_script)
            elif self._admit(sock):
                # The client was refused. Let its descriptor be freed before the next
                # accept.
                return

    def _admit(self, sock: socket.socket, tls: TLSSession | None = None) -> bool:
        """Create a connection for the socket; return whether it was refused."""
        self.transports += [None] * (sock.fileno() + 1 - len(self.transports))
        try:
            connection = self._server.make_connection()
            return SocketTransport(self, sock, connection, tls).is_closing()
        except OSError:  # The client is gone already.
            self.transports[sock.fileno()] = None
            sock.close()
            return False

    def _pause_accepts(self, listener: socket.socket) -> None:
        """Take the listener out of epoll for a moment.

        Otherwise epoll would report its pending clients again at once. An empty event
        mask is not enough: epoll still reports a socket that has stopped listening.
        """
        fd = listener.fileno()
        if fd not in self._paused_listeners:
            self._paused_listeners.add(fd)
            self.epoll.unregister(fd)
            self.loop.call_later(_ACCEPT_PAUSE_S, self._resume_accepts, fd)

    def _resume_accepts(self, fd: int) -> None:
        self._paused_listeners.remove(fd)
        if fd in self._listeners:
            self.epoll.register(fd, _IN)


class SocketTransport(Transport):
    """One client socket; calls its connection as an asyncio transport would."""

    __deletable__ = ("connection",)  # mypyc needs this to allow `del`.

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
        self._read_size = _SMALL_READ_BYTES  # Grows once the client sends more.
        self.connection = connection
        self._tls = tls

        # Input that is not delivered yet; b"" is EOF.
        self._received: bytes | None = None
        self._unsent = bytearray()
        self._sent_bytes = 0
        self._events = _IN
        self._closing = self._lost = False
        self._paused = False
        self._finishing: Handle | None = None

        sockets.transports[self._fd] = self
        sockets.epoll.register(self._fd, _IN)
        connection.connection_made(self)
        if tls is not None:
            self._decrypt(b"")  # A request may have come with the handshake.

    # --- epoll events

    @property
    def has_input(self) -> bool:
        """Whether input was read and is not delivered yet."""
        return self._received is not None

    def receive(self) -> None:
        if not self._events & _IN:
            return  # Reading was paused after the event was reported.

        try:
            data = _receive(self._fd, self._read_size)
            if len(data) == _SMALL_READ_BYTES:
                data += self._read_more()
            self._received = data
        except BlockingIOError, InterruptedError:
            pass
        except OSError as error:
            self._disconnect(error)
        except Exception:  # One client's failure must not affect the others.
            log_exception()
            self.abort()

    def deliver_input(self, began_ns: int) -> None:
        """Pass the received bytes to the connection. ``began_ns`` is the current time,
        or 0."""
        data, self._received = self._received, None
        if data is None:
            return

        if self._closing:
            if not data:
                self.pause_reading()
        elif not data:
            self._end_input()
        elif self._tls is not None:
            self._decrypt(data)
        else:
            self.connection.data_received(data, began_ns)

    def _end_input(self) -> None:
        if self.connection.eof_received():
            self.pause_reading()
        else:
            self.close()

    def _decrypt(self, ciphertext: bytes) -> None:
        """Decrypt TLS input for the connection. Statistics count the wire's bytes."""
        tls, connection = self._tls, self.connection
        assert tls is not None

        try:
            data = tls.decrypt(ciphertext)
        except OSError as error:
            self.write(b"")  # Send the TLS alert, if there is one.
            self._disconnect(error)
            return

        if tls.must_send:
            self.write(b"")
        if ciphertext:
            connection.received_bytes += len(ciphertext) - len(data)
            self._sockets.traffic.received_bytes += len(ciphertext) - len(data)

        if data:
            connection.data_received(data)
        if tls.ended and not self._closing:
            self._end_input()

    def _read_more(self) -> bytes:
        """Read the rest in the same turn, so that requests sent together run even if
        the client has disconnected since."""
        self._read_size = _READ_BYTES
        try:
            return _receive(self._fd, _READ_BYTES)
        except OSError:  # No more data; epoll will report a disconnect again.
            return b""

    def handle(self, event: int) -> None:
        """Handle any event other than plain readability."""
        if event & _OUT:
            self._send_rest()
        if event & ~_OUT and not self._lost:
            if self._events & _IN:
                self.receive()
                self.deliver_input(0)
            elif event & (select.EPOLLHUP | select.EPOLLERR):
                self._disconnect(ConnectionResetError())

    # --- the transport interface

    def write(self, data: bytes) -> None:
        if self._tls is not None:
            data = self._tls.encrypt(data)

        if self._unsent:
            self._unsent += data
        else:
            try:
                sent = _send(self._fd, data)
            except BlockingIOError, InterruptedError:
                sent = 0
            except OSError as error:
                self._disconnect(error)
                return

            self._sent_bytes += sent
            self._sockets.traffic.sent_bytes += sent
            if sent == len(data):
                return
            self._unsent += memoryview(data)[sent:]
            self._set_events(self._events | _OUT)

        if len(self._unsent) > _HIGH_WATER_BYTES and not self._paused:
            self._paused = True
            self.connection.pause_writing()

    def close(self) -> None:
        """Close once all written data is sent. Input is discarded meanwhile: the client
        may not read before it has sent everything."""
        if not self._closing:
            if self._tls is not None:
                self._tls.end()
                self.write(b"")
            self._closing = True
            if not self._unsent:
                self._close_gracefully()

    def abort(self) -> None:
        self._disconnect(None)

    def is_closing(self) -> bool:
        return self._closing

    def pause_reading(self) -> None:
        self._set_events(self._events & ~_IN)

    def resume_reading(self) -> None:
        if not self._closing:
            self._set_events(self._events | _IN)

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
                case "peercert" if self._tls is not None:
                    return self._tls.peer_certificate
                case _:
                    pass
        except OSError:
            pass
        return None

    # --- internals

    def _send_rest(self) -> None:
        try:
            sent = _send(self._fd, self._unsent)
        except BlockingIOError, InterruptedError:
            return
        except OSError as error:
            self._disconnect(error)
            return

        self._sent_bytes += sent
        self._sockets.traffic.sent_bytes += sent
        del self._unsent[:sent]

        if not self._unsent:
            self._set_events(self._events & ~_OUT)
            if self._closing:
                self._close_gracefully()
                return

        if self._paused and len(self._unsent) <= _LOW_WATER_BYTES:
            self._paused = False
            self.connection.resume_writing()

    def _close_gracefully(self) -> None:
        """Discard unread input, then close. With input unread the kernel would send a
        reset, which can overtake the last replies."""
        with suppress(OSError):
            for _ in range(_DISCARD_READS_MAX):
                if not _receive(self._fd, _READ_BYTES):
                    break
        self._disconnect(None)

    def _set_events(self, events: int) -> None:
        if events != self._events and not self._lost:
            self._events = events
            self._sockets.epoll.modify(self._fd, events)

    def _disconnect(self, error: Exception | None) -> None:
        """Unregister the socket; notify the connection once the caller returns."""
        if self._lost:
            return
        self._closing = self._lost = True
        self._sockets.transports[self._fd] = None
        self._unsent = bytearray()  # May be large, so free it now.
        self._sockets.epoll.unregister(self._fd)
        self._finishing = self._sockets.loop.call_soon(self._finish, error)

    def finish_now(self) -> bool:
        """Close a disconnected socket without waiting for the loop. Return whether the
        socket was disconnected."""
        if self._finishing is None:
            return False
        self._finishing.cancel()
        self._finish(None)
        return True

    def _finish(self, error: Exception | None) -> None:
        self._finishing = None
        self.connection.connection_lost(error)
        del self.connection  # Break the reference cycle.
        self._socket.close()
        self._fd = -1  # The descriptor may soon be reused.
