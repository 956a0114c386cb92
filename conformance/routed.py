"""Which cases can be played through a router, in a database that is on one shard."""

from __future__ import annotations

from .script import Action, Case

DATABASE = 1
_REFUSED = ("SWAPDB", "MOVE", "BACKUP")
_REFUSED_IN_MULTI = (["SELECT"], ["ACL", "DELUSER"])


def is_playable(case: Case) -> bool:
    """Whether it does without what shards refuse, and without looking in this shard's
    slow log for a change of users, which shard 0 makes."""
    commands = [step.text.upper() for step in case.steps]
    if "SLOWLOG GET" in commands and any(c.startswith("ACL SETUSER") for c in commands):
        return False
    in_multi: set[str] = set()
    for step in case.steps:
        if step.action is not Action.COMMAND:
            continue
        name, *rest = map(str.upper, step.words)
        if name in _REFUSED or (name == "COPY" and "DB" in rest[2:]):
            return False
        is_queued = step.connection in in_multi
        if is_queued and any(w == [name, *rest][: len(w)] for w in _REFUSED_IN_MULTI):
            return False
        if name == "MULTI":
            in_multi.add(step.connection)
        elif name in ("EXEC", "DISCARD", "RESET"):
            in_multi.discard(step.connection)
    return True
