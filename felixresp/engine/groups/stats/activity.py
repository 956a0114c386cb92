"""A group's statistics, for XOVERVIEW, XGROUP DESCRIBE and the log. None is stored."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from felixresp.engine.groups.stats.duplicates import Duplicates
    from felixresp.engine.groups.stats.measurements import Measurements
    from felixresp.engine.ids import EntryID
    from felixresp.engine.task_stats import Task


class Activity:
    """Counts since the server started, and times on the engine's clock (0: never)."""

    __slots__ = (
        "_finished_at_sample",
        "at_limit_since_ms",
        "duplicates",
        "expired",
        "expired_by_minute",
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
        # A job that its worker keeps fetching again. It may have finished since, so
        # read it through refetches.refetched_job().
        self.refetched_id = 0

        # An empty poll counts too, but not an XCLAIM or XAUTOCLAIM that takes nothing.
        self.last_poll_ms = 0
        # The last command of a worker's own recovery loop, such as XAUTOCLAIM.
        self.last_recovery_ms = 0
        self.measurements: Measurements | None = None  # Only in mode redis.

        # When the group was created, restored or given a new position. Its backlog
        # counts as waiting only since then.
        self.positioned_ms = 0
        self.resumed_ms = 0  # The end of the last pause.
        # Since when the group has been at max-in-flight or max-acked-ahead-ranges.
        self.at_limit_since_ms = 0

        # Statistics by task name. None until a job with a task name is delivered.
        self.tasks: dict[bytes, Task] | None = None
        # While no job has had a task name, most XREADGROUPs do not look for one, to
        # save time. This many more will skip the check.
        self.unchecked_reads = 0

        # Entries finished because of max-age-ms, by the number of the minute.
        self.expired_by_minute: dict[int, int] | None = None
        # Unfinished entries that trims have deleted, by the number of the minute.
        self.trimmed: dict[int, int] | None = None
        # Jobs that were trimmed while they ran. Each counts as lost only if the group
        # drops it before its worker acknowledges it.
        self.trimmed_running: set[EntryID] | None = None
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
        """Keep ``at_limit_since_ms`` at the first of the consecutive checks that found
        the group at a limit."""
        if not is_reached:
            self.at_limit_since_ms = 0
        elif not self.at_limit_since_ms:
            self.at_limit_since_ms = now_ms
