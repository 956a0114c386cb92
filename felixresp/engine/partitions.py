"""Sum up a queue from its streams: its state, and how many jobs its trouble affects."""

from __future__ import annotations

# A queue is not called healthy once a job has unexpectedly waited this long.
LONG_WAIT_MS = 600_000
_RETRYING_MIN = 10
# The states of a group that do not explain why its jobs wait.
_DELIVERING = "abandoned", "overfull", "dying", "failing", "runs", "idle"


def queue_state(
    worst: str, retrying: float, dead_letters: float, finished_rate: float
) -> str:
    """Return a queue's state, from the worst state of its streams and their sums.

    The states "runs" (active) and "dying" (new dead letters) become "failing" if many
    jobs are retrying. A few are not enough, as a busy queue always has some.
    ``retrying`` leaves out the groups with a failing-ms of 0.
    """
    if worst not in ("dying", "runs"):
        return worst
    if retrying < _RETRYING_MIN or retrying <= finished_rate:
        return worst
    if worst == "dying" and retrying <= dead_letters:
        return worst
    return "failing"


def unexpected_wait(first_wait: int, late_ms: int) -> int:
    """Return how long a group's oldest undelivered job has waited, or 0 if that is
    within the group's late-ms."""
    return first_wait if first_wait > late_ms else 0


def unexpected_expiries(expired: float, jobs: float) -> int:
    """Return how many of a queue's recent jobs max-age-ms has dropped, or 0 if that is
    at most a tenth. Queues drop a few stale jobs on purpose."""
    return int(expired) if 10 * expired > jobs else 0


def long_delay(first_wait: float, overdue_run: float) -> float:
    """Return for how long a job has waited or run, if that is too long; else 0."""
    return max(first_wait if first_wait >= LONG_WAIT_MS else 0, overdue_run)


def holds_up(state: str) -> bool:
    """Return whether this state of a group is what keeps its jobs waiting."""
    return state not in _DELIVERING


def harm(dead_letters: float, retrying: float, held_up: float) -> float:
    """Count the jobs that a queue's trouble affects. Findings are ranked by this."""
    return dead_letters + retrying + held_up
