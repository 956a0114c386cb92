"""The results of ``async`` steps that are on their way to the server.

Cancelling a step's asyncio task drops its write if no thread has begun that yet, and
nobody waits for a write that has begun. So the run finishes these writes before it
stores a failure or ends. Otherwise the next run would call the functions again.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress

from felixresp.tasks.errors import Suspended


class UnstoredResults:
    def __init__(self) -> None:
        self._writes: dict[str, Callable[[], str]] = {}  # By step.

    def __bool__(self) -> bool:
        return bool(self._writes)

    def __contains__(self, step: object) -> bool:
        return isinstance(step, str) and step in self._writes

    def add(self, step: str, write: Callable[[], str]) -> Callable[[], str]:
        """Return a function that writes the record unless ``flush`` has done so."""
        lock = threading.Lock()
        record = ""

        def write_once() -> str:
            nonlocal record
            with lock:
                try:
                    record = record or write()
                finally:
                    self._writes.pop(step, None)
            return record

        self._writes[step] = write_once
        return write_once

    def flush(self) -> None:
        """Do each write, or wait for the thread that is doing it."""
        for write in list(self._writes.values()):
            # RunState.using has already recorded the error as the end of the run.
            with suppress(Exception, Suspended):
                write()
