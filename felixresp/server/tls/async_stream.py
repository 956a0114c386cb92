"""TLS over asyncio streams, with support for half-close.

asyncio's own TLS closes both directions at once, so a client that closes after sending
its requests would lose the replies.
"""

from __future__ import annotations

from asyncio import StreamReader, StreamWriter
from collections.abc import Callable
from functools import partial
from typing import Any, Final, Self

from felixresp.server.tls.certificates import Certificates
from felixresp.server.tls.session import TLSSession

_CHUNK_BYTES: Final = 16 * 1024


async def _send(writer: StreamWriter, data: bytes) -> None:
    writer.write(data)
    await writer.drain()


class TLSStream:
    """A stream reader and writer in one object."""

    def __init__(
        self, reader: StreamReader, writer: StreamWriter, tls: TLSSession
    ) -> None:
        self._reader = reader
        self._writer = writer
        self.transport = writer.transport
        self._tls = tls
        self._buffered = tls.decrypt(b"")  # Data may have come with the handshake.
        self._write_closed = False

    @classmethod
    async def accept(
        cls,
        certificates: Certificates,
        reader: StreamReader,
        writer: StreamWriter,
        has_left: Callable[[], bool],
    ) -> Self:
        """Run the server side of a handshake. Raises OSError."""
        receive, send = partial(reader.read, _CHUNK_BYTES), partial(_send, writer)
        return cls(reader, writer, await certificates.accept(receive, send, has_left))

    @classmethod
    async def connect(
        cls, certificates: Certificates, reader: StreamReader, writer: StreamWriter
    ) -> Self:
        """Run the client side of a handshake. Raises OSError."""
        receive, send = partial(reader.read, _CHUNK_BYTES), partial(_send, writer)
        return cls(reader, writer, await certificates.connect(receive, send))

    async def read(self, size: int) -> bytes:
        """Read decrypted data; empty at EOF. Raises OSError."""
        data, self._buffered = self._buffered, b""
        while not data and not self._tls.ended:
            ciphertext = await self._reader.read(size)
            if not ciphertext:
                break
            data = self._tls.decrypt(ciphertext)
        return data

    async def readline(self) -> bytes:
        """Read a line that the peer sent in a single write."""
        line, end, self._buffered = (await self.read(_CHUNK_BYTES)).partition(b"\n")
        return line + end

    def write(self, data: bytes) -> None:
        self._writer.write(self._tls.encrypt(data))

    async def drain(self) -> None:
        await self._writer.drain()

    def write_eof(self) -> None:
        self._end()
        self._writer.write_eof()

    def close(self) -> None:
        self._end()
        self._writer.close()

    def _end(self) -> None:
        if not self._write_closed:
            self._write_closed = True
            self._tls.end()
            self.write(b"")

    def get_extra_info(self, name: str) -> Any:
        if name == "peercert":
            return self._tls.peer_certificate
        return self._writer.get_extra_info(name)
