"""Find a group's oldest job, its longest-running one, and one that keeps failing.

An overview may cover ten thousand groups, so each search has a limit, and begins where
the oldest jobs are.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import TYPE_CHECKING, Final

from felixresp.engine.groups.consumers.handouts import EXPIRIES
from felixresp.engine.groups.consumers.prefetch import started_ms
from felixresp.engine.groups.stats.paused_keys import has_paused_keys, may_be_paused
from felixresp.engine.ids import EntryID

if TYPE_CHECKING:
    from felixresp.engine.groups.consumers.handouts import Attempt
    from felixresp.engine.groups.group import Group

_FAILURES_MIN: Final = 2
_FAILED: Final = (b"fail", *EXPIRIES)  # How such attempts end.
LOOKS_MAX: Final = 1000


def longest_run(group: Group) -> tuple[EntryID, int]:
    """The entry that has been running longest, and since when; zeros if none is."""
    longest, since_ms, looks = 0, 0, LOOKS_MAX
    for consumer in group.consumers.values():
        for handout in consumer.oldest_handouts(looks):
            looks -= 1
            if since_ms and handout.began_ms >= since_ms:
                continue
            for id_ in handout.ids:
                if group.pending.get(id_) is handout and group.is_claimed(id_):
                    began_ms = started_ms(group, handout, id_)
                    if not since_ms or began_ms < since_ms:
                        longest, since_ms = id_, began_ms
                    break
            looks -= len(handout.ids) // 10
            if looks <= 0:
                return longest, since_ms
        if looks <= 0:
            break
    return longest, since_ms


def oldest_pending(group: Group) -> EntryID:
    """The lowest pending ID that is not suspended; 0 if there is none."""
    if group.suspended:
        return min(_not_suspended(group), default=0)
    return next(group.pending_from(), 0)


def _not_suspended(group: Group) -> list[EntryID]:
    """The first pending entries of each other state, however many are suspended."""
    ids = list(islice(group.delayed, LOOKS_MAX))
    ids += islice(group.owed_from(), LOOKS_MAX)
    ids += islice(group.claimed(), min(group.in_flight - len(group.delayed), LOOKS_MAX))
    return ids


def has_failed(group: Group, id_: EntryID, attempt: Attempt) -> bool:
    """Whether this attempt at a pending entry failed, and not before a redrive."""
    return attempt.how in _FAILED and 0 < group.tally(id_).first_ms <= attempt.began_ms


def failing(group: Group, now_ms: int) -> tuple[EntryID, int]:
    """A pending entry that keeps failing, and when it was first delivered; zeros if
    there is none. Its backoff counts to the end, which is known already."""
    failing_ms = group.settings.group_failing_ms
    if failing_ms and group.histories:
        tallies = group.tallies
        ids: Iterable[EntryID] = islice(tallies, LOOKS_MAX)
        if group.suspended or has_paused_keys(group):  # Those must not hide others.
            ids = _not_suspended(group)
        for id_ in ids:
            tally = tallies.get(id_)
            if tally is None or tally.attempts < _FAILURES_MIN or not tally.first_ms:
                continue
            if group.ended_suspended(id_):  # It has got further since it failed.
                continue
            if max(now_ms, group.delayed.get(id_, 0)) < tally.first_ms + failing_ms:
                continue
            if may_be_paused(group, id_):
                continue
            history = group.histories.get(id_, ())
            if sum([has_failed(group, id_, each) for each in history]) >= _FAILURES_MIN:
                return id_, tally.first_ms
    return 0, 0
