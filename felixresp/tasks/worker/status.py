"""The worker's HTTP port: health checks and metrics."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus

_REQUEST_BYTES = 16 * 1024
_REQUEST_S = 5.0
_CLIENTS_MAX = 64


class StatusServer:
    """Answers in the supervisor's event loop, so an answer shows that it runs."""

    def __init__(
        self, health_error: Callable[[], str], metrics: Callable[[], bytes]
    ) -> None:
        self._health_error = health_error
        self._metrics = metrics
        self._clients: list[asyncio.StreamWriter] = []

    async def listen(self, host: str, port: int) -> asyncio.Server:
        """Start listening.

        ``*`` means all IPv4 addresses, and IPv6 ones if available.
        """
        return await asyncio.start_server(
            self._serve, None if host == "*" else host, port, limit=_REQUEST_BYTES
        )

    async def _serve(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        self._clients.append(writer)
        # Drop the oldest connections, so that silent clients cannot keep a probe out.
        for oldest in self._clients[:-_CLIENTS_MAX]:
            oldest.transport.abort()

        try:
            with suppress(OSError, EOFError, ValueError, asyncio.LimitOverrunError):
                async with asyncio.timeout(_REQUEST_S):
                    method, target, *_ = (await reader.readuntil(b"\r\n\r\n")).split()
                    writer.write(self._response(method, target.partition(b"?")[0]))
                    writer.close()
                    await writer.wait_closed()
        finally:
            self._clients.remove(writer)
            writer.transport.abort()

    def _response(self, method: bytes, path: bytes) -> bytes:
        status, body, kind = HTTPStatus.OK, b"ok\n", "text/plain"
        if path == b"/metrics":
            body, kind = self._metrics(), "text/plain; version=0.0.4"
        elif path == b"/health" and (health_error := self._health_error()):
            status, body = HTTPStatus.SERVICE_UNAVAILABLE, f"{health_error}\n".encode()
        elif path not in (b"/health", b"/live"):
            status, body = HTTPStatus.NOT_FOUND, b"try /health, /live or /metrics\n"

        head = (
            f"HTTP/1.1 {status.value} {status.phrase}\r\nConnection: close\r\n"
            f"Content-Type: {kind}; charset=utf-8\r\n"
            f"Content-Length: {len(body)}\r\n\r\n"
        )
        return head.encode() + (b"" if method == b"HEAD" else body)
