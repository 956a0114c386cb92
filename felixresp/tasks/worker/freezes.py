"""Notice that the worker was frozen, as in a paused container or a sleeping laptop.

Its claims may have expired meanwhile, and another worker may have finished the jobs. So
no job starts that was polled before the end of a freeze. The supervisor and its
processes thaw in any order, so a process checks that by itself, in shared memory.
"""

from __future__ import annotations

import math
import time

from felixresp.clock import boot_seconds

PULSE_S = 1.0  # The supervisor shows this often that it runs.
# A longer gap between two pulses is a freeze. Claims outlast this several times.
_FREEZE_S = 5.0
CELLS = 3


class Pulse:
    """When the supervisor last ran, and when it last thawed, in shared memory."""

    def __init__(self, cells: memoryview[float]) -> None:
        self._cells = cells

    def write(self, watch: FreezeWatch) -> None:
        # The thaw comes first, so that no process sees a fresh pulse without it.
        self._cells[0] = watch.thawed_at
        self._cells[1], self._cells[2] = watch.ran_at

    def trusted_from(self) -> float:
        """Return the time before which a poll's claims may have expired, by
        ``time.monotonic``. It is infinite while the supervisor seems frozen."""
        cells = self._cells
        if _is_freeze_since(cells[1], cells[2]):
            return math.inf
        return cells[0]


class FreezeWatch:
    """The supervisor's record of its own pulses."""

    def __init__(self) -> None:
        self.thawed_at = 0.0
        self.ran_at = time.monotonic(), boot_seconds()

    def note_pulse(self) -> None:
        # Read the clocks before the check. If a freeze begins between the two, this
        # pulse or the next one notices it.
        earlier, self.ran_at = self.ran_at, (time.monotonic(), boot_seconds())
        if _is_freeze_since(*earlier):
            self.thawed_at = time.monotonic()


def _is_freeze_since(monotonic_s: float, boot_s: float) -> bool:
    """Check both clocks, since the monotonic one stops while the machine sleeps."""
    return (
        time.monotonic() - monotonic_s > _FREEZE_S
        or boot_seconds() - boot_s > _FREEZE_S
    )
