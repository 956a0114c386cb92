"""Open a link to a primary, for a standby's proxy or for the bus."""

from __future__ import annotations

from asyncio import StreamReader, StreamWriter

from felixresp.protocol.preamble import GREETING
from felixresp.server.tls.async_stream import TLSStream
from felixresp.server.tls.certificates import Certificates

Reader = StreamReader | TLSStream
Writer = StreamWriter | TLSStream


class Refused(Exception):
    """The primary has too many clients."""

    def __init__(self, reply: bytes) -> None:
        self.reply = reply


async def open_link(
    connection: tuple[StreamReader, StreamWriter],
    preamble: bytes,
    certificates: Certificates | None,
) -> tuple[Reader, Writer]:
    """Send the preamble on a new connection, and wait for the greeting.

    TLS is started first if it is on here, as all servers have the same settings. If no
    greeting comes, this closes the connection and raises Refused or OSError: a process
    that is exiting, or is not the primary, may also accept a connection.
    """
    reader: Reader = connection[0]
    writer: Writer = connection[1]
    try:
        if certificates is not None:
            reader = writer = await TLSStream.connect(certificates, *connection)
        writer.write(preamble)

        try:
            greeting = await reader.readline()
        except ValueError:  # An endless line: another program has the port.
            greeting = b""
        if greeting.startswith(b"-"):
            raise Refused(greeting)
        if greeting != GREETING:
            raise ConnectionResetError
    except BaseException:
        writer.close()
        raise

    return reader, writer
