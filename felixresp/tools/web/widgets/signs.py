"""The colour and the icon with which the pages show a state."""

from __future__ import annotations

from typing import NamedTuple

from felixresp.diagnosis.states import LABELS, Badge, NextStep, Severity
from felixresp.tools.queries.jobs import STATES, SUCCEEDED


class Sign(NamedTuple):
    colour: str  # A CSS class.
    icon: str  # A symbol of signs.html.
    is_calm: bool = False  # The label beside it is grey.


_JOB_STATES = (*STATES, "dead", SUCCEEDED)
_BY_SEVERITY = {
    Severity.BAD: Sign("alarm", "alarm"),
    Severity.WARN: Sign("warn", "alarm"),
    Severity.HOLD: Sign("hold", "alarm"),
    Severity.OK: Sign("succeeded", "dot", is_calm=True),
    Severity.IDLE: Sign("hold", "none", is_calm=True),
}


def job_sign(state: str) -> Sign:
    """Return a job's sign. The server counts a cancelling job as running."""
    if state == "finished":  # Acknowledged, which need not mean that it has succeeded.
        return Sign("hold", "tick")
    name = "running" if state == "cancelling" else state
    return Sign(name, name) if name in _JOB_STATES else Sign("hold", "none")


def badge_sign(badge: Badge) -> Sign:
    """Return a queue's sign. A finding on dead or retrying jobs borrows theirs."""
    if badge.severity is not Severity.BAD:
        if badge.step is NextStep.KEYS:
            return Sign("hold", "paused")
        if badge.step is NextStep.LETTERS:
            return job_sign("dead")
        if badge.step is NextStep.RETRIES or badge.label == LABELS["failing"]:
            return job_sign("retrying")
    return _BY_SEVERITY[badge.severity]
