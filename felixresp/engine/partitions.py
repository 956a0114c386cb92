"""The state and the harm of a queue, from those of its streams."""

from __future__ import annotations

LONG_WAIT_MS = 600_000  # From this unexpected wait on, no queue is called healthy.
_RETRYING_MIN = 10
_DELIVERING = "overfull", "dying", "failing", "runs", "idle"


def queue_state(
    worst: str, retrying: float, dead_letters: float, finished_rate: float
) -> str:
    """Return a queue's state, from the worst state of its streams and their sums.

    It is "failing", rather than active or with new dead letters, if many of its jobs
    are retrying. A busy queue always has a few. ``retrying`` leaves out the groups
    with a failing-ms of 0.
    """
    if worst not in ("dying", "runs"):
        return worst
    if retrying < _RETRYING_MIN or retrying <= finished_rate:
        return worst
    if worst == "dying" and retrying <= dead_letters:
        return worst
    return "failing"


def unexpected_wait(first_wait: int, late_ms: int) -> int:
    """Return a group's first wait, or 0 if its late-ms says that this is normal."""
    return first_wait if first_wait > late_ms else 0


def long_delay(first_wait: float, overdue_run: float) -> float:
    """Return for how long a job has waited or run, if that is too long; else 0."""
    return max(first_wait if first_wait >= LONG_WAIT_MS else 0, overdue_run)


def holds_up(state: str) -> bool:
    """Return whether this state of a group is what keeps its jobs waiting."""
    return state not in _DELIVERING


def harm(dead_letters: float, retrying: float, held_up: float) -> float:
    """Count the jobs that a queue's trouble affects. Findings are ranked by this."""
    return dead_letters + retrying + held_up
