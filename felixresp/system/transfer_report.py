"""What ``restore``, ``move`` and ``shards grow`` tell their user while they work."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from felixresp.system.processes import interruptible_waits

_STDERR: Final = 2
_CLEAR_LINE: Final = "\x1b[K"
_MIB: Final = 2**20


class TransferReport:
    """Shows progress on one line, if standard error is a terminal."""

    def __init__(self, if_interrupted: str = "") -> None:
        self.if_interrupted = if_interrupted  # What a signal would leave at this point.
        self.has_missing = False  # Whether damaged entries were left out.
        self._is_terminal = sys.stderr.isatty()
        self._step = ""
        self._bytes = 0

    def begin_step(self, step: str) -> None:
        self._step, self._bytes = step, 0
        self._show(step)

    def add_bytes(self, count: int) -> None:
        shown_mib = self._bytes // _MIB
        self._bytes += count
        if self._bytes // _MIB > shown_mib:
            self._show(f"{self._step}: {self._bytes // _MIB:,} MiB")

    def clear(self) -> None:
        """Remove the progress, so that a message can take its line."""
        self._show("")

    def say(self, message: str) -> None:
        self.clear()
        print(message, flush=True)

    @contextmanager
    def running(self) -> Iterator[None]:
        """In this block, Ctrl-C and SIGTERM say what they leave, and end the process.

        They raise no exception: the stores are safe against a crash at any point, and
        closing one could wait for a slow disk or database.
        """
        signals = signal.SIGINT, signal.SIGTERM
        handlers = {number: signal.signal(number, self._stop) for number in signals}
        try:
            with interruptible_waits():
                yield
        finally:
            self.clear()
            for number, handler in handlers.items():
                signal.signal(number, handler)

    def _stop(self, number: int, _frame: object) -> None:
        signal.signal(number, signal.SIG_DFL)
        self.clear()
        _write(f"felixresp: interrupted; {self.if_interrupted}\n")
        signal.raise_signal(number)
        os._exit(128 + number)  # A container's PID 1 survives the signal.

    def _show(self, text: str) -> None:
        if self._is_terminal:
            _write(f"\r{text}{_CLEAR_LINE}\r")


def _write(text: str) -> None:
    """Bypass sys.stderr, whose buffer may be in use when a signal's handler runs."""
    with suppress(OSError):
        os.write(_STDERR, os.fsencode(text))
