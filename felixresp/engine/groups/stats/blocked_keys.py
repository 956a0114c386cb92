"""Tell what the waiting jobs of a key wait for.

Lanes do not list their jobs in flight, and there may be a million of each. So this
looks at the oldest lanes and the first claims only.
"""

from __future__ import annotations

from itertools import chain, islice
from typing import TYPE_CHECKING, Final

from felixresp.engine.groups.stats.trouble import LOOKS_MAX

if TYPE_CHECKING:
    from felixresp.engine.groups.group import Group
    from felixresp.engine.groups.lanes.lanes import Lane, Lanes

RETRY: Final = b"retry"  # A job that is suspended or retrying, or has been.
_FIRST_RUN: Final = b"running"
_RATE: Final = b"rate"


def sample_lanes(group: Group, lanes: Lanes) -> dict[Lane, bytes]:
    """Return lanes that have work, each with what blocks it; empty if nothing does."""
    first_runs: dict[Lane, int] = {}
    running = group.in_flight - len(group.delayed)
    for id_ in islice(group.claimed(), min(running, LOOKS_MAX)):
        lane = lanes.flying.get(id_)
        if lane is not None and id_ not in group.histories:
            first_runs[lane] = first_runs.get(lane, 0) + 1
    next_up = [ring.first for ring in lanes.rings if ring.first is not None]
    return {
        one: _blocker(lanes, one, first_runs.get(one, 0))
        for one in chain(islice(lanes.by_key.values(), LOOKS_MAX), first_runs, next_up)
        if one.queues or one.owed is not None
    }


def _blocker(lanes: Lanes, lane: Lane, first_runs: int) -> bytes:
    if lane.started:
        return RETRY
    if not lane.is_blocked:
        return b""
    if lane.in_flight >= lanes.in_flight_max and first_runs < lane.in_flight:
        return RETRY
    rate = lanes.key_rate
    return _RATE if rate.count and rate.capacity(lane.key) <= 0 else _FIRST_RUN


def keys_blocked_by(group: Group) -> list[bytes]:
    """What the keys that are at a limit wait for."""
    lanes = None if group.limits is None else group.limits.lanes
    if lanes is None or not lanes.blocked:
        return []
    sample = sample_lanes(group, lanes)
    return sorted({cause for lane, cause in sample.items() if lane.is_blocked})


def sample_cost(group: Group) -> int:
    """The most lanes and claims that sample_lanes() would look at."""
    lanes = None if group.limits is None else group.limits.lanes
    if lanes is None:
        return 0
    return min(len(lanes.by_key), LOOKS_MAX) + min(group.in_flight, LOOKS_MAX)
