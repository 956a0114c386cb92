"""How often a worker checks a queue. Its queues are due together, to share requests."""

from __future__ import annotations

import math
import random
from collections.abc import Sequence

_QUEUES_A_SECOND = 30
_SLOWDOWN_MAX_S = 10
_SETTLED_QUEUES_A_SECOND = 5
# No longer than a lease lasts, so that a new release is seen before it can end.
_SETTLED_MAX_S = 4
_EARLY_S = 0.01  # A timer that fires early must not get the same time again.


class Intervals:
    def __init__(self, consumer: str, queue: str, all_queues: Sequence[str]) -> None:
        count = len(all_queues)
        # A worker with many queues checks each less often, so that they cost little
        # more than a few.
        self.slowdown_s = min((count - 1) // _QUEUES_A_SECOND, _SLOWDOWN_MAX_S)
        self.usual_s = 1 + self.slowdown_s
        settled_s = min(math.ceil(count / _SETTLED_QUEUES_A_SECOND), _SETTLED_MAX_S)
        self.settled_s = max(settled_s, self.usual_s)

        # A random offset spreads the load: each worker, and each batch of its queues,
        # is due at another time.
        batch = all_queues.index(queue) // _QUEUES_A_SECOND
        self._offset_s = random.Random(f"{consumer} {batch}").uniform(0, self.settled_s)

    def next_time(self, now: float, interval_s: float) -> float:
        """Return when something that happens at this interval is due next."""
        elapsed = (now + _EARLY_S - self._offset_s) // interval_s
        return self._offset_s + (elapsed + 1) * interval_s
