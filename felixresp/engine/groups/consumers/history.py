"""Re-read a consumer's pending entries, its history: XREADGROUP with an ID.

Such a history read renews their claims, and costs an attempt only in these cases:

- The claim has expired, so the entry is redelivered.
- It is the claim's first read on a connection other than the one that received it.
- The worker has restarted again. Only the reply's first entry loses an attempt, so that
  a job that kills its worker becomes a dead letter, and the jobs behind it do not. An
  outage can restart workers too, so a restart costs an attempt only once per interval.
- The worker keeps reading the entry. Again only the reply's first entry loses an
  attempt, once in each visibility timeout; see stats/refetches.py.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import chain
from typing import Final

from felixresp.engine.changes import Tally
from felixresp.engine.errors import NotResident
from felixresp.engine.groups.claims import is_out_of_attempts, renew, take_over
from felixresp.engine.groups.consumers.handouts import HandOut, Member
from felixresp.engine.groups.consumers.held import held_from
from felixresp.engine.groups.consumers.ownership import room_for_expired
from felixresp.engine.groups.consumers.progress import note_reply
from felixresp.engine.groups.consumers.redeliveries import forget_holders
from felixresp.engine.groups.dlq.dead_letters import (
    finish_deleted_and_dead,
    letters_for,
)
from felixresp.engine.groups.dlq.isolation import Isolation, SharedReply, isolates
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.lapses import expire
from felixresp.engine.groups.poll import UNBOUNDED_BYTES
from felixresp.engine.groups.stats.refetches import note_refetch, refetch_costs_attempt
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.cache import require_resident
from felixresp.engine.streams.gaps import may_be_deleted

_RESTART_INTERVAL_MAX_MS: Final = 30_000


@dataclass(slots=True)
class _Plan:
    """What a history read returns, and what it does to each entry."""

    read: list[tuple[EntryID, bytes | None]] = field(default_factory=list)
    dead: list[EntryID] = field(default_factory=list)  # Out of attempts.
    # The new tallies of entries that are still claimed, grouped by their hand-out and
    # by whether the read costs an attempt.
    held: dict[tuple[HandOut, bool], dict[EntryID, Tally]] = field(default_factory=dict)
    # The new tallies of entries whose claims have expired, which the read redelivers.
    expired: dict[EntryID, Tally] = field(default_factory=dict)


def read_history(  # noqa: PLR0913 - the arguments of XREADGROUP id
    group: Group,
    member: Member,
    after: EntryID,
    now_ms: int,
    *,
    count: int,
    client_id: int = 0,
    bytes_max: int = UNBOUNDED_BYTES,
    shared: SharedReply | None = None,
) -> list[tuple[EntryID, bytes | None]]:
    """Return the member's entries above ``after``, as (ID, entry or None if deleted).

    ``bytes_max`` is 0 if the reply is reserved for a last attempt from another stream.
    """
    expire(group, now_ms)

    read: list[tuple[EntryID, bytes | None]] = []
    if member.consumer.pending:
        isolation = Isolation(group, now_ms, shared)
        plan = _plan_read(
            group,
            member,
            after,
            now_ms,
            isolation,
            count=min(count, group.settings.group_max_poll_entries),
            client_id=client_id,
            bytes_max=bytes_max,
        )

        _record_read(group, member, plan, now_ms, client_id)
        isolation.commit()
        read = plan.read
        if isolation.is_closed or not bytes_max:
            member.is_history_truncated = True

    member.has_read_history = True
    return read


def _plan_read(  # noqa: PLR0913 - the arguments of XREADGROUP id
    group: Group,
    member: Member,
    after: EntryID,
    now_ms: int,
    isolation: Isolation,
    *,
    count: int,
    client_id: int,
    bytes_max: int,
) -> _Plan:
    """Decide what the read does with each entry. Raises NotResident."""
    plan, charges_restart = _Plan(), _restart_costs_attempt(group, member, now_ms)
    ids = _history_ids(group, member, after, client_id)
    for id_ in ids:
        if len(plan.read) >= count or bytes_max <= 0 or isolation.is_closed:
            break

        handout, tally = group.pending[id_], group.tally(id_)
        is_expired = id_ in group.owed
        if is_expired and len(plan.expired) >= room_for_expired(group):
            continue

        # Decide whether to charge the entry an attempt.
        charge = is_expired or (not handout.charged and handout.client_id != client_id)
        # A repeated restart or read is charged only to the first entry of the reply.
        is_first = not (isolation.has_jobs or plan.dead)
        if charges_restart and is_first and not charge:
            charge = member.has_restarted_since(handout)
        reruns_job = is_expired or (charge and member.may_have_died_with(handout))
        if is_first and not (charge or member.has_restarted_since(handout)):
            charge = reruns_job = refetch_costs_attempt(group, handout, now_ms)
        is_exhausted = charge and is_out_of_attempts(group, tally)

        # An entry that becomes a dead letter is read only to see if it was deleted.
        if is_exhausted and not may_be_deleted(group.stream, id_):
            plan.dead.append(id_)
            continue
        try:
            entry = group.stream.entry(id_)
        except NotResident:
            # Ask for the following entries too, so that they are loaded together.
            require_resident(
                group.stream,
                chain((id_,), ids),
                count_max=count - len(plan.read),
                bytes_max=bytes_max,
                skipped=len(plan.dead),
            )
            raise

        if entry is None:
            plan.read.append((id_, None))
        elif is_exhausted:
            plan.dead.append(id_)
        elif not reruns_job or isolation.admits(id_):
            new_tally = tally.again(now_ms, attempts=charge)
            if is_expired:
                plan.expired[id_] = new_tally
            else:
                plan.held.setdefault((handout, charge), {})[id_] = new_tally
            plan.read.append((id_, entry))
            bytes_max -= len(entry)
            isolation.has_jobs = True
    return plan


def _restart_costs_attempt(group: Group, member: Member, now_ms: int) -> bool:
    """Whether this read may cost an attempt for a restart: poison-isolation is on, it
    is the member's first read since it connected, and none has cost one recently."""
    if member.has_read_history or not isolates(group):
        return False
    interval_ms = min(group.visibility_ms, _RESTART_INTERVAL_MAX_MS)
    return now_ms >= member.charged_ms + interval_ms


