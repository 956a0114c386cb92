"""XEXTEND HEARTBEAT: renew claims when they need it, and report cancelled jobs."""

from __future__ import annotations

from collections.abc import Sequence

from felixresp.engine.groups.cancelling import cancel_of
from felixresp.engine.groups.consumers.handouts import CANCEL, KILL
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.settle import extend
from felixresp.engine.ids import EntryID

_REPLIES = {CANCEL: -1, KILL: -2}
_FRESH_SHARE = 0.7  # Of its time. A claim with more left is not worth an fsync.


def heartbeat(group: Group, ids: Sequence[EntryID], ms: int, now_ms: int) -> list[int]:
    """Return the ms left of each of these held claims, or the code of its cancel.

    If one needs renewing, all are renewed: so they keep sharing one commit.
    """
    fresh_until_ms = now_ms + min(ms, group.visibility_max_ms) * _FRESH_SHARE
    if any(group.pending[id_].deadline_ms <= fresh_until_ms for id_ in ids):
        for id_ in ids:
            extend(group, id_, ms, now_ms)
    replies = []
    for id_ in ids:
        claim, cancel = group.pending[id_], cancel_of(group, id_)
        if claim.consumer is not None:  # A busy worker does not poll after a restart.
            claim.consumer.is_cancellable = True
        replies.append(_REPLIES[cancel.how] if cancel else claim.deadline_ms - now_ms)
    return replies
