"""Bound and report a job that its own worker fetches again and again.

A worker that runs a failing job again sends the same commands as one that still runs a
long job. So such fetches cost one attempt in each visibility timeout, as many as the
job would lose if its claim expired. A late ack still finishes the long job. Where the
settings make these fetches free, the job is only reported.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from felixresp.engine.groups.dlq.isolation import isolates
from felixresp.engine.ids import EntryID

if TYPE_CHECKING:
    from felixresp.engine.groups.consumers.handouts import HandOut
    from felixresp.engine.groups.group import Group

_LIMIT_MIN: Final = 2
_LIMIT_MAX: Final = 5


def note_refetch(group: Group, handout: HandOut, now_ms: int) -> None:
    """Count a worker's repeated fetch of its own claim, at most once in each visibility
    timeout."""
    if not group.mode.leases:
        return
    if _is_in_new_timeout(group, handout, now_ms):
        handout.refetches += 1
        handout.refetched_ms = now_ms
    if handout.refetches >= _refetch_limit(group) and not refetched_job(group):
        group.activity.refetched_id = handout.ids[0]


def refetch_costs_attempt(group: Group, handout: HandOut, now_ms: int) -> bool:
    """Whether a worker's fetch of its own claim costs an attempt. Ask only for a
    reply's first job: the others may just wait behind it."""
    settings = group.settings
    return (
        settings.group_max_attempts > 0  # It is 0 in mode redis.
        and isolates(group)
        and not group.paused  # A pause is how an operator stops the loss of attempts.
        and settings.group_claims_follow != "connection"
        and _is_in_new_timeout(group, handout, now_ms)
    )


def _is_in_new_timeout(group: Group, handout: HandOut, now_ms: int) -> bool:
    """Whether the claim has outlasted another whole visibility timeout since it began,
    or since the last fetch that counted."""
    timeout_ms = max(group.visibility_ms, group.learned_visibility_ms)
    counted_ms = max(handout.refetched_ms - handout.began_ms, 0)
    return counted_ms // timeout_ms < (now_ms - handout.began_ms) // timeout_ms


def refetched_job(group: Group) -> EntryID:
    """A job that has been fetched again too often; 0 if there is none."""
    id_ = group.activity.refetched_id
    handout = group.pending.get(id_) if id_ and group.mode.leases else None
    if handout is None or handout.refetches < _refetch_limit(group):
        return 0
    return id_ if group.is_claimed(id_) else 0


def _refetch_limit(group: Group) -> int:
    attempts = group.settings.group_max_attempts or _LIMIT_MAX
    return max(_LIMIT_MIN, min(attempts, _LIMIT_MAX))
