"""Backoff between attempts to connect, which all connections to one address share."""

from __future__ import annotations

from typing import Final

from felixresp.clock import boot_seconds

_PAUSE_FRACTION: Final = 0.2  # A pause lasts this fraction of the outage so far.


class Backoff:
    """Fails attempts to connect during a pause, with the last error. It never sleeps:
    callers retry at their own pace."""

    def __init__(self) -> None:
        self._error: Exception | None = None
        self._since_s = self._tried_s = self._pause_s = 0.0

    def begin_attempt(self) -> None:
        now_s = boot_seconds()
        if self._error is not None and now_s < self._tried_s + self._pause_s:
            # A local variable for the error would form a cycle with its traceback.
            raise self._error.with_traceback(None)
        self._tried_s = now_s

    def note_failure(self, error: Exception, pause_max_s: float) -> None:
        now_s = boot_seconds()
        if self._error is None:
            self._since_s = now_s
        self._pause_s = min((now_s - self._since_s) * _PAUSE_FRACTION, pause_max_s)
        # The traceback holds asyncpg's frames, which refer back to the error: a cycle.
        self._error = error.with_traceback(None)

    def reset(self) -> None:
        self._error = None
