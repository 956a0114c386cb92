"""An asyncio event loop whose closed connections leave no reference cycles."""

from __future__ import annotations

import asyncio
from asyncio import selector_events
from collections.abc import Awaitable
from contextlib import suppress
from socket import socket
from typing import Any, TypeVar

_T = TypeVar("_T")


def _drop_tracebacks(error: BaseException | None) -> None:
    while error is not None:
        error.__traceback__ = None
        error = error.__context__


async def _without_cycle(operation: Awaitable[_T]) -> _T:
    """The future of a failed socket operation is in the traceback of its own error."""
    try:
        return await operation
    except OSError as error:
        _drop_tracebacks(error)
        raise


class SuppressStored(suppress):
    """Like ``suppress``, for errors that a stream stores and raises again. Their
    tracebacks refer back to the stream."""

    def __exit__(self, kind: Any, error: BaseException | None, traceback: Any) -> bool:
        is_suppressed = super().__exit__(kind, error, traceback)
        if is_suppressed:
            _drop_tracebacks(error)
        return is_suppressed


class _SocketTransport(selector_events._SelectorSocketTransport):  # type: ignore[name-defined,misc]
    """asyncio's transport keeps bound methods of itself, also once it is closed. No
    collection would free that cycle; see gc_tuning.py."""

    def _call_connection_lost(self, exc: BaseException | None) -> None:
        _drop_tracebacks(exc)  # A future would keep its own reference to them.
        try:
            super()._call_connection_lost(exc)
        finally:
            self._read_ready_cb = self._write_ready = None
            if exc is not None:
                # A StreamReader keeps the error, and is in its traceback once the
                # task that this has woken has run.
                asyncio.get_running_loop().call_soon(_drop_tracebacks, exc)


class BaseLoop(asyncio.SelectorEventLoop):
    def _make_socket_transport(self, *args: Any, **options: Any) -> Any:
        return _SocketTransport(self, *args, **options)

    async def sock_recv(self, sock: socket, n: int) -> bytes:
        return await _without_cycle(super().sock_recv(sock, n))

    async def sock_sendall(self, sock: socket, data: Any) -> None:
        await _without_cycle(super().sock_sendall(sock, data))
