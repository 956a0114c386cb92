"""The limits on the pause of writes in which shards take a backup's snapshots."""

from __future__ import annotations

from collections.abc import Callable

_PAUSE_MS = 750
# After a pause, writes go on for this multiple of its length, plus _COOLDOWN_MS. So a
# user who may make backups cannot stop the server with one pause after another.
_COOLDOWN_FACTOR = 4
_COOLDOWN_MS = 100


class BackupPause:
    def __init__(self) -> None:
        self.next_ms = 0  # No pause may begin earlier.
        self._began_ms = 0
        self._lift: Callable[[], None] | None = None  # Set while the pause lasts.

    def begin(self, now_ms: int, lift: Callable[[], None]) -> int:
        """Begin a pause, and return the time at which the server must resume writes.

        ``lift`` is called if end() or cancel() ends the pause early.
        """
        self._began_ms, self._lift = now_ms, lift
        self._cool_down(_PAUSE_MS)
        return now_ms + _PAUSE_MS

    def note_resumed(self) -> None:
        """Note that writes have resumed, at the time limit or by CLIENT UNPAUSE."""
        self._lift = None

    def end(self, now_ms: int) -> bool:
        """End the pause. Return False if writes had resumed already."""
        if self._lift is None:
            return False
        self.cancel()
        self._cool_down(min(now_ms - self._began_ms, _PAUSE_MS))
        return True

    def cancel(self) -> None:
        lift, self._lift = self._lift, None
        if lift is not None:
            lift()

    def _cool_down(self, paused_ms: int) -> None:
        ended_ms = self._began_ms + paused_ms
        self.next_ms = ended_ms + _COOLDOWN_FACTOR * paused_ms + _COOLDOWN_MS
