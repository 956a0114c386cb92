"""The values of ``dead-letters-full``, and its default for task queues.

The server applies that default, and stores nothing: a server of 0.4.0 cannot load a
group that has the setting, so workers that stored it would rule out a rollback.
"""

from __future__ import annotations

from typing import Final

from felixresp.config import Settings
from felixresp.job_format import GROUP

RULE: Final = "dead-letters-full"
BLOCK: Final = "block"
KEEP: Final = "keep"
DISCARD_OLD: Final = "discard-old"

# By the group's name: settings that felixresp.tasks and its broker for taskiq store.
_TASK_QUEUES: Final = {
    GROUP.encode(): {
        "key-field": "key",
        "priority-field": "priority",
        "max-attempts": "0",
    },
    b"taskiq": {"claims-follow": "connection"},
}


def with_default_rule(
    name: bytes, own: dict[str, str], server: Settings
) -> dict[str, str]:
    """The group's own settings, with ``keep`` for a task queue that has neither a rule
    nor a limit. A deploy takes a limit back by storing the server's."""
    marks = _TASK_QUEUES.get(name)
    if marks is None or RULE in own or server.group_dead_letters_full != BLOCK:
        return own
    if any(own.get(setting) != value for setting, value in marks.items()):
        return own
    limit = str(server.group_max_dead_letters)
    return {**own, RULE: KEEP} if own.get("max-dead-letters", limit) == limit else own
