"""TLS handshakes of clients that connect while a script blocks the event loop.

Without them a server that has only a TLS port could not be sent SCRIPT KILL.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from socket import MSG_PEEK, socket
from typing import Final

from felixresp.clock import seconds
from felixresp.server.tls.certificates import Certificates
from felixresp.server.tls.session import TLSSession

# The header of a TLS record. Its last two bytes are the record's length.
_HEADER_BYTES: Final = 5
_POLL_S: Final = 0.02


class _Handshake:
    def __init__(self, sock: socket, tls: TLSSession, until_s: float) -> None:
        self.sock, self.tls, self.until_s = sock, tls, until_s
        self._unsent = b""
        self._is_done = False

    def advance(self) -> bool:
        """Go on as far as possible; return whether it is complete. Raises OSError."""
        with suppress(BlockingIOError):
            while self._unsent or not self._is_done:
                if self._unsent:
                    self._unsent = self._unsent[self.sock.send(self._unsent) :]
                else:
                    self._is_done = self.tls.handshake(self._next_record())
                    self._unsent = self.tls.encrypt(b"")
            return True
        return False

    def _next_record(self) -> bytes:
        """Read exactly one TLS record.

        A request that follows the handshake must stay in the socket: it would be run at
        once, in the middle of the script.
        """
        header = self.sock.recv(_HEADER_BYTES, MSG_PEEK)
        if not header:
            raise ConnectionResetError
        size_bytes = _HEADER_BYTES + int.from_bytes(header[-2:])
        if len(self.sock.recv(size_bytes, MSG_PEEK)) < size_bytes:
            raise BlockingIOError
        return self.sock.recv(size_bytes)


class PolledHandshakes:
    """Handshakes that the running script drives, by calling ``advance``.

    A timer finishes those that outlast the script.
    """

    def __init__(
        self,
        certificates: Certificates,
        admit: Callable[[socket, TLSSession], object],
        timeout_s: float,
    ) -> None:
        self._certificates = certificates
        self._admit = admit
        self._timeout_s = timeout_s
        self._pending: list[_Handshake] = []
        self._has_timer = False

    def __len__(self) -> int:
        return len(self._pending)

    def start(self, sock: socket) -> None:
        tls = self._certificates.client_session()
        self._pending.append(_Handshake(sock, tls, seconds() + self._timeout_s))

    def advance(self) -> None:
        self._pending = [each for each in self._pending if self._advance_one(each)]
        if self._pending and not self._has_timer:
            self._has_timer = True
            asyncio.get_running_loop().call_later(_POLL_S, self._on_timer)

    def close(self) -> None:
        while self._pending:
            self._pending.pop().sock.close()

    def _on_timer(self) -> None:
        self._has_timer = False
        self.advance()

    def _advance_one(self, handshake: _Handshake) -> bool:
        """Advance a handshake; return whether it is still pending."""
        with suppress(OSError):
            if handshake.advance():
                self._admit(handshake.sock, handshake.tls)
                return False
            if seconds() < handshake.until_s:
                return True
        handshake.sock.close()
        return False
