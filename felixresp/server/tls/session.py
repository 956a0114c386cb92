"""TLS encryption for one connection, on memory buffers.

It does no socket I/O, so both the epoll loop and asyncio's streams can use it.
"""

from __future__ import annotations

import ssl
from contextlib import suppress
from typing import Final

HANDSHAKE: Final = b"\x16"  # The first byte of TLS; no request starts with it.
_RECORD_BYTES: Final = 16 * 1024  # The largest TLS record.


class TLSSession:
    """One TLS session. ``ended`` is set once the peer has sent close_notify."""

    def __init__(self, context: ssl.SSLContext, *, server_side: bool) -> None:
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(
            self._incoming, self._outgoing, server_side=server_side
        )
        self.ended = False

    def handshake(self, data: bytes) -> bool:
        """Advance the handshake; return whether it is complete. There may be bytes to
        send afterwards, even if this raises ssl.SSLError."""
        self._incoming.write(data)
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        return True

    def decrypt(self, data: bytes) -> bytes:
        """Return the plaintext of all complete records. Raises ssl.SSLError."""
        incoming, tls = self._incoming, self._tls
        incoming.write(data)
        read_size = len(data) or _RECORD_BYTES
        parts: list[bytes] = []

        try:
            while part := tls.read(read_size):
                if len(part) < read_size and not incoming.pending:  # The common case.
                    if not parts:
                        return part
                    parts.append(part)
                    break
                parts.append(part)
            else:
                self.ended = True
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError:  # This side had already sent close_notify.
            self.ended = True
        return b"".join(parts)

    @property
    def peer_certificate(self) -> bytes | None:
        """The peer's certificate, which the handshake has verified."""
        return self._tls.getpeercert(binary_form=True)

    @property
    def must_send(self) -> bool:
        """Whether TLS has protocol messages of its own to send."""
        return self._outgoing.pending > 0

    def encrypt(self, data: bytes) -> bytes:
        """Return pending protocol messages, then ``data`` encrypted. Raises
        ssl.SSLError."""
        written = self._tls.write(data) if data else 0
        while written < len(data):  # OpenSSL may stop after each of its records.
            written += self._tls.write(data[written:])
        return self._outgoing.read()

    def end(self) -> None:
        """Queue close_notify for sending. The peer may still send data."""
        with suppress(ssl.SSLError):  # The peer's close_notify has not arrived.
            self._tls.unwrap()
