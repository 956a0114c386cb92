"""Graceful shutdown on SIGTERM and SIGINT, unless sent to a job's child process."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from felixresp.system.processes import register_at_fork

_DEFAULTS: dict[signal.Signals, Any] = {
    signal.SIGTERM: signal.SIG_DFL,
    signal.SIGINT: signal.default_int_handler,
}
_running_workers: set[object] = set()
_forking = threading.local()
# The same signal within this time counts as a forwarded copy of the first.
_FORWARDED_S = 1.0


class StopSignals:
    """Tells a second request to stop from a repeat of the first.

    Under a wrapper that forwards signals, one stop arrives twice within moments.
    """

    def __init__(self) -> None:
        self._first: int | None = None
        self._first_at = 0.0

    def is_second(self, number: int) -> bool:
        now = time.monotonic()
        if self._first is None:
            self._first_at = now
            self._first = number
        return number != self._first or now - self._first_at > _FORWARDED_S


@contextmanager
def on_stop_signal(stop: Callable[[], None]) -> Iterator[None]:
    """Call ``stop`` at the first signal, and end the process at a second."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    signals = StopSignals()

    def handle(number: int, _: object) -> None:
        if signals.is_second(number):
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)
        stop()
        # The default action ends the process even while a job holds the GIL.
        for other in _DEFAULTS.keys() - {number}:
            signal.signal(other, signal.SIG_DFL)

    previous = {number: signal.signal(number, handle) for number in _DEFAULTS}
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler or signal.SIG_DFL)


@contextmanager
def independent_children(worker: object) -> Iterator[None]:
    """Give processes forked inside the block Python's default signal handling.

    Otherwise a child ignores the SIGTERM that its pool sends, and passes it on to the
    parent through asyncio's wakeup descriptor.
    """
    _running_workers.add(worker)
    try:
        yield
    finally:
        _running_workers.discard(worker)


def disregard_signals() -> None:
    """Survive SIGTERM, SIGINT and the signals that are currently ignored.

    This installs an empty handler, because the programs that a job starts would inherit
    SIG_IGN.
    """
    for number in signal.valid_signals() - {signal.SIGPIPE, signal.SIGXFSZ}:
        if number in _DEFAULTS or signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, _disregard)


def _disregard(*_: object) -> None:
    pass


def _before_fork() -> None:
    # Block the stop signals across the fork: Python would drop one that reaches the
    # child before its handlers are reset.
    if _running_workers:
        _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _DEFAULTS)


def _restore_mask() -> None:
    if hasattr(_forking, "mask"):
        signal.pthread_sigmask(signal.SIG_SETMASK, vars(_forking).pop("mask"))


def _reset_child() -> None:
    if not hasattr(_forking, "mask"):
        return

    _running_workers.clear()
    signal.set_wakeup_fd(-1)
    for number in signal.valid_signals():
        if signal.getsignal(number) is _disregard:
            signal.signal(number, signal.SIG_DFL)
    for number, default in _DEFAULTS.items():
        signal.signal(number, default)

    _restore_mask()


register_at_fork(
    before=_before_fork, after_in_parent=_restore_mask, after_in_child=_reset_child
)
