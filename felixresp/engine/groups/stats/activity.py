"""A group's statistics, for XOVERVIEW, XGROUP DESCRIBE and the log. None is stored."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from felixresp.engine.groups.stats.duplicates import Duplicates
    from felixresp.engine.groups.stats.measurements import Measurements
    from felixresp.engine.ids import EntryID
    from felixresp.engine.task_stats import Task


class Activity:
    """Counts since the server started, and times in unix ms (0 for never)."""

    __slots__ = (
        "_finished_at_sample",
        "at_limit_since_ms",
        "duplicates",
        "expired",
        "finished",
        "lapsed",
        "lapsed_connected",
        "last_poll_ms",
        "last_recovery_ms",
        "measurements",
        "paused_adds",
        "polls_capped",
        "positioned_ms",
        "refetched_id",
        "resumed_ms",
        "skipped",
        "tasks",
        "trimmed",
        "trimmed_running",
        "unchecked_reads",
    )  # fmt: skip

    def __init__(self) -> None:
        self.finished = 0  # Entries acknowledged, or delivered with NOACK.
        self.skipped = 0  # Entries deleted from the stream before they were finished.
        self.expired = 0  # Entries finished because of max-age-ms.
        self.paused_adds = 0  # Entries added to paused keys since the last sample.
        self.polls_capped = 0  # Polls refused at max-in-flight.
        self.lapsed = 0  # Claims that expired.
        self.lapsed_connected = 0  # Claims that expired with their worker connected.
        self.duplicates: Duplicates | None = None  # None until a claim has expired.
        self.refetched_id = 0  # May be stale: see refetches.py.
        self.last_poll_ms = 0  # Empty polls count too, but no empty XAUTOCLAIM.
        self.last_recovery_ms = 0  # A command of a worker's own recovery loop.
        self.measurements: Measurements | None = None  # Only in mode redis.
        # When the group was created, restored or moved: its backlog waits since then.
        self.positioned_ms = 0
        self.resumed_ms = 0  # The end of the last pause.
        self.at_limit_since_ms = 0  # At max-in-flight or max-acked-ahead-ranges.
        self.tasks: dict[bytes, Task] | None = None  # None until a job has a name.
        # Until then few XREADGROUPs look for one. So many more do not.
        self.unchecked_reads = 0
        # Unfinished entries that trims have deleted, by the number of the minute.
        self.trimmed: dict[int, int] | None = None
        self.trimmed_running: set[EntryID] | None = None  # See trim_losses.py.
        self._finished_at_sample = 0

    @property
    def finished_since_sample(self) -> int:
        return self.finished - self._finished_at_sample

    def sample_finished(self) -> int:
        """Return the number of entries finished since the previous sample."""
        count = self.finished_since_sample
        self._finished_at_sample = self.finished
        return count

    def note_limit(self, now_ms: int, *, is_reached: bool) -> None:
        """Remember the first of the consecutive checks that found a limit reached."""
        if not is_reached:
            self.at_limit_since_ms = 0
        elif not self.at_limit_since_ms:
            self.at_limit_since_ms = now_ms
