"""The values of the setting ``dead-letters-full``, and its default for task queues.

The server recognises a task queue and applies that default without storing it, so
stored task queues lack the setting.
"""

from __future__ import annotations

from typing import Final

from felixresp.config import Settings
from felixresp.job_format import CELERY_FOLLOW_MAX_MS, CELERY_IN_FLIGHT_MAX, GROUP

RULE: Final = "dead-letters-full"
BLOCK: Final = "block"
KEEP: Final = "keep"
DISCARD_OLD: Final = "discard-old"

_WORKERS: Final = GROUP.encode()
# How to recognise a task queue: the group's name, and settings that its library stores.
_TASK_QUEUES: Final = (
    (
        _WORKERS,
        {"key-field": "key", "priority-field": "priority", "max-attempts": "0"},
    ),
    (b"taskiq", {"claims-follow": "connection"}),
    # Celery's queues have two rows, because an application may override the settings of
    # either.
    (_WORKERS, {"follow-max-ms": str(CELERY_FOLLOW_MAX_MS)}),
    (
        _WORKERS,
        {
            "claims-follow": "connection",
            "priority-field": "priority",
            "max-in-flight": str(CELERY_IN_FLIGHT_MAX),
        },
    ),
)


def with_default_rule(
    name: bytes, own: dict[str, str], server: Settings
) -> dict[str, str]:
    """Return the group's own settings, adding the default rule for a task queue.

    A group that has its own dead-letters-full or max-dead-letters gets no default.
    """
    if RULE in own or server.group_dead_letters_full != BLOCK:
        return own

    # A limit equal to the server's counts as not set, because stored groups have
    # that value where a worker has removed its limit.
    limit = str(server.group_max_dead_letters)
    if own.get("max-dead-letters", limit) != limit:
        return own

    for group_name, typical_settings in _TASK_QUEUES:
        if name == group_name and typical_settings.items() <= own.items():
            return {**own, RULE: KEEP}
    return own
