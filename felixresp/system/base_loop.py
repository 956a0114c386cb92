"""Corrections to asyncio's event loop: its closed connections leave no reference
cycles, and its failed accepts do not flood the log."""

from __future__ import annotations

import asyncio
from asyncio import selector_events
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

# This is the text of asyncio's own message.
_ACCEPT_FAILED: Final = "socket.accept() out of system resource"
_LOG_INTERVAL_S: Final = 60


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
    """A transport that drops the traceback of the error that has closed it.

    That traceback refers back to the transport. Once gc_tuning.py has frozen it, no
    garbage collection would free that cycle.
    """

    def _call_connection_lost(self, exc: BaseException | None) -> None:
        # Drop the traceback first: a future that gets the error keeps its own reference
        # to the traceback.
        drop_tracebacks(exc)
        try:
            super()._call_connection_lost(exc)
        finally:
            if exc is not None:
                # A StreamReader keeps the error, and raises it in the task that wakes
                # up next. The new traceback refers to the reader, so drop that too.
                asyncio.get_running_loop().call_soon(drop_tracebacks, exc)


class BaseLoop(asyncio.SelectorEventLoop):
    def _make_socket_transport(self, *args: Any, **options: Any) -> Any:
        return _SocketTransport(self, *args, **options)


def limit_accept_errors(warn: Callable[[str], None]) -> None:
    """Have the running loop warn once a minute while it cannot accept connections. At
    the limit on open files, asyncio would log hundreds of tracebacks a second."""
    quiet_until_s = 0.0

    def handle(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        nonlocal quiet_until_s
        if context["message"] != _ACCEPT_FAILED:
            loop.default_exception_handler(context)
        elif loop.time() >= quiet_until_s:
            quiet_until_s = loop.time() + _LOG_INTERVAL_S
            warn(
                f"new HTTP connections must wait ({context['exception'].strerror}):"
                " raise the limit on open files (ulimit -n)"
            )

    asyncio.get_running_loop().set_exception_handler(handle)
