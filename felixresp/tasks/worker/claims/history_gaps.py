"""Log the records that the server has refused, once a minute while the cause lasts."""

from __future__ import annotations

import asyncio

from felixresp.tasks.execution.history import gap_warning
from felixresp.tasks.worker.options import log

_QUIET_S = 60


class HistoryGaps:
    def __init__(self, stream: str) -> None:
        self._stream = stream
        self._unlogged = 0
        self._refusal = ""
        self._pause: asyncio.TimerHandle | None = None

    def add(self, count: int, refusal: str) -> None:
        if self._pause and refusal != self._refusal:
            self._pause.cancel()
            self._pause = None
            self.flush()
        self._unlogged += count
        self._refusal = refusal
        if not self._pause:
            self._log_and_pause()

    def flush(self) -> None:
        if self._unlogged:
            log.warning("%s", gap_warning(self._stream, self._unlogged, self._refusal))
            self._unlogged = 0

    def _log_and_pause(self) -> None:
        self._pause = None
        if self._unlogged:
            self.flush()
            loop = asyncio.get_running_loop()
            self._pause = loop.call_later(_QUIET_S, self._log_and_pause)
