"""Whether this process is alive and ready, as another thread tells a probe.

The process is alive if its event loop runs after the probe has arrived. It also counts
as alive, for up to an hour, during work that is expected to block the loop, such as
loading the data or waiting for PostgreSQL.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from threading import current_thread, main_thread
from typing import Final

STARTING: Final = "it is starting"
STOPPING: Final = "it is shutting down"
_BLOCKED_MAX_S: Final = 3600.0
_waiting: deque[Callable[[str], object]] = deque(maxlen=16)


class _State:
    loop: asyncio.AbstractEventLoop | None = None
    blocked_until_s = 0.0
    unready: Callable[[], str] = staticmethod(lambda: STARTING)
    fault = ""


def watch_loop() -> None:
    """From now on, answer probes only when the running loop gets to them."""
    _State.loop = asyncio.get_running_loop()


def set_unready(reason: str | Callable[[], str]) -> None:
    """Set why this process is not ready; empty if it is. If ``reason`` is a function,
    any thread may call it."""
    _State.unready = reason if callable(reason) else lambda: reason


def set_fault(reason: str) -> bool:
    """Set why clients are better off at another server; empty if they are not. Returns
    whether a fault has begun or ended."""
    before, _State.fault = _State.fault, reason
    return bool(before) != bool(reason)


def when_alive(answer: Callable[[str], object]) -> None:
    """At the next sign of life, call ``answer`` with why the process is not ready."""
    _waiting.append(answer)
    if _State.loop is None or _State.loop.time() < _State.blocked_until_s:
        note_alive()
    else:
        with suppress(RuntimeError):  # The loop is closed: the process exits.
            _State.loop.call_soon_threadsafe(note_alive)


def note_alive() -> None:
    """Answer the probes that are waiting."""
    with suppress(IndexError):  # Another thread has taken the last probe.
        while _waiting:
            _waiting.popleft()(_State.unready() or _State.fault)


@contextmanager
def may_block() -> Iterator[None]:
    """Wrap work that is expected to block the loop, so that probes see no hang."""
    loop = _State.loop
    if loop is None or _State.blocked_until_s or current_thread() is not main_thread():
        yield
        return

    _State.blocked_until_s = loop.time() + _BLOCKED_MAX_S
    try:
        note_alive()
        yield
    finally:
        _State.blocked_until_s = 0.0
