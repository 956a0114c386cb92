"""An asyncio event loop whose closed connections leave no reference cycles."""

from __future__ import annotations

import asyncio
from asyncio import selector_events
from contextlib import suppress
from typing import Any


def drop_tracebacks(error: BaseException | None) -> None:
    while error is not None:
        error.__traceback__ = None
        error = error.__context__


class SuppressStored(suppress):
    """Like ``suppress``, for errors that a stream stores and raises again. Their
    tracebacks refer back to the stream."""

    def __exit__(self, kind: Any, error: BaseException | None, traceback: Any) -> bool:
        is_suppressed = super().__exit__(kind, error, traceback)
        if is_suppressed:
            drop_tracebacks(error)
        return is_suppressed


class _SocketTransport(selector_events._SelectorSocketTransport):  # type: ignore[name-defined,misc]
    """asyncio's transport keeps bound methods of itself, also once it is closed. No
    collection would free that cycle; see gc_tuning.py."""

    def _call_connection_lost(self, exc: BaseException | None) -> None:
        drop_tracebacks(exc)  # A future would keep its own reference to them.
        try:
            super()._call_connection_lost(exc)
        finally:
            self._read_ready_cb = self._write_ready = None
            if exc is not None:
                # A StreamReader keeps the error, and is in its traceback once the
                # task that this has woken has run.
                asyncio.get_running_loop().call_soon(drop_tracebacks, exc)


class BaseLoop(asyncio.SelectorEventLoop):
    def _make_socket_transport(self, *args: Any, **options: Any) -> Any:
        return _SocketTransport(self, *args, **options)
