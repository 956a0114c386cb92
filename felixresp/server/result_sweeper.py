"""Expire results early when the timer fires, and log how many have gone."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from felixresp.commands.early_expiry import has_work
from felixresp.engine.keys.keyspace import EXPIRED_EARLY
from felixresp.log import log_line

if TYPE_CHECKING:
    from felixresp.server.server import Server

_LOG_MS: Final = 60_000


class ResultSweeper:
    """Expires task results early, to stay within maxmemory.

    Writes make room for themselves. This does the rest, as after the limit is lowered.
    """

    def __init__(self, server: Server) -> None:
        self._server = server
        self._logged = 0
        self._next_log_ms = 0

    def run(self) -> bool:
        """Expire one slice. Return whether another is due at once."""
        server = self._server
        dataset, space = server.dataset, server.space
        if server.pause is not None or (space.full and space.exhausted):
            return False
        if space.early_expiry.run(dataset.keyspace):
            dataset.take_changes(server.now_ms)
            server.unblocker.serve()
        self._log(dataset.keyspace.ledger.counts[EXPIRED_EARLY], server.now_ms)
        return has_work(dataset.keyspace)

    def _log(self, total: int, now_ms: int) -> None:
        if total < self._logged:  # CONFIG RESETSTAT has reset the total.
            self._logged = 0
        if total > self._logged and now_ms >= self._next_log_ms:
            log_line(
                f"{total - self._logged} results have expired early, to stay within"
                " maxmemory; raise it, or keep results for less time"
            )
            self._logged, self._next_log_ms = total, now_ms + _LOG_MS
