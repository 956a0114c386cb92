"""Wait for the parallel steps that are still running when a task fails or is suspended.

``asyncio.gather`` leaves them running, and no thread can be cancelled. The next run
would start them a second time.
"""

from __future__ import annotations

import time
from collections.abc import Iterator

from felixresp.tasks.errors import Suspended
from felixresp.tasks.steps.run_state import RunState
from felixresp.worker.failures import warn

_WAIT_S = 60  # A step may hang, or wait for the branch that has failed.
_PAUSE_S = 0.02


def until_ended(steps: set[str], state: RunState) -> Iterator[float]:
    """Yield times to sleep until these steps have removed themselves from the set."""
    if not steps:
        return
    began = time.monotonic()
    with state.asking():  # The task's timeout must not replace its outcome.
        while steps and time.monotonic() - began < _WAIT_S:
            yield _PAUSE_S
    if step := min(steps.copy(), default=""):
        warn("job %s leaves step %s running, and may run it twice", state.job_id, step)
    wait = state.end
    if isinstance(wait, Suspended) and wait.delay_s:
        wait.delay_s = max(wait.delay_s - (time.monotonic() - began), _PAUSE_S)
