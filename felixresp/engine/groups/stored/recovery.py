"""Resume groups after a restart or crash.

A crash ends every claim, unless the group has durable claims. A clean shutdown stores
them all. Stored deadlines are wall-clock times, and that clock may have been set back.
So no more of a claim or a backoff remains than it had at its beginning.

No store knows how long the server was down. So a durable claim gets a grace period, of
at most its length: the time from its last renewal to its deadline. Counting the period
down shortens that length, so a dead worker's claim ends even if the server never stays
up for a whole period.
"""

from __future__ import annotations

from felixresp.engine.changes import Extended, HandedBack, Lapsed, WindowsShifted
from felixresp.engine.groups.claims import extend_to, still_claimed
from felixresp.engine.groups.consumers.handouts import HandOut
from felixresp.engine.groups.consumers.learning import has_default_timeout
from felixresp.engine.groups.consumers.liveness import renewable_until
from felixresp.engine.groups.consumers.members import begin_sweeps
from felixresp.engine.groups.dlq.limit import plan_sweep
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.stored.restoring import log_unknown_settings
from felixresp.engine.ids import EntryID
from felixresp.engine.ledger import Ledger
from felixresp.engine.outages import GRACE_MS
from felixresp.engine.streams.stream import Stream

_COUNT_DOWN_MAX = 1000  # Claims in one turn.


def resume_group(group: Group, now_ms: int, *, crashed: bool) -> None:
    """Restart the group's timers, and redeliver the entries of lost claims."""
    group.deadlines.clear()
    group.delays.clear()
    group.armed_ms = group.sweep_ms = group.dlq_sweep = None
    claims_survive = group.durable_claims or not crashed
    # A crash may have lost deliveries, so accept acks up to the last ID. Not with a
    # unique field: a new entry may have absorbed a newer job by then.
    if not claims_survive and not group.stream.settings.unique_field:
        group.recovered_tail = group.stream.last_id
    if group.pending:  # Most groups of many have none, and clients wait meanwhile.
        _resume_pending(group, now_ms, claims_survive=claims_survive)
    _resume_windows(group, now_ms)
    begin_sweeps(group, now_ms)
    plan_sweep(group, now_ms)
    log_unknown_settings(group)


def _resume_windows(group: Group, now_ms: int) -> None:
    """Fit the rates' windows to this server's clock and settings."""
    if group.windows is None:
        return
    limits = group.limits
    rates = [] if limits is None else [limits.rate, limits.key_rate]
    in_force = [rate.windows for rate in rates if rate.count]
    for windows in group.windows.both:
        if windows.by_key and windows not in in_force:
            group.touch()
            windows.clear()
        elif windows.latest_ms > now_ms:
            group.record(WindowsShifted(group, 0, now_ms))
    if limits is not None and limits.key_rate.windows.by_key:
        group.arm_at(max(limits.key_rate.last_ms, now_ms))  # That frees them.


def _resume_pending(group: Group, now_ms: int, *, claims_survive: bool) -> None:
    held = _claims(group)
    restored = [h for h in held if claims_survive and _survives(group, h, now_ms)]
    lost = [id_ for h in held.keys() - restored for id_ in held[h]]
    if lost:
        group.record(Lapsed(group, tuple(sorted(lost)), now_ms, b"restart"))
    for handout in restored:
        ids, handed_ms = tuple(held[handout]), min(handout.handed_ms, now_ms)
        if group.mode.leases:
            _restore(group, handout, ids, handed_ms, now_ms)
        elif handed_ms < handout.handed_ms:
            # The clock was ahead: restart the idle time.
            group.record(Extended(group, ids, handed_ms, 0))
    latest_ms = now_ms + group.visibility_max_ms
    for id_, until_ms in group.all_delays().items():
        history = group.histories.get(id_)
        failed_ms = history[-1].ended_ms if history else now_ms
        set_back_ms = failed_ms - now_ms if now_ms < failed_ms < until_ms else 0
        group.delay(id_, min(until_ms - set_back_ms, latest_ms))


def _claims(group: Group) -> dict[HandOut, list[EntryID]]:
    held: dict[HandOut, list[EntryID]] = {}
    for id_, handout in group.pending.items():
        if group.is_claimed(id_):
            held.setdefault(handout, []).append(id_)
    return held


