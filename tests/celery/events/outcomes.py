"""What became of a cell's tasks, and when that is worse than on Redis."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

_RANKS = {"SUCCESS": 2, "FAILURE": 1}  # In any other state a caller waits.


class Task(NamedTuple):
    starts: int
    state: str

    def __str__(self):
        return f"{self.starts} {self.state}"

    def is_worse_than(self, other):
        if self.state == other.state == "SUCCESS":
            return self.starts > other.starts
        return _RANKS.get(self.state, 0) < _RANKS.get(other.state, 0)


ONCE = Task(1, "SUCCESS")
OTHERS = 3  # With the first task they fill a worker's prefetch, so it stops polling.


@dataclass(frozen=True)
class Outcome:
    """The defaults are those of a run without an event."""

    first: Task = ONCE  # The link of the chain that runs during the event.
    second: Task = ONCE
    others: tuple[Task, ...] = (ONCE,) * OTHERS
    errbacks: int = 0
    unacked: int = 0
    worker_quit: bool = False  # Over a lost connection.
    stuck_at: str = ""  # The wait that passed its deadline.

    @property
    def tasks(self):
        return self.first, self.second, *self.others

    def is_worse_than(self, other):
        if self.first.state == "FAILURE" and other.errbacks and not self.errbacks:
            return True
        return any(map(Task.is_worse_than, self.tasks, other.tasks, strict=False))
