"""Who owns a pending entry, for XPENDING, XINFO and XREADGROUP with an ID.

These commands must agree: otherwise a worker that re-reads its pending entries until
XPENDING lists none of them would loop for ever. As in Redis, an entry belongs to its
consumer until another takes it. That holds even after the claim has expired, as long as
the consumer could get the entry again by re-reading it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from felixresp.engine.groups.claims import is_held_back, still_claimed
from felixresp.engine.groups.consumers.handouts import NACKS, Consumer, HandOut
from felixresp.engine.groups.consumers.held import held_from
from felixresp.engine.groups.group import Group
from felixresp.engine.ids import MIN_ID, EntryID

_UNCLAIMED: Final = b"unclaimed"


def room_for_expired(group: Group) -> int:
    """How many entries with expired claims XREADGROUP with an ID may redeliver now.

    With delivery limits such as ordering keys, priorities or a rate, that is 0, because
    only a poll can tell which entry is next.
    """
    if group.limits is not None or is_held_back(group):
        return 0
    return max(group.room_in_flight, 0)


def owner_of(group: Group, id_: EntryID, handout: HandOut) -> Consumer | None:
    """The owner of a pending entry, whose hand-out is ``handout``."""
    # The length is tested first, because hashing an ID is slow.
    if len(group.owed) > 0 and id_ in group.owed and not room_for_expired(group):
        return None
    return handout.consumer


def owned_from(group: Group, consumer: Consumer, start: EntryID) -> Iterator[EntryID]:
    """Yield the consumer's IDs from ``start`` on, ascending."""
    for id_ in held_from(group, consumer, start):
        if owner_of(group, id_, group.pending[id_]) is consumer:
            yield id_


def count_owned(group: Group, consumer: Consumer) -> int:
    if not group.owed or room_for_expired(group):
        return consumer.pending
    return sum(len(still_claimed(group, handout)) for handout in consumer.handouts)


def name_of_unowned(group: Group, id_: EntryID) -> bytes:
    """The consumer name to show for a pending entry that has no owner.

    Redis shows an empty name only after XNACK, and clients that are older than that
    command refuse one. So most other entries get the name "unclaimed".
    """
    if group.tally(id_).first_ms or id_ in group.suspended:
        is_empty = _was_nacked(group, id_)
    elif id_ in group.dead_letters.redriven:
        # If the group's latest backoff follows a nack, its clients see empty names
        # anyway. Then a redriven entry has an empty name too.
        is_empty = _was_nacked(group, next(reversed(group.delayed), MIN_ID))
    else:
        # XNACK leaves no first delivery with its options FORCE and UNSTARTED.
        history = group.histories.get(id_)
        is_empty = not history or history[-1].outcome == b"silent"
    return b"" if is_empty else _UNCLAIMED


def _was_nacked(group: Group, id_: EntryID) -> bool:
    history = group.histories.get(id_)
    return history[-1].outcome in NACKS if history else False
