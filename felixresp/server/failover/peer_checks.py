"""Ask other servers of a store directly whether they answer, and whether they serve.

None of these checks needs a password.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from enum import Enum, auto
from typing import Final

from felixresp.log import log_line
from felixresp.protocol.probe import PROBE, STANDING_BY
from felixresp.server.net.links import Reader, Writer
from felixresp.server.tls.async_stream import TLSStream
from felixresp.server.tls.certificates import Certificates
from felixresp.system.liveness import set_fault

Address = tuple[str, int]

_TIMEOUT_S: Final = 1.5
_CONNECTIONS_MAX: Final = 128
# A standby passes PING on to its primary, but answers PROBE itself.
_PING: Final = b"PING\r\n"
# Replies that show that a server serves. A primary without its lease holds back even
# these errors.
_SERVED: Final = b"+PONG", b"$", b"-NOAUTH", b"-NOPERM", b"-DENIED"
ALONE: Final = "it is cut off from PostgreSQL and from all other servers"


def report_fault(reason: str) -> None:
    """Fail ``ping --ready`` for this reason, or no longer if it is empty."""
    if not set_fault(reason):
        return
    if reason:
        log_line(f"this server is not ready: {reason}")
    else:
        log_line("this server is no longer cut off", "info")


class Answer(Enum):
    NONE = auto()  # Not even the machine has answered.
    REFUSED = auto()
    CONNECTED = auto()
    STANDING_BY = auto()
    SERVED = auto()


class PeerChecks:
    """Asks other servers for their state. An instance belongs to one event loop."""

    def __init__(self, certificates: Certificates | None) -> None:
        self._certificates = certificates
        self._connections = asyncio.Semaphore(_CONNECTIONS_MAX)

    async def accepts(self, address: Address) -> bool:
        """Whether a connection succeeds. The kernel accepts it for a busy server."""
        return await self._ask(address, b"") is Answer.CONNECTED

    async def answers(self, address: Address) -> bool:
        return await self._ask(address, PROBE) in (Answer.STANDING_BY, Answer.SERVED)

    async def why_cut_off(
        self, own: Iterable[Address], others: Iterable[Address], before: str
    ) -> str:
        """Return why this server, which has lost PostgreSQL, is cut off on its own.

        The result is empty unless the outage is this server's own and fails its
        clients. ``own`` has the primaries that this server knows, and ``before`` is the
        last result. If ``before`` says that one of the ``others`` serves, it stands
        until one of ``own`` serves: the other server may just have a new address.
        """
        theirs = await self._ask_all(others, _PING)
        # Ask the own primaries second. In the other order, an outage that ends between
        # the two questions would seem to have ended only for the others.
        if Answer.SERVED in (await self._ask_all(own, PROBE)).values():
            return ""

        for (host, port), answer in theirs.items():
            if answer is Answer.SERVED:
                return f"it is cut off from PostgreSQL, and {host}:{port} serves"
        if set(theirs.values()) == {Answer.NONE}:
            return before or ALONE
        return "" if before == ALONE else before

    async def _ask_all(
        self, addresses: Iterable[Address], request: bytes
    ) -> dict[Address, Answer]:
        asked = sorted(set(addresses))
        answers = await asyncio.gather(*(self._ask(each, request) for each in asked))
        return dict(zip(asked, answers, strict=True))

    async def _ask(self, address: Address, request: bytes) -> Answer:
        async with self._connections:
            try:
                async with asyncio.timeout(_TIMEOUT_S):
                    reader, writer = await asyncio.open_connection(*address)
            except ConnectionRefusedError:
                return Answer.REFUSED
            except OSError, ValueError:  # Also a timeout, and a malformed host name.
                return Answer.NONE

            try:
                if not request:
                    return Answer.CONNECTED
                reply = await self._exchange(reader, writer, request)
            finally:
                writer.close()

        if reply == STANDING_BY:
            return Answer.STANDING_BY
        return Answer.SERVED if reply.startswith(_SERVED) else Answer.CONNECTED

    async def _exchange(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, request: bytes
    ) -> bytes:
        """The reply's first line; empty if none comes."""
        replies: Reader = reader
        requests: Writer = writer
        # readline() raises ValueError for a line that is too long.
        with suppress(OSError, ValueError):
            async with asyncio.timeout(_TIMEOUT_S):
                if self._certificates is not None:
                    replies = requests = await TLSStream.connect(
                        self._certificates, reader, writer
                    )
                requests.write(request)
                return await replies.readline()
        return b""
