"""The states of a queue: one row has all that the tools show of each."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum

# Labels for what is not a state of XOVERVIEW.
PAUSED_KEYS = "Paused keys"
# XOVERVIEW's filter for the queues with a paused group, whatever their state.
ANY_PAUSED = "any-paused"
PARTLY_PAUSED = "Partly paused"
RUN_TWICE = "Jobs run twice"
OLD_LETTERS = "Dead letters"
UNCONSUMED = "Not consumed"


class Severity(Enum):
    """How urgent a state is. The value is its CSS class."""

    BAD = "bad"  # Nothing is delivered until an operator acts.
    WARN = "warn"
    HOLD = "hold"
    OK = "ok"
    IDLE = "idle"


class NextStep(Enum):
    """The suggested action. The value is its button's label."""

    LETTERS = "Dead letters"
    RETRIES = "Retrying jobs"
    WHY = "Details"
    WORKERS = "Workers"
    RESUME = "Resume…"
    LIST = "Elements"
    KEYS = "Keys"


@dataclass(frozen=True, slots=True)
class Badge:
    """How a state is displayed: with a sign and a label, never by colour alone."""

    severity: Severity
    label: str
    step: NextStep | None = None
    tab: str = ""  # The tab of jobs on which the queue's page opens.
    # Whether the state describes the whole queue, not just the partitions that have it.
    is_of_all_partitions: bool = False

    @property
    def sign(self) -> str:
        """A symbol that is one terminal column wide."""
        return _SIGNS[self.severity]


_SIGNS = {
    Severity.BAD: "■",
    Severity.WARN: "▲",
    Severity.HOLD: "‖",
    Severity.OK: "●",
    Severity.IDLE: " ",
}
# By XOVERVIEW's name of the state, worst first.
BADGES: Mapping[str, Badge] = {
    "full": Badge(Severity.BAD, "DLQ full", NextStep.LETTERS, "dead"),
    "stuck": Badge(Severity.BAD, "Stalled", NextStep.WHY, "running"),
    "breaker": Badge(Severity.BAD, "Breaker open", NextStep.WHY, "retrying"),
    "unread": Badge(Severity.BAD, "No workers", NextStep.WORKERS, "waiting"),
    "nogroup": Badge(Severity.BAD, "No group", NextStep.WHY, "waiting"),
    "overdue": Badge(Severity.WARN, "Job overdue", NextStep.WORKERS, "running"),
    "late": Badge(Severity.WARN, "Late", NextStep.WHY, "waiting"),
    "behind": Badge(Severity.WARN, "Falling behind", NextStep.WHY, "waiting"),
    "cap": Badge(Severity.WARN, "At limit", NextStep.WORKERS, "running"),
    "abandoned": Badge(Severity.WARN, "Jobs abandoned", NextStep.WORKERS, "running"),
    "overfull": Badge(Severity.WARN, "DLQ over limit", NextStep.LETTERS, "dead"),
    "dying": Badge(
        Severity.WARN,
        "New dead letters",
        NextStep.LETTERS,
        "dead",
        is_of_all_partitions=True,
    ),
    "failing": Badge(
        Severity.WARN,
        "Jobs failing",
        NextStep.WHY,
        "retrying",
        is_of_all_partitions=True,
    ),
    "paused": Badge(Severity.HOLD, "Paused", NextStep.RESUME, "waiting"),
    "runs": Badge(Severity.OK, "Active", NextStep.WHY, is_of_all_partitions=True),
    "idle": Badge(Severity.IDLE, "Idle", is_of_all_partitions=True),
}
STATES = tuple(BADGES)
LABELS = {state: one.label for state, one in BADGES.items()}


def badge(state: str) -> Badge:
    """Return a state's badge. A state from a newer server is shown by its name."""
    return BADGES.get(state) or Badge(Severity.WARN, state.capitalize(), NextStep.WHY)
