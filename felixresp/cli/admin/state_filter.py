"""The values of ``felixresp queues --state``: every state that the tools show."""

from __future__ import annotations

from felixresp.diagnosis.findings import group_badge, stream_badge
from felixresp.diagnosis.overview import Stream
from felixresp.diagnosis.states import (
    LABELS,
    OLD_LETTERS,
    PARTLY_PAUSED,
    RUN_TWICE,
    UNCONSUMED,
)


def _value(label: str) -> str:
    return label.lower().replace(" ", "-")


# The labels that XOVERVIEW cannot select, each with the states that may have it.
BY_LABEL = {
    _value(label): (label, states)
    for label, states in (
        (LABELS["nogroup"], ("nogroup", "idle")),
        (RUN_TWICE, ("failing",)),
        (PARTLY_PAUSED, ("paused",)),
        (UNCONSUMED, ("look",)),  # Only lists have this label.
    )
}
# Each value of --state, with XOVERVIEW's name for that state, which is accepted too.
STATES = {
    "attention": "look",
    "dead": "dead",
    **{_value(label): state for state, label in LABELS.items()},
    **{value: states[0] for value, (_, states) in BY_LABEL.items()},
}


def parse(text: str) -> str:
    """Accept a state as the tools print it, or as XOVERVIEW names it."""
    name = _value(text)
    if name == _value(OLD_LETTERS):
        return "dead"
    return next((key for key, state in STATES.items() if state == name), name)


def labels_of(queue: Stream) -> list[str]:
    """Return the labels that the queue's rows show."""
    badges = [group_badge(queue, one) for one in queue.groups] or [stream_badge(queue)]
    return [badge.label for badge in badges]
