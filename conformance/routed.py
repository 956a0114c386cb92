"""Which cases can be played through a router, in a database that is on one shard."""

from __future__ import annotations

from .script import Action, Case

DATABASE = 1


def is_playable(case: Case) -> bool:
    """Whether it does without what reaches from one database into another."""
    in_multi: set[str] = set()
    for step in case.steps:
        if step.action is not Action.COMMAND:
            continue
        name, *rest = map(str.upper, step.words)
        if name in ("SWAPDB", "MOVE") or (name == "COPY" and "DB" in rest[2:]):
            return False
        if name == "SELECT" and step.connection in in_multi:
            return False
        if name == "MULTI":
            in_multi.add(step.connection)
        elif name in ("EXEC", "DISCARD", "RESET"):
            in_multi.discard(step.connection)
    return True