def _history_ids(
    group: Group, member: Member, after: EntryID, client_id: int
) -> Iterator[EntryID]:
    """Yield the IDs that a history read by this member may return."""
    for id_ in held_from(group, member.consumer, after + 1):
        if id_ in group.owed or (
            group.is_claimed(id_)
            and group.reserved.get(id_, client_id) == client_id
            and (group.pending[id_].member is member or not group.mode.by_user)
        ):
            yield id_


def _record_read(
    group: Group, member: Member, plan: _Plan, now_ms: int, client_id: int
) -> None:
    """Record the planned dead letters, renewals and redeliveries.

    An entry that costs an attempt goes to a restarted worker, whose old buffer is gone.
    So the workers that held the entry earlier are forgotten, and get no credit for its
    ack.
    """
    finish_deleted_and_dead(
        group, (), letters_for(group, plan.dead, now_ms), b"reclaim"
    )

    for (claim, charge), tallies in plan.held.items():
        handout = renew(group, member, claim, tallies, now_ms, now_ms)
        handout.charged, handout.reread = claim.charged or charge, True
        note_refetch(group, handout, now_ms)
        if charge:
            forget_holders(group, tallies)

    if plan.expired:
        handout = take_over(group, member, plan.expired, now_ms, now_ms, client_id)
        group.ledger.unsent_deliveries.append(handout)
        member.consumer.active_ms = now_ms
        forget_holders(group, plan.expired)

    if plan.dead or plan.expired or any(charge for _, charge in plan.held):
        member.charged_ms = now_ms
    note_reply(group, [id_ for id_, entry in plan.read if entry is not None])
