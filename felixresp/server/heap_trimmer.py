"""Memory that a burst needed goes back to the system once the server rests.

Who needs memory while it is given back may wait for some milliseconds, so that happens
when hardly anybody is served.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from threading import Thread
from typing import Final

from felixresp.clock import processor_seconds
from felixresp.config import MiB
from felixresp.engine.due import NEVER
from felixresp.system.memory import give_back, resident_bytes

_LOOK_MS: Final = 1000
_REST_S: Final = 0.02  # Who rests has used the processor for less since the last look.
_WORTH_BYTES: Final = 32 * MiB
_TRY_MS: Final = 600_000  # Deleted strings are not noticed, so it is tried this often.


class HeapTrimmer:
    """``node_bytes`` tells how much the entries in memory take; ``let_go`` frees what
    is only there for work."""

    def __init__(
        self, now_ms: int, node_bytes: Callable[[], int], let_go: Callable[[], None]
    ) -> None:
        self._node_bytes = node_bytes
        self._let_go = let_go
        self._look_ms = NEVER
        self._try_ms = now_ms + _TRY_MS
        self._worked_s = 0.0
        self._kept_bytes = self._count_beside()  # So much was there the last time.

    def look(self, now_ms: int) -> int:
        """Called whenever something was due; returns when it wants to look again."""
        if now_ms < self._look_ms < NEVER:
            return self._look_ms
        worked_s, before_s = processor_seconds(), self._worked_s
        rests = self._look_ms < NEVER and worked_s - before_s < _REST_S
        self._worked_s = worked_s
        self._look_ms = NEVER if rests else now_ms + _LOOK_MS
        if rests:
            self._give_back(now_ms)
        return self._look_ms

    def _give_back(self, now_ms: int) -> None:
        """If that is worth it."""
        beside_bytes = self._count_beside()
        self._kept_bytes = min(self._kept_bytes, beside_bytes)
        if beside_bytes > self._kept_bytes + _WORTH_BYTES or now_ms >= self._try_ms:
            self._try_ms = now_ms + _TRY_MS
            self._let_go()
            with suppress(RuntimeError):  # The system may allow no more threads.
                Thread(target=self._trim, daemon=True).start()

    def _trim(self) -> None:
        give_back()
        self._kept_bytes = self._count_beside()

    def _count_beside(self) -> int:
        """What the process has in memory beside the entries."""
        of_all, _ = resident_bytes()
        return of_all - self._node_bytes()
