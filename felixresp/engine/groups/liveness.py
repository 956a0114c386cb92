"""Claims that go on while their consumer is connected, and end soon after.

With ``claims-follow connection`` all of them go on. Else a group learns from its
workers: who takes work over only after so long (XAUTOCLAIM, CLAIM) may itself work for
so long.

A worker that dies closes its connections, mostly long after it was handed its work. A
client that takes a new connection for each command closes it right after: it is not
gone, and has the whole visibility timeout.
"""

from __future__ import annotations

from typing import Final

from felixresp.config import SETTINGS
from felixresp.engine.changes import Configured
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.handouts import (
    WAITS_UNKNOWN,
    Departure,
    HandOut,
    Member,
)

_STAYS_MS: Final = 10_000  # A script that merely looks is over by then.
# Who vanished from its work has so long to come back: clients whose connection broke
# wait before they try again, as FastStream does for 5 s.
_BACK_MS = 10_000
_AT_ONCE_MS: Final = 1000  # Who closes so soon after a hand-out works unconnected.
_ENDS_MAX: Final = 1000
_TIMEOUT: Final = "visibility-timeout-ms"
_UNSET_MS: Final = SETTINGS[f"group-{_TIMEOUT}"].default


def goes_on_until(group: Group, handout: HandOut) -> int:
    """Before that the claim does not lapse, as long as its member is connected."""
    settings, consumer = group.settings, handout.consumer
    if settings.group_claims_follow == "connection":
        return handout.began_ms + settings.group_follow_max_ms
    if consumer is None or handout.chosen or settings.group_learn_visibility != "yes":
        return 0
    return handout.handed_ms + max(group.learned_visibility_ms, consumer.waits_ms)


def depart(group: Group, member: Member, now_ms: int) -> None:
    """Its last connection closed, and nobody said what that means for its claims."""
    if member.consumer.holds_any:
        due_ms = now_ms + _BACK_MS
        group.departures[member] = Departure(due_ms)
        group.arm_at(due_ms)


def end_departed(group: Group, now_ms: int) -> None:
    """The claims of members that did not come back are due. Looks at about a thousand;
    the others come next time."""
    room = _ENDS_MAX
    while group.departures and room > 0:
        member, departure = next(iter(group.departures.items()))
        if departure.due_ms > now_ms:
            return
        if departure.handouts is None:
            departure.handouts = member.handouts()
        looked = departure.handouts[-room:]
        del departure.handouts[-room:]
        room -= len(looked)
        for handout in looked:
            if _is_abandoned(group, member, handout, departure.due_ms):
                handout.end_early(departure.due_ms)
                group.arm(handout)
        if not departure.handouts:
            del group.departures[member]


def _is_abandoned(group: Group, member: Member, handout: HandOut, due_ms: int) -> bool:
    """A timeout that someone set is granted also to who is gone, and one that the
    client chose. Else a claim is over if its member was connected while it worked."""
    if handout.chosen or handout.deadline_ms <= due_ms or not handout.live:
        return False
    if handout.handed_ms + group.visibility_ms <= due_ms:
        return True
    if _TIMEOUT in group.own_settings or group.visibility_ms != _UNSET_MS:
        return False
    return member.since_ms <= handout.began_ms <= due_ms - _BACK_MS - _AT_ONCE_MS


def learn(group: Group, member: Member, min_idle_ms: int, now_ms: int) -> bool:
    """The member takes over what is idle for so long: its own claims may be, too.

    So may those of the whole group, if it works, or stays and asks again: a script that
    merely looks tells nothing of others. True when the group learned.
    """
    if group.settings.group_learn_visibility != "yes":
        return False
    waits_ms = min(min_idle_ms, group.visibility_max_ms)
    member.consumer.waits_ms = waits_ms
    learned_ms = group.learned_visibility_ms
    if waits_ms <= max(group.visibility_ms, learned_ms):
        return False
    if member.consumer.active_ms < 0 and now_ms < member.since_ms + _STAYS_MS:
        return False
    if waits_ms - learned_ms < learned_ms // 8:
        return False  # Each step is a change.
    _remember(group, waits_ms)
    group.ledger.notices.append(
        f"{group}: its workers wait {waits_ms} ms before they take work over: claims"
        f" last that long now while their consumer is connected"
    )
    return True


def forget(group: Group) -> None:
    """What nobody asks for any more, of those that are left, is not learned."""
    waits = {consumer.waits_ms for consumer in group.consumers.values()}
    longest_ms = max(waits, default=0)
    if WAITS_UNKNOWN not in waits and longest_ms < group.learned_visibility_ms:
        _remember(group, longest_ms if longest_ms > group.visibility_ms else 0)


def _remember(group: Group, learned_ms: int) -> None:
    own = dict(group.own_settings)
    group.record(Configured(group, own, group.paused, learned_ms, 0))
