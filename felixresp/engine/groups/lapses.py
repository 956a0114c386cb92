"""Expire claims (the visibility timeout) and delays, and compute retry backoff.

A claim ends at its deadline, when its reply could not be sent, or after its connection
closed. An entry with attempts left is redelivered, at once or after a backoff; one
without is dead-lettered.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from heapq import heappop, heappush
from typing import Final

from felixresp.config import SETTINGS
from felixresp.engine.changes import Claimed, Due, Extended, HandedBack, Lapsed
from felixresp.engine.errors import NotResident
from felixresp.engine.groups.applying import apply_extended
from felixresp.engine.groups.claims import (
    extend_to,
    is_spent,
    still_claimed,
    still_claimed_from,
)
from felixresp.engine.groups.consumers.handouts import HandOut, is_armed
from felixresp.engine.groups.consumers.liveness import (
    end_departed,
    is_present,
    renewable_until,
)
from felixresp.engine.groups.consumers.prefetch import (
    deadline_of,
    restart_timeouts,
    unstarted,
)
from felixresp.engine.groups.dlq.dead_letters import letters_for, record_losses
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.stats.duplicates import watch_expiries
from felixresp.engine.groups.stats.task_runs import note_lost
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.gaps import gone_among

_LAPSES_MAX: Final = 1000
# In an outage no claim is renewed more often. The time between two outages is longer.
_OUTAGE_STEP_MS: Final = 500
_DEFAULT_ATTEMPTS: Final = SETTINGS["group-max-attempts"].default
_DOUBLINGS_MAX = 1024  # The largest exponent of a float.


def expire(group: Group, now_ms: int) -> None:
    """End the delays and claims that are due, dead-lettering entries out of attempts.

    Handles about a thousand entries at most; the rest stay due for the next call.
    """
    until_ms = min(now_ms, group.ledger.caught_up_ms)
    if group.delays and group.delays[0][0] <= until_ms:
        _end_delays(group, until_ms)
    if group.departures:
        end_departed(group, until_ms)
    if not group.deadlines or group.deadlines[0][0] > until_ms:
        return
    armed, due = _take_due(group, until_ms)
    renewed = {handout for handout in due if _is_renewed(group, handout, now_ms)}
    has_grace = group.settings.group_disconnect_grace_ms >= 0
    expired = [handout for handout in due if handout not in renewed]
    lapsing = [id_ for h in expired if not h.member_left for id_ in due[h]]
    leaving = [id_ for h in expired if h.member_left for id_ in due[h]]
    try:
        lapsed = _plan_end(group, lapsing, as_failure=True)
        left = _plan_end(group, leaving, as_failure=not has_grace)
    except NotResident:  # No claim has ended yet: all are still due.
        group.lapsing = None
        for item in armed:
            heappush(group.deadlines, item)
        raise
    connected = sum(len(due[h]) for h in expired if h.member and h.member.connections)
    group.ledger.counts["claims_lapsed"] += len(lapsing) + len(leaving)
    if (limits := group.limits) is not None:
        # A reply may be several hand-outs. It counts once, with its last entries.
        failed = {h for h in expired if not (h.member_left and has_grace)}
        failed.intersection_update([item[2] for item in armed])
        replies = {
            (h.member, h.handed_ms, h.nonce) for h in failed if limits.unexpired(due[h])
        }
        limits.note_failures(len(replies), now_ms)
    watch_expiries(group, {handout: due[handout] for handout in expired})
    waited = {id_ for handout in expired for id_ in unstarted(handout, due[handout])}
    for ended, how in (lapsed, b"lapse"), (left, b"disconnect"):
        _spare_unstarted(group, ended, waited, now_ms, how)
        _end(group, ended, now_ms, how)
    if connected:
        _report_lapses(group, connected, now_ms)
    for handout in due:
        if handout in renewed:
            _renew(group, handout, due[handout], now_ms)


def _take_due(
    group: Group, until_ms: int
) -> tuple[list[tuple[int, int, HandOut]], dict[HandOut, list[EntryID]]]:
    """Pop about a thousand due claims. Returns the popped items of ``deadlines``, and
    the IDs by hand-out. A hand-out with more entries stays in the heap, and claims
    whose timeouts have restarted go back to it."""
    deadlines, budget = group.deadlines, _LAPSES_MAX
    armed: list[tuple[int, int, HandOut]] = []
    due: dict[HandOut, list[EntryID]] = {}
    while deadlines and deadlines[0][0] <= until_ms and budget > 0:
        item = heappop(deadlines)
        handout = item[2]
        if not is_armed(item) or handout in due:
            continue
        start = 0
        if group.lapsing is not None and group.lapsing[0] is handout:
            start = group.lapsing[1]
        ids, end = still_claimed_from(group, handout, start, budget)
        group.lapsing = None
        if end < len(handout.ids):
            group.lapsing = handout, end
            heappush(deadlines, item)
            budget = 0
        else:
            armed.append(item)
            budget -= max(len(ids), 1)
        expired = restart_timeouts(group, handout, ids)
        if expired or not ids:
            due[handout] = expired
    return armed, due


def backoff_until(
    group: Group, id_: EntryID, attempts: int, policy: str, now_ms: int
) -> int:
    """When the entry may be redelivered; 0 for at once, as always after a redrive."""
    if policy == "none" or id_ in group.dead_letters.redriven:
        return 0
    delay = delay_ms(policy, attempts, group.ledger.random64)
    return now_ms + delay if delay else 0


def undo_delivery(handout: HandOut, now_ms: int) -> None:
    """Undo a delivery whose reply was never sent: its entries are owed, and it counts
    neither as an attempt nor for a rate.

    In mode redis they stay with their consumer, as in Redis.
    """
    group, member = handout.group, handout.member
    ids = still_claimed(group, handout)
    if not ids or member is None or not group.mode.leases:
        return
    tallies = {id_: group.tally(id_).undone() for id_ in ids}
    times = handout.handed_ms, handout.began_ms, handout.deadline_ms
    if group.limits is not None:
        group.limits.refund(ids)
    group.record(Claimed(group, member, tallies, *times))
    group.record(Lapsed(group, tuple(ids), now_ms, b""))
    if group.limits is not None:
        group.limits.return_turns(ids)


def is_over(group: Group, id_: EntryID, now_ms: int) -> bool:
    """Whether the claim has expired, even if expire() has not processed it yet."""
    handout, until_ms = group.pending[id_], min(now_ms, group.ledger.caught_up_ms)
    is_due = 0 < deadline_of(group, handout, id_) <= until_ms
    return is_due and not _is_renewed(group, handout, now_ms)


@dataclass(slots=True)
class _Ended:
    """Entries whose claims ended: deleted, out of attempts, or to be redelivered.

    With ``as_failure``, max-attempts and lapse-backoff apply, as for any expired claim.
    """

    as_failure: bool
    gone: list[EntryID]
    spent: list[EntryID]
    owed: list[EntryID]


def _plan_end(group: Group, ids: Sequence[EntryID], *, as_failure: bool) -> _Ended:
    stream, ended = group.stream, _Ended(as_failure, [], [], [])
    gone = gone_among(stream, ids)
    ended.gone.extend(gone)
    for id_ in ids:
        if id_ in gone:
            continue
        if as_failure and is_spent(group, group.tally(id_)):
            ended.spent.append(id_)
        else:
            ended.owed.append(id_)
    return ended


def _spare_unstarted(
    group: Group, ended: _Ended, waited: set[EntryID], now_ms: int, how: bytes
) -> None:
    """Give their last attempt back to jobs that only waited in a buffer: a deploy
    passes a batch from worker to worker. A limit that was set stays exact."""
    spared = [id_ for id_ in ended.spent if id_ in waited]
    if not spared or group.settings.group_max_attempts != _DEFAULT_ATTEMPTS:
        return
    ended.spent = [id_ for id_ in ended.spent if id_ not in waited]
    attempts = group.settings.group_max_attempts - 1
    tallies = {id_: group.tally(id_)._replace(attempts=attempts) for id_ in spared}
    group.record(HandedBack(group, dict.fromkeys(spared, 0), tallies, now_ms, how, b""))


def _end(group: Group, ended: _Ended, now_ms: int, how: bytes) -> None:
    letters = letters_for(group, ended.spent, now_ms)
    record_losses(group, ended.gone, letters, how)
    if not ended.owed:
        return
    if group.activity.tasks is not None:
        note_lost(group, ended.owed, how, now_ms)
    policy = group.settings.group_lapse_backoff
    if ended.as_failure and policy != "none":
        untils = {
            id_: backoff_until(group, id_, group.tally(id_).attempts, policy, now_ms)
            for id_ in ended.owed
        }
        group.record(HandedBack(group, untils, {}, now_ms, how, b""))
    else:
        group.record(Lapsed(group, tuple(ended.owed), now_ms, how))


def _end_delays(group: Group, now_ms: int) -> None:
    due: list[EntryID] = []
    delays, left = group.delays, _LAPSES_MAX
    while left and delays and delays[0][0] <= now_ms:
        left -= 1
        until_ms, id_ = heappop(delays)
        if group.delayed_until(id_) == until_ms:
            due.append(id_)
            group.pending[id_].due_ms = until_ms
    if due:
        group.record(Due(group, tuple(due)))


def _is_renewed(group: Group, handout: HandOut, now_ms: int) -> bool:
    """Whether a claim that is due goes on."""
    return _is_followed(group, handout, now_ms) or _left_ms(group, handout, now_ms) > 0


def _left_ms(group: Group, handout: HandOut, now_ms: int) -> int:
    """What is left of a durable claim that is due, as outages do not count."""
    if not group.durable_claims:
        return 0
    outages = group.ledger.outages
    left_ms = outages.left_ms(handout.timed_from_ms, handout.deadline_ms, now_ms)
    return max(left_ms, _OUTAGE_STEP_MS) if outages.is_ongoing else left_ms


def _is_followed(group: Group, handout: HandOut, now_ms: int) -> bool:
    """Whether the claim is renewed because its member is connected or may reconnect.

    Not if it began in the future: the clock was ahead then, and the claim could be
    renewed indefinitely.
    """
    member = handout.member
    return (
        member is not None
        and is_present(group, member, now_ms)
        and handout.began_ms <= now_ms < renewable_until(group, handout)
    )


def _renew(group: Group, handout: HandOut, ids: Sequence[EntryID], now_ms: int) -> None:
    if not ids:
        return
    if _is_followed(group, handout, now_ms):
        deadline_ms = min(now_ms + group.visibility_ms, renewable_until(group, handout))
        extend_to(group, tuple(ids), handout.handed_ms, deadline_ms)
    else:
        _outlast_outage(group, handout, tuple(ids), now_ms)


def _outlast_outage(
    group: Group, handout: HandOut, ids: tuple[EntryID, ...], now_ms: int
) -> None:
    """The idle time begins anew, so that no outage is made up for twice."""
    until_ms = now_ms + _left_ms(group, handout, now_ms)
    returns_ms = handout.returns_ms if handout.member_left else 0
    change = Extended(group, ids, now_ms, max(until_ms, returns_ms))
    for renewed in apply_extended(group, change):
        if returns_ms:
            renewed.end_early(until_ms)
        group.arm(renewed)
    if not group.ledger.outages.is_ongoing:  # On a full disk, reads would wait for it.
        group.ledger.changes.append(change)


def _report_lapses(group: Group, entries: int, now_ms: int) -> None:
    """Count claims that expired with their worker connected, and warn that the
    visibility timeout may be too short."""
    group.activity.lapsed_connected += entries
    group.ledger.counts["lapsed_while_connected"] += entries
    if not group.activity.may_log_lapses(now_ms):
        return
    group.ledger.notices.append(
        f"{group}: {entries} claims lapsed while their workers were connected: if"
        f" they still work on them, raise group-visibility-timeout-ms or use XEXTEND"
    )


def delay_ms(policy: str, attempts: int, random64: Callable[[], int]) -> int:
    """The backoff after an entry's n-th failed attempt; 0 for none.

        none | auto | fixed MS | linear MS MAX | exponential MS FACTOR MAX [JITTER]

    That is MS, n * MS, or MS * FACTOR ** (n - 1), capped at MAX. JITTER (0 to 1) is the
    largest fraction that is subtracted at random. ``auto`` is 0, so that another worker
    can retry at once, then 1 s, doubling up to a minute. config.py has validated the
    policy; ``random64`` returns 64 random bits.
    """
    kind, *params = policy.split()
    if kind == "none" or (kind == "auto" and attempts <= 1):
        return 0
    if kind == "auto":
        return min(1000 << min(attempts - 2, 6), 60_000)
    first_ms, attempts = int(params[0]), max(attempts, 1)
    if kind == "fixed":
        return first_ms
    if kind == "linear":
        return min(first_ms * attempts, int(params[1]))
    factor, max_ms = float(params[1]), int(params[2])
    try:
        wanted = first_ms * factor ** min(attempts - 1, _DOUBLINGS_MAX)
    except OverflowError:
        wanted = float(max_ms)
    delay = min(wanted, max_ms)
    if len(params) > 3:
        delay -= delay * float(params[3]) * (random64() / 2**64)
    return int(delay)
