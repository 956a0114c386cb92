"""The router's epoll loop, and the buffered socket that clients and links build on."""

from __future__ import annotations

import os
import select
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from felixresp.build_info import COMPILED
from felixresp.clock import seconds
from felixresp.log import log_exception
from felixresp.server.tls.session import TLSSession

if COMPILED:
    from felixresp import native

if TYPE_CHECKING:
    from felixresp.server.net.event_loop import Loop

_EVENTS_MAX: Final = 256
_DISCARD_READS_MAX: Final = 64
_DISCARD_BYTES: Final = 64 * 1024
_IN: Final = 1
_OUT: Final = 4
_BROKEN: Final = 8 | 16  # EPOLLERR and EPOLLHUP, which cannot be turned off.
_HUNG_UP: Final = 0x2000  # EPOLLRDHUP

_receive: Final[Callable[[int, int], bytes]] = native.receive if COMPILED else os.read
_send: Final[Callable[[int, bytes | bytearray], int]] = (
    native.transmit if COMPILED else os.write
)


class Poller:
    """Waits in place of asyncio's selector. Each ready socket gets one read a turn."""

    def __init__(self, loop: Loop) -> None:
        self.wakeup_requested = False
        self.epoll = select.epoll()
        self.peers: list[Peer | None] = []  # Indexed by descriptor.
        self._wait = native.wait if COMPILED else select.epoll.poll
        self._asyncio_fd = loop.selector.fileno()
        self.epoll.register(self._asyncio_fd, _IN)
        loop.selector.sockets = self

    def run_turns(self, timeout_s: float | None) -> bool:
        """Run turns until asyncio has work; return True if one of its descriptors is
        ready.

        Only asyncio's callbacks open sockets. So within a turn, an event for a closed
        socket cannot reach a new one with the same descriptor.
        """
        due_s = 0.0 if timeout_s is None else seconds() + timeout_s
        self.wakeup_requested = False

        while events := self._wait(self.epoll, timeout_s, _EVENTS_MAX):
            asyncio_ready = False
            for fd, event in events:
                if fd == self._asyncio_fd:
                    asyncio_ready = True
                elif (peer := self.peers[fd]) is not None:
                    try:
                        peer.handle(event)
                    except Exception:  # One client's failure must not affect others.
                        log_exception()
                        peer.on_bug()

            if asyncio_ready or self.wakeup_requested:
                return asyncio_ready
            if timeout_s is not None:
                timeout_s = due_s - seconds()
                if timeout_s <= 0:
                    break
        return False


class Peer:
    """A socket, with or without TLS. The ``on_`` methods are called only by events."""

    def __init__(self, poller: Poller, read_bytes: int) -> None:
        self._poller = poller
        self._socket: socket.socket | None = None
        self._tls: TLSSession | None = None
        self._fd = -1
        self._events = _IN

        self.read_bytes = read_bytes
        self.unsent = bytearray()
        self.unsent_bytes = 0
        self.hung_up = False  # The peer sends no more, but input may be left to read.
        self.at_eof = False
        self.closed = False

    def on_data(self, data: bytes) -> None:
        raise NotImplementedError

    def on_change(self) -> None:
        """Called when buffered output has been sent, or the peer has hung up."""
        raise NotImplementedError

    def on_lost(self) -> None:
        raise NotImplementedError

    def on_bug(self) -> None:
        raise NotImplementedError

    def attach(self, sock: socket.socket, tls: TLSSession | None) -> None:
        self._socket, self._tls, self._fd = sock, tls, sock.fileno()
        peers = self._poller.peers
        peers += [None] * (self._fd + 1 - len(peers))
        peers[self._fd] = self
        self._poller.epoll.register(self._fd, self._events)

    @property
    def has_certificate(self) -> bool:
        """Whether the peer has shown a certificate, which TLS has verified."""
        return self._tls is not None and self._tls.peer_certificate is not None

    def handle(self, event: int) -> None:
        if event & (_IN | _BROKEN):
            if not self.at_eof:
                self._read()
            elif event & _BROKEN:
                self.on_lost()

        if event & (_OUT | _HUNG_UP) and not self.closed:
            if event & _HUNG_UP:
                self.hung_up = True
                self._watch(self._events & ~_HUNG_UP)
            if event & _OUT:
                self._send_rest()
            self.on_change()

    def _read(self) -> None:
        try:
            data = _receive(self._fd, self.read_bytes)
        except BlockingIOError:
            return
        except OSError:
            self.on_lost()
            return

        if not data:
            self._end_input()
        elif self._tls is None:
            self.on_data(data)
        else:
            self.decrypt(data)

    def decrypt(self, ciphertext: bytes) -> None:
        tls = self._tls
        if tls is None or self.closed:
            return

        try:
            data = tls.decrypt(ciphertext)
        except OSError:
            self.on_lost()
            return

        if tls.must_send:
            self.write(b"")
        if data:
            self.on_data(data)
        if tls.ended and not self.closed:
            self._end_input()

    def _end_input(self) -> None:
        self.at_eof = self.hung_up = True
        self.set_reading(False)
        self.on_change()

    def write(self, data: bytes) -> None:
        """Send the data, and buffer what the socket does not take. An error is not
        raised here: epoll reports it afterwards."""
        if self.closed:
            return
        if self._tls is not None:
            data = self._tls.encrypt(data)

        if not self.unsent_bytes:
            try:
                sent = _send(self._fd, data)
            except OSError:
                sent = 0
            if sent == len(data):
                return
            self.unsent += memoryview(data)[sent:]
            self._watch(self._events | _OUT)
        else:
            self.unsent += data
        self.unsent_bytes = len(self.unsent)

    def _send_rest(self) -> None:
        with suppress(OSError):
            del self.unsent[: _send(self._fd, self.unsent)]
        self.unsent_bytes = len(self.unsent)
        if not self.unsent_bytes:
            self._watch(self._events & ~_OUT)

    def set_reading(self, reading: bool) -> None:
        """Pause or resume reading. While it is paused, a hang-up is still noticed."""
        events = self._events & _OUT
        if reading and not self.at_eof:
            events |= _IN
        elif not self.hung_up:
            events |= _HUNG_UP
        if events != self._events:
            self._watch(events)

    def _watch(self, events: int) -> None:
        self._events = events
        if self._fd >= 0:
            self._poller.epoll.modify(self._fd, events)

    def shut_down(self) -> None:
        """Tell the peer that nothing more is sent."""
        if self._socket is not None:
            with suppress(OSError):
                self._socket.shutdown(socket.SHUT_WR)

    def close_socket(self) -> None:
        """Close the socket, after discarding its unread input. Otherwise the kernel
        would send a reset, which can overtake the last output."""
        sock, fd = self._socket, self._fd
        if sock is not None:
            with suppress(OSError):
                if self._tls is not None and not self.unsent_bytes:
                    self._tls.end()
                    _send(fd, self._tls.encrypt(b""))
                for _ in range(_DISCARD_READS_MAX):
                    if not _receive(fd, _DISCARD_BYTES):
                        break

            self._poller.peers[fd] = None
            self._poller.epoll.unregister(fd)
            sock.close()

        self._socket, self._tls, self._fd = None, None, -1
        self.unsent = bytearray()
        self.closed = True
