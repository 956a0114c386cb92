"""Tell whether a workflow still needs a child that has been a dead letter.

An orphan is a child whose parent has caught its ChildFailed, was cancelled or was
discarded, or is an orphan itself. To run it could repeat what the parent has undone. A
parent that catches the failure and returns leaves nothing behind, so there is no marker
to read: this follows from the state of the ancestors. If the user may not read enough
of that, the child counts as an orphan: only that mistake can be undone.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, NamedTuple

from felixresp.client.errors import lacks_permission
from felixresp.client.round_trips import RoundTrips, fields_of
from felixresp.client.step_format import OVERRIDE, Parent, steps_key
from felixresp.job_format import GROUP

_NO_SUCH_JOB = "NOGROUP", "WRONGTYPE", "Invalid stream ID"


class JoinState(NamedTuple):
    is_abandoned: bool  # Whether the job that made the join has abandoned it.
    doubt: str  # The denial, if the join counts as abandoned only for that reason.
    job: dict[str, Any]  # The parent's map of XJOB GET.
    has_override: bool  # Whether someone has asked to run the parent even as an orphan.


def find_abandoned_join(join: Parent | None) -> RoundTrips[JoinState | None]:
    """Return the join that makes a redriven child an orphan: its own, or an ancestor's.

    The ancestors need not be dead, since they may have been redriven with the child.
    """
    seen: set[Parent] = set()
    while join and join not in seen:
        (state,) = yield from read_joins([join])
        if state.is_abandoned:
            # A worker needs no permission for the queues above its job's parent.
            return None if state.doubt and seen else state
        if state.has_override and state.job.get("state") != "dead":
            return None
        seen.add(join)
        join = join_of(state.job)
    return None


def read_joins(joins: Sequence[Parent]) -> RoundTrips[list[JoinState]]:
    """Read the jobs that have made these joins. Raises the error of a reply, except for
    a missing permission."""
    keys = (steps_key(join.stream, join.job_id) for join in joins)
    hashes = yield [
        ("HMGET", key, "entry", f"raised:{join.step}", OVERRIDE)
        for key, join in zip(keys, joins, strict=True)
    ]

    # Prefer the entry ID in the steps: a parent that was discarded, and then retried by
    # its own parent, has a new entry.
    entry_ids = [stored[0] if isinstance(stored, list) else None for stored in hashes]
    jobs = yield [
        ("XJOB", "GET", join.stream, GROUP, entry_id or join.entry_id)
        for join, entry_id in zip(joins, entry_ids, strict=True)
    ]
    return list(map(_judge, joins, hashes, jobs, strict=True))


def _judge(join: Parent, stored: Any, reply: Any) -> JoinState:
    """Judge a parent by the replies of HMGET and XJOB GET."""
    job = fields_of(reply)
    denial = permission_error(reply) or permission_error(stored)
    entry_id, raised, override = stored if isinstance(stored, list) else [None] * 3

    doubt = ""
    is_over = job.get("state", "finished") in ("finished", "cancelling")
    if is_over and not permission_error(reply):
        was_discarded = bool(entry_id)  # A success would have deleted the steps.
        is_abandoned = was_discarded or not join.return_exceptions
    elif not denial:
        # The parent has abandoned the join if it has handled the failure. So has one
        # whose steps have expired, as it would send new children.
        is_abandoned = raised is not None or not entry_id
    else:
        is_abandoned = not (join.return_exceptions or _is_held_up_by(join.step, job))
        doubt = denial if is_abandoned else ""
    return JoinState(is_abandoned, doubt, job, bool(override))


def permission_error(reply: Any) -> str:
    """Return the error of a missing permission, or "". Raise any other."""
    if not isinstance(reply, Exception) or str(reply).startswith(_NO_SUCH_JOB):
        return ""
    if not lacks_permission(reply):
        raise reply
    return str(reply)


def _is_held_up_by(step: str, parent: dict[str, Any]) -> bool:
    """Tell from its reason alone that a job waits for this join, or is dead of it
    without having handled the failure."""
    state = parent.get("state")
    reason = str(parent.get("reason"))
    if state == "suspended":
        return reason.startswith(f"waiting for {step}: ")
    failed = rf"ChildFailed: \d+ of \d+ jobs of the step {re.escape(step)} failed;"
    # The error advises --from-start if the failure is stored in the steps.
    is_stored = "--from-start" in reason
    return state == "dead" and bool(re.match(failed, reason)) and not is_stored


def join_of(job: dict[str, Any]) -> Parent | None:
    """Return a child's join from its map of XJOB GET. The position is set to 0, so that
    the result is equal for all siblings."""
    parent = Parent.read(fields_of(job.get("fields")).get("parent", ""))
    return parent._replace(position=0) if parent else None