def _survives(group: Group, handout: HandOut, now_ms: int) -> bool:
    """Whether a claim survives the restart: it has not expired, or it is durable, or it
    follows a connection that the restart cut."""
    if handout.member is None:
        return False
    if group.durable_claims or group.settings.group_claims_follow == "connection":
        return True
    latest_ms = max(handout.deadline_ms, renewable_until(group, handout))
    return latest_ms > now_ms or _outlasts_downtime(group, handout)


def _outlasts_downtime(group: Group, handout: HandOut) -> bool:
    """Whether the claim has the default timeout, which only a worker's silence may use
    up. Durable claims have their grace period instead."""
    is_whole = handout.deadline_ms >= handout.handed_ms + group.visibility_ms
    is_plain = not (handout.nonce or group.durable_claims)
    return is_whole and is_plain and has_default_timeout(group)


def _restore(
    group: Group,
    handout: HandOut,
    ids: tuple[EntryID, ...],
    handed_ms: int,
    now_ms: int,
) -> None:
    deadline_ms = handout.deadline_ms - (handout.handed_ms - handed_ms)
    deadline_ms = min(deadline_ms, now_ms + group.visibility_max_ms)
    # Give members time to reconnect.
    reconnect_ms, latest_ms = (
        now_ms + group.visibility_ms,
        renewable_until(group, handout),
    )
    grace_ms = min(deadline_ms - handed_ms, GRACE_MS, group.visibility_max_ms)
    if group.settings.group_claims_follow == "connection":
        deadline_ms = reconnect_ms
    elif _outlasts_downtime(group, handout):
        # A busy worker reconnects only after its job, so it gets all the learned time.
        learned_ms = min(latest_ms, now_ms + group.learned_visibility_ms)
        deadline_ms = max(deadline_ms, learned_ms)
        if deadline_ms < now_ms + GRACE_MS:
            deadline_ms = reconnect_ms
    else:
        deadline_ms = max(deadline_ms, min(reconnect_ms, latest_ms))
    is_graced = group.durable_claims and deadline_ms < now_ms + grace_ms
    if is_graced:
        handed_ms, deadline_ms = now_ms, now_ms + grace_ms
    # A deadline beyond the group's timeout must have been the client's choice.
    chosen = deadline_ms > max(reconnect_ms, latest_ms)
    for restored in extend_to(group, ids, handed_ms, deadline_ms):
        restored.chosen = chosen
        if is_graced:
            group.ledger.graced.append((restored, deadline_ms))


def count_down_grace(ledger: Ledger, now_ms: int) -> None:
    """Store what is left of the grace periods of claims that were not renewed."""
    graced, budget = ledger.graced, _COUNT_DOWN_MAX
    for _ in range(len(graced)):
        handout, until_ms = graced.popleft()
        group = handout.group
        if handout.deadline_ms != until_ms or until_ms <= now_ms or not group.exists:
            continue
        ids = tuple(still_claimed(group, handout))
        until_ms = now_ms + ledger.outages.left_ms(handout.handed_ms, until_ms, now_ms)
        if ids:
            graced.extend(
                (h, until_ms) for h in extend_to(group, ids, now_ms, until_ms)
            )
        budget -= len(ids)
        if budget <= 0:
            return


def store_windows_again(stream: Stream, by_ms: int, now_ms: int) -> None:
    """Have the rates' stored windows follow a jump of the system clock. Call it before
    ``wall_ahead_ms`` changes, which a running checkpoint must not see."""
    for group in stream.groups.values():
        if group.windows is not None:
            group.touch()
            for windows in group.windows.both:
                windows.store_all()
            stream.ledger.changes.append(WindowsShifted(group, by_ms, now_ms))


def store_times_again(stream: Stream, now_ms: int) -> None:
    """The system clock was set: write the deadlines again, to the next checkpoint and
    to the journal, which standbys follow. In memory they stay as they are."""
    changes = stream.ledger.changes
    for group in stream.groups.values():
        if group.resident and (group.in_flight or group.suspended):
            group.touch_all()
            group.dirty.pending.update(group.pending.keys() - group.owed)
            for claim, ids in _claims(group).items():
                times = claim.handed_ms, claim.deadline_ms
                changes.append(Extended(group, tuple(ids), *times))
            if untils := group.all_delays():
                changes.append(HandedBack(group, untils, {}, now_ms, b"", b""))
