"""Whether this process is alive and ready, as another thread tells a probe.

It is alive once its event loop has run after the question. Work that rightly blocks the
loop, such as loading the data or a wait for PostgreSQL, counts too, for an hour.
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
    """From now on the running loop has to answer."""
    _State.loop = asyncio.get_running_loop()


def set_unready(reason: str | Callable[[], str]) -> None:
    """Why this process is not ready; empty if it is. Any thread may call a function."""
    _State.unready = reason if callable(reason) else lambda: reason


def set_fault(reason: str) -> bool:
    """Why clients are better off at another server; empty if they are not. Returns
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
    with suppress(IndexError):  # Another thread was first.
        while _waiting:
            _waiting.popleft()(_State.unready() or _State.fault)


@contextmanager
def may_block() -> Iterator[None]:
    """The loop is blocked meanwhile, and that is no hang."""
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
