"""Wait for the parallel steps that are still running when a task fails or is suspended.

``asyncio.gather`` leaves them running, and no thread can be cancelled. The next run
would start them a second time.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from felixresp.tasks.errors import Suspended
from felixresp.tasks.steps.attempts import AttemptCount
from felixresp.tasks.steps.run_state import RunState
from felixresp.worker.failures import Failure, warn

if TYPE_CHECKING:
    from felixresp.tasks.task import Task

_WAIT_S = 60  # A step may hang, or wait for the branch that has failed.
_PAUSE_S = 0.02


def is_last_run(
    state: RunState, task: Task[..., Any], error: BaseException | None
) -> bool:
    """Tell whether the job becomes a dead letter, if no cleanup waits."""
    outcome = state.end or error
    if outcome is None or isinstance(outcome, Suspended):
        return False
    return task.gives_up(Failure(outcome), AttemptCount(state).counted)


def until_ended(
    steps: set[str], state: RunState, task: Task[..., Any]
) -> Iterator[float]:
    """Yield times to sleep until these steps have removed themselves from the set."""
    began = time.monotonic()
    deadline = began + min(task.timeout or _WAIT_S, _WAIT_S)
    with state.asking():  # The task's timeout must not replace its outcome.
        while steps and time.monotonic() < deadline:
            yield _PAUSE_S

    if step := min(steps.copy(), default=""):
        warn("job %s leaves step %s running, and may run it twice", state.job_id, step)

    # The time spent here counts towards the job's sleep or wait.
    wait = state.end
    if isinstance(wait, Suspended) and wait.delay_s:
        wait.delay_s = max(wait.delay_s - (time.monotonic() - began), _PAUSE_S)
