"""The values of the setting ``dead-letters-full``, and its default for task queues.

The server recognises a task queue and applies that default without storing it, so
stored task queues lack the setting.
"""

from __future__ import annotations

from typing import Final

from felixresp.config import Settings
from felixresp.job_format import library_of

RULE: Final = "dead-letters-full"
BLOCK: Final = "block"
KEEP: Final = "keep"
DISCARD_OLD: Final = "discard-old"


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

    return {**own, RULE: KEEP} if library_of(name.decode("latin-1"), own) else own
