"""TLS for one connection, between the bytes on the wire and those that they mean.

It reads and writes no socket, so that one that belongs to our own turns and one of
asyncio's can both have it.
"""

from __future__ import annotations

import ssl
from contextlib import suppress
from typing import Final

HANDSHAKE: Final = b"\x16"  # TLS begins with this byte, and no request does.
_RECORD_BYTES: Final = 16 * 1024  # The most that TLS sends in one piece.


class TLSSession:
    """``ended``: the other side has said that it sends no more."""

    def __init__(self, context: ssl.SSLContext, *, at_server: bool) -> None:
        self._received, self._sealed = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(
            self._received, self._sealed, server_side=at_server
        )
        self.ended = False

    def shake(self, data: bytes) -> bool:
        """Go on with the handshake; whether it is done. What it has to send is there
        afterwards, also when it raises ssl.SSLError."""
        self._received.write(data)
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        return True

    def open(self, data: bytes) -> bytes:
        """What the other side wrote, as far as it came whole. Raises ssl.SSLError."""
        received, tls = self._received, self._tls
        received.write(data)
        room = len(data) or _RECORD_BYTES
        parts: list[bytes] = []
        try:
            while part := tls.read(room):
                if len(part) < room and not received.pending:  # By far the most common.
                    if not parts:
                        return part
                    parts.append(part)
                    break
                parts.append(part)
            else:
                self.ended = True
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError:  # This side had said so before.
            self.ended = True
        return b"".join(parts)

    @property
    def must_send(self) -> bool:
        """TLS has something to tell the other side by itself."""
        return self._sealed.pending > 0

    def seal(self, data: bytes) -> bytes:
        """What to send for it, behind all that TLS has to tell. Raises ssl.SSLError."""
        taken = self._tls.write(data) if data else 0
        while taken < len(data):  # OpenSSL may stop after each of its records.
            taken += self._tls.write(data[taken:])
        return self._sealed.read()

    def end(self) -> None:
        """Nothing follows, which is to be sent too. The other side may still go on."""
        with suppress(ssl.SSLError):  # Its own end has not come, or never will.
            self._tls.unwrap()
