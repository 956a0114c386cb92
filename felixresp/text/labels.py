"""What the command line, the dashboard and XDOCTOR call the state of a queue."""

from __future__ import annotations

from collections.abc import Mapping

# By XOVERVIEW's name of the state.
LABELS: Mapping[str, str] = {
    "full": "DLQ full",
    "stuck": "Stalled",
    "breaker": "Breaker open",
    "unread": "No workers",
    "nogroup": "No group",
    "overdue": "Job overdue",
    "late": "Late",
    "behind": "Falling behind",
    "cap": "At limit",
    "overfull": "DLQ over limit",
    "dying": "New dead letters",
    "failing": "Jobs failing",
    "paused": "Paused",
    "runs": "Active",
    "idle": "Idle",
}
PAUSED_KEYS = "Paused keys"
PARTLY_PAUSED = "Partly paused"
RUN_TWICE = "Jobs run twice"
OLD_LETTERS = "Dead letters"
UNCONSUMED = "Not consumed"


def label_of(state: str) -> str:
    """A state from a newer server is shown by its name."""
    return LABELS.get(state) or state.capitalize()
