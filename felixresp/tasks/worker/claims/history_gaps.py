"""Log the records that the server has refused, in at most one line a minute."""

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
        self._is_quiet = False

    def add(self, count: int, refusal: str) -> None:
        self._unlogged += count
        self._refusal = refusal
        if not self._is_quiet:
            self._log_and_pause()

    def flush(self) -> None:
        if self._unlogged:
            log.warning("%s", gap_warning(self._stream, self._unlogged, self._refusal))
            self._unlogged = 0

    def _log_and_pause(self) -> None:
        self._is_quiet = self._unlogged > 0
        if self._is_quiet:
            self.flush()
            asyncio.get_running_loop().call_later(_QUIET_S, self._log_and_pause)
