"""Notice when no heartbeat can be served, so that durable claims outlast it.

That is when the process does not run, clients are paused (also by a lease in doubt), no
write fits on the disk, or replies wait for a commit: then a client that reconnects does
not get past its greeting.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from felixresp.server.server import Server

_CHECK_MS: Final = 1000
_STALL_MS: Final = 2 * _CHECK_MS  # Even an idle server reads the clock sooner.


class OutageWatch:
    """The first reading of the clock from ``due_ms`` on must call check(), before any
    claim expires. The timer sees to it that there is one."""

    def __init__(self, server: Server, now_ms: int) -> None:
        self._server = server
        self._stuck_seq = -1  # What was durable at the last check, if replies waited.
        self.restart(now_ms)

    def restart(self, now_ms: int) -> None:
        """Watch from this time on. A jump of DEBUG ADVANCE is no stall."""
        self.due_ms = now_ms + _CHECK_MS
        self._checked_ms = self._alive_ms = now_ms

    def note_script(self, now_ms: int) -> None:
        """A long script is no stall: long_scripts.py notes its time."""
        self._alive_ms = now_ms

    def check(self, last_read_ms: int, now_ms: int) -> None:
        """The first second or so of each stall counts as ordinary time. So a dead
        worker's claim ends even if every commit is slow."""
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
