"""An asyncio event loop whose closed connections leave no reference cycles."""

from __future__ import annotations

import asyncio
from asyncio import selector_events
from typing import Any


class _SocketTransport(selector_events._SelectorSocketTransport):  # type: ignore[name-defined,misc]
    """asyncio's transport keeps bound methods of itself, also once it is closed. No
    collection would free that cycle; see gc_tuning.py."""

    def _call_connection_lost(self, exc: BaseException | None) -> None:
        try:
            super()._call_connection_lost(exc)
        finally:
            self._read_ready_cb = self._write_ready = None
            if exc is not None:
                # A StreamReader keeps the error, and is in its traceback once the
                # task that this has woken has run.
                asyncio.get_running_loop().call_soon(exc.with_traceback, None)


class BaseLoop(asyncio.SelectorEventLoop):
    def _make_socket_transport(self, *args: Any, **options: Any) -> Any:
        return _SocketTransport(self, *args, **options)
