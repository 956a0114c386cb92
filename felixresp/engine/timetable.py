"""When scheduled entries and cron schedules come due, over all streams.

Times are on the system's clock, as those of expiries are.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from felixresp.engine.due import DeadlineQueue

if TYPE_CHECKING:
    from felixresp.engine.streams.cron import Cron
    from felixresp.engine.streams.schedule import Schedule


class Timetable:
    __slots__ = ("cron_count", "cron_marks", "cron_runs", "scheduled", "schedules")

    def __init__(self) -> None:
        self.scheduled = 0  # Entries that wait in any schedule.
        self.cron_count = 0
        self.schedules: DeadlineQueue[Schedule] = DeadlineQueue(_is_armed)
        # Cron schedules by name: by next time, and by last run or SET, latest first.
        self.cron_runs: DeadlineQueue[tuple[Cron, bytes]] = DeadlineQueue(_is_next)
        self.cron_marks: DeadlineQueue[tuple[Cron, bytes]] = DeadlineQueue(_is_last)

    def soonest_ms(self) -> int:
        """Return a lower bound for the next time at which anything is due."""
        return min(self.schedules.soonest_ms, self.cron_runs.soonest_ms)


def _is_armed(due_ms: int, schedule: Schedule) -> bool:
    return schedule.armed_ms == due_ms


def _is_next(due_ms: int, named: tuple[Cron, bytes]) -> bool:
    job = named[0].jobs.get(named[1])
    return job is not None and job.next_ms == due_ms


def _is_last(negated_ms: int, named: tuple[Cron, bytes]) -> bool:
    job = named[0].jobs.get(named[1])
    return job is not None and job.since_ms == -negated_ms
