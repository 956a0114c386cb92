"""Streams of asyncio with TLS, which either side may end before the other.

asyncio's own TLS closes both ways at once: who had sent all of its requests would lose
the answers.
"""

from __future__ import annotations

from asyncio import StreamReader, StreamWriter
from typing import Any, Final, Self

from felixresp.server.tls.certificates import Certificates
from felixresp.server.tls.session import TLSSession

_PIECE_BYTES: Final = 16 * 1024


class TLSStream:
    """Reader and writer in one."""

    def __init__(
        self, reader: StreamReader, writer: StreamWriter, tls: TLSSession
    ) -> None:
        self._reader = reader
        self._writer = writer
        self._tls = tls
        self._read = tls.open(b"")  # It may have come with the handshake.
        self._has_ended = False  # Nothing may be written any more.

    @classmethod
    async def shake(
        cls,
        certificates: Certificates,
        reader: StreamReader,
        writer: StreamWriter,
        *,
        at_server: bool,
    ) -> Self:
        """Raises OSError."""

        async def receive() -> bytes:
            return await reader.read(_PIECE_BYTES)

        async def send(data: bytes) -> None:
            writer.write(data)
            await writer.drain()

        shake = certificates.welcome if at_server else certificates.reach
        return cls(reader, writer, await shake(receive, send))

    async def read(self, size: int) -> bytes:
        """Raises OSError."""
        data, self._read = self._read, b""
        while not data and not self._tls.ended:
            sealed = await self._reader.read(size)
            if not sealed:
                break
            data = self._tls.open(sealed)
        return data

    async def readline(self) -> bytes:
        """One that the other side wrote at once."""
        line, end, self._read = (await self.read(_PIECE_BYTES)).partition(b"\n")
        return line + end

    def write(self, data: bytes) -> None:
        self._writer.write(self._tls.seal(data))

    async def drain(self) -> None:
        await self._writer.drain()

    def write_eof(self) -> None:
        self._end()
        self._writer.write_eof()

    def close(self) -> None:
        self._end()
        self._writer.close()

    def _end(self) -> None:
        if not self._has_ended:
            self._has_ended = True
            self._tls.end()
            self.write(b"")

    def get_extra_info(self, name: str) -> Any:
        return self._writer.get_extra_info(name)
