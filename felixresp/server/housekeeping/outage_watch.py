"""Notice when no heartbeat can be served, so that durable claims outlast it.

No heartbeat is served while the process does not run, while clients are paused (also by
a lease in doubt), while no write fits on the disk, or while replies wait for a commit.
In the last case, a client that reconnects does not get past its greeting.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from felixresp.server.server import Server

_CHECK_MS: Final = 1000
# A gap this long between two readings of the clock is a stall: even an idle server
# reads it sooner.
_STALL_MS: Final = 2 * _CHECK_MS


class OutageWatch:
    """Records the server's stalls in the ledger.

    The first reading of the clock from ``due_ms`` on must call check(), before any
    claim expires. The server's timer fires at ``due_ms``, so there is such a reading.
    """

    def __init__(self, server: Server, now_ms: int) -> None:
        self._server = server
        # The durable batch at the last check, if replies were waiting then; otherwise
        # -1.
        self._stuck_seq = -1
        self.restart(now_ms)

    def restart(self, now_ms: int) -> None:
        """Watch from this time on. A jump of DEBUG ADVANCE is no stall."""
        self.due_ms = now_ms + _CHECK_MS
        self._checked_ms = self._alive_ms = now_ms

    def note_script(self, now_ms: int) -> None:
        """Note that a long script runs. That is no stall: its time is counted apart."""
        self._alive_ms = now_ms

    def check(self, last_read_ms: int, now_ms: int) -> None:
        """Record a stall, if the server has been unable to serve since the last check.

        The first second or so of each stall counts as ordinary time. So a dead worker's
        claim ends even if every commit is slow.
        """
        server = self._server
        dataset, space = server.dataset, server.space
        committer, ledger = dataset.committer, dataset.keyspace.ledger
        stalls, alive_ms = ledger.outages.stalls, max(self._alive_ms, last_read_ms)

        waits = committer.durable < committer.watermark
        is_blocked = (
            server.pause is not None
            or (space.full and space.exhausted)
            or (waits and committer.durable == self._stuck_seq)
        )

        if stalls.is_ongoing:
            stalls.note(self._checked_ms, now_ms)
        elif now_ms - alive_ms >= _STALL_MS:
            stalls.note(alive_ms + _CHECK_MS, now_ms)
        elif is_blocked:
            stalls.note(now_ms, now_ms)
        stalls.is_ongoing = is_blocked

        self._checked_ms, self.due_ms = now_ms, now_ms + _CHECK_MS
        self._stuck_seq = committer.durable if waits else -1
