"""Backoff between attempts to connect, which all connections to one address share."""

from __future__ import annotations

from typing import Final

from felixresp.clock import boot_seconds

_PAUSE_FRACTION: Final = 0.2  # Of the outage so far.


class Backoff:
    """Callers retry at their own pace, and get the last error during a pause."""

    def __init__(self) -> None:
        self._error: Exception | None = None
        self._since_s = self._tried_s = self._pause_s = 0.0

    def begin_attempt(self) -> None:
        now_s = boot_seconds()
        if self._error is not None and now_s < self._tried_s + self._pause_s:
            raise self._error.with_traceback(None)  # A local would make a cycle.
        self._tried_s = now_s

    def note_failure(self, error: Exception, pause_max_s: float) -> None:
        now_s = boot_seconds()
        if self._error is None:
            self._since_s = now_s
        self._pause_s = min((now_s - self._since_s) * _PAUSE_FRACTION, pause_max_s)
        self._error = error.with_traceback(None)  # asyncpg's frames refer back to it.

    def reset(self) -> None:
        self._error = None
