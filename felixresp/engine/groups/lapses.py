"""Claims and delays that end by themselves.

A claim ends at its deadline, when its reply never left, or after its connection is
gone. An entry with attempts left is owed, at once or after a backoff; a spent one
becomes a dead letter.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from heapq import heappop, heappush
from typing import Final

from felixresp.engine.changes import Claimed, Due, HandedBack, Lapsed
from felixresp.engine.errors import NotResident
from felixresp.engine.groups.claims import (
    extend_to,
    is_spent,
    standing,
    standing_from,
)
from felixresp.engine.groups.dead_letters import letters_for, record_losses
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.handouts import HandOut, is_armed
from felixresp.engine.groups.liveness import end_departed, goes_on_until
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.gaps import gone_among

_LAPSES_MAX: Final = 1000
_DOUBLINGS_MAX = 1024  # A float's exponent ends there.


def expire(group: Group, now_ms: int) -> None:
    """End the delays and claims that are due; a spent entry becomes a dead letter.

    Takes at most about a thousand entries; more stay due and come next time.
    """
    until_ms = min(now_ms, group.ledger.caught_up_ms)
    if group.delays and group.delays[0][0] <= until_ms:
        _end_delays(group, until_ms)
    if group.departures:
        end_departed(group, until_ms)
    if not group.deadlines or group.deadlines[0][0] > until_ms:
        return
    armed, due = _take_due(group, until_ms)
    followed = {handout for handout in due if _is_followed(group, handout, now_ms)}
    asked = group.settings.group_disconnect_grace_ms >= 0
    over = [handout for handout in due if handout not in followed]
    lapsing = [id_ for h in over if not h.left for id_ in due[h]]
    leaving = [id_ for h in over if h.left for id_ in due[h]]
    try:
        lapsed = _plan_end(group, lapsing, judged=True)
        left = _plan_end(group, leaving, judged=not asked)
    except NotResident:  # No claim has ended yet: all are still due.
        group.lapse_to(None)
        for item in armed:
            heappush(group.deadlines, item)
        raise
    connected = sum(len(due[h]) for h in over if h.member and h.member.connections)
    group.ledger.counts["claims_lapsed"] += len(lapsing) + len(leaving)
    _end(group, lapsed, now_ms, b"lapse")
    _end(group, left, now_ms, b"disconnect")
    if connected:
        _tell_lapses(group, connected, now_ms)
    for handout in due:
        if handout in followed:
            _follow(group, handout, due[handout], now_ms)


def _take_due(
    group: Group, until_ms: int
) -> tuple[list[tuple[int, int, HandOut]], dict[HandOut, list[EntryID]]]:
    """About a thousand claims that are due, by their hand-outs, and the items of
    ``deadlines`` that said so. A hand-out with more of them stays in ``deadlines``."""
    deadlines, room = group.deadlines, _LAPSES_MAX
    armed: list[tuple[int, int, HandOut]] = []
    due: dict[HandOut, list[EntryID]] = {}
    while deadlines and deadlines[0][0] <= until_ms and room > 0:
        item = heappop(deadlines)
        handout = item[2]
        if not is_armed(item) or handout in due:
            continue
        start = 0
        if group.lapsing is not None and group.lapsing[0] is handout:
            start = group.lapsing[1]
        ids, end = standing_from(group, handout, start, room)
        group.lapse_to(None)
        if end < len(handout.ids):
            group.lapse_to((handout, end))
            heappush(deadlines, item)
            room = 0
        else:
            armed.append(item)
            room -= max(len(ids), 1)
        due[handout] = ids
    return armed, due


def backoff_until(
    group: Group, id_: EntryID, attempts: int, policy: str, now_ms: int
) -> int:
    """When the entry may go out again; 0 at once, as always after a redrive."""
    if policy == "none" or id_ in group.dead_letters.redriven:
        return 0
    delay = delay_ms(policy, attempts, group.ledger.random64)
    return now_ms + delay if delay else 0


def give_back(handout: HandOut, now_ms: int) -> None:
    """The reply never left: what it handed out is owed, and cost nothing.

    In mode redis it stays with its consumer, as in Redis.
    """
    group, member = handout.group, handout.member
    ids = standing(group, handout)
    if not ids or member is None or not group.mode.leases:
        return
    tallies = {id_: group.tally(id_).undone() for id_ in ids}
    times = handout.handed_ms, handout.began_ms, handout.deadline_ms
    group.record(Claimed(group, member, tallies, *times))
    group.record(Lapsed(group, tuple(ids), now_ms, b""))


def is_over(group: Group, handout: HandOut, now_ms: int) -> bool:
    """Whether the claim is due, though expire() has not come to it yet."""
    is_due = 0 < handout.deadline_ms <= min(now_ms, group.ledger.caught_up_ms)
    return is_due and not _is_followed(group, handout, now_ms)


@dataclass(slots=True)
class _Ended:
    """Entries whose claims are over: gone, spent, and to be handed out again.

    ``judged``: their attempts count as in any lapse, and they wait as after one.
    """

    judged: bool
    gone: list[EntryID]
    spent: list[EntryID]
    owed: list[EntryID]


def _plan_end(group: Group, ids: Sequence[EntryID], *, judged: bool) -> _Ended:
    stream, ended = group.stream, _Ended(judged, [], [], [])
    gone = gone_among(stream, ids)
    ended.gone.extend(gone)
    for id_ in ids:
        if id_ in gone:
            continue
        if judged and is_spent(group, group.tally(id_)):
            ended.spent.append(id_)
        else:
            ended.owed.append(id_)
    return ended


def _end(group: Group, ended: _Ended, now_ms: int, how: bytes) -> None:
    letters = letters_for(group, ended.spent, now_ms)
    record_losses(group, ended.gone, letters, how)
    if not ended.owed:
        return
    policy = group.settings.group_lapse_backoff
    if ended.judged and policy != "none":
        untils = {
            id_: backoff_until(group, id_, group.tally(id_).attempts, policy, now_ms)
            for id_ in ended.owed
        }
        group.record(HandedBack(group, untils, {}, now_ms, how, b""))
    else:
        group.record(Lapsed(group, tuple(ended.owed), now_ms, how))


def _end_delays(group: Group, now_ms: int) -> None:
    due: list[EntryID] = []
    delays = group.delays
    while delays and delays[0][0] <= now_ms and len(due) < _LAPSES_MAX:
        until_ms, id_ = heappop(delays)
        if group.delayed.get(id_) == until_ms:
            due.append(id_)
    if due:
        group.record(Due(group, tuple(due)))


def _is_followed(group: Group, handout: HandOut, now_ms: int) -> bool:
    """Whether the claim goes on because its member is connected. Not where it began
    later than now: the clock was ahead then, and it might go on for ever."""
    member = handout.member
    return (
        member is not None
        and bool(member.connections)
        and handout.began_ms <= now_ms < goes_on_until(group, handout)
    )


def _follow(
    group: Group, handout: HandOut, ids: Sequence[EntryID], now_ms: int
) -> None:
    deadline_ms = min(now_ms + group.visibility_ms, goes_on_until(group, handout))
    if ids:
        extend_to(group, tuple(ids), handout.handed_ms, deadline_ms)


def _tell_lapses(group: Group, entries: int, now_ms: int) -> None:
    """Work lapsed while its worker was connected: is the timeout too short?"""
    group.activity.lapsed_connected += entries
    group.ledger.counts["lapsed_while_connected"] += entries
    if not group.activity.may_log_lapses(now_ms):
        return
    group.ledger.notices.append(
        f"{group}: {entries} claims lapsed while their workers were connected: if"
        f" they still work on them, raise group-visibility-timeout-ms or use XEXTEND"
    )


def delay_ms(policy: str, attempts: int, random64: Callable[[], int]) -> int:
    """How long an entry waits after its n-th failed attempt; 0 for not at all.

        none | auto | fixed MS | linear MS MAX | exponential MS FACTOR MAX [JITTER]

    That is MS, n * MS, or MS * FACTOR ** (n - 1), and never over MAX. JITTER (0 to 1)
    is the share of it that chance may take off. ``auto`` is 0, then 1 s, which doubles
    up to a minute: who fails once may pass the work on. config.py has checked the text;
    ``random64`` gives 64 random bits.
    """
    kind, *words = policy.split()
    if kind == "none" or (kind == "auto" and attempts <= 1):
        return 0
    if kind == "auto":
        return min(1000 << min(attempts - 2, 6), 60_000)
    first_ms, attempts = int(words[0]), max(attempts, 1)
    if kind == "fixed":
        return first_ms
    if kind == "linear":
        return min(first_ms * attempts, int(words[1]))
    factor, most_ms = float(words[1]), int(words[2])
    try:
        wanted = first_ms * factor ** min(attempts - 1, _DOUBLINGS_MAX)
    except OverflowError:
        wanted = float(most_ms)
    delay = min(wanted, most_ms)
    if len(words) > 3:
        delay -= delay * float(words[3]) * (random64() / 2**64)
    return int(delay)
