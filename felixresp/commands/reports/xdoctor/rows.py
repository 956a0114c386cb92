"""Ask for the rows of XDOCTOR's report, and rank their groups."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from typing import Any, TypeVar

from felixresp.commands.error_texts import CommandError
from felixresp.engine.groups.stats.overview import STATES, State
from felixresp.engine.partitions import queue_state
from felixresp.protocol.fast_parser import read_reply

_T = TypeVar("_T")
Requests = Generator[list[bytes], bytes, _T]
Fields = dict[str, Any]

_RANKS = {name.decode(): state for state, name in STATES.items()}


def ask(*request: bytes) -> Requests[Fields]:
    """Raises CommandError."""
    reply = yield list(request)
    if reply.startswith(b"-"):
        raise CommandError(reply[1:-2])
    return fields(read_reply(reply))


def fields(reply: Any) -> Fields:
    """Read a map of RESP2 or RESP3; nil is an empty one."""
    if not isinstance(reply, dict):
        reply = dict(zip(reply[::2], reply[1::2], strict=True)) if reply else {}
    return {name.decode(): value for name, value in reply.items()}


def ranked_groups(rows: Sequence[Fields]) -> list[Fields]:
    """Return the groups of a queue's streams, worst first, each with its ``stream``.

    A stream without groups stands for itself, with the name None.
    """
    groups: list[Fields] = []
    for row in rows:
        itself: Fields = {**row, "name": None}
        for one in [fields(one) for one in row["groups"]] or [itself]:
            groups.append(one | {"stream": row, "state": one["state"].decode()})
    worst = min((one["state"] for one in groups), key=_rank)
    retrying, dead = total(groups, "delayed"), total(groups, "dead-letters")
    rate = sum(float(row["finished-rate"]) for row in rows)
    # Only the queue as a whole shows that many of its jobs are retrying.
    if (state := queue_state(worst, retrying, dead, rate)) != worst:
        for group in groups:
            if group.get("delayed") and group["state"] in (worst, "runs"):
                group["state"] = state
    return sorted(groups, key=_severity)


def total(groups: Sequence[Fields], field: str) -> int:
    return sum(one.get(field, 0) for one in groups)


def needs_attention(group: Fields) -> bool:
    rank = _rank(group["state"])
    return rank < State.PAUSED or (rank == State.PAUSED and group["waiting"] > 0)


def _rank(state: str) -> int:
    """A state from a newer server comes first."""
    return _RANKS.get(state, -1)


def _severity(group: Fields) -> tuple[bool, int, int]:
    dead, rank = group["dead-letters"], _rank(group["state"])
    if needs_attention(group):
        return False, rank, -dead - group.get("delayed", 0)
    return True, -dead, rank
