"""Find the new and owed entries that are older than max-age-ms, and finish them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

from felixresp.engine.changes import Finished, Passed
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.lanes.limits import DeliveryLimits
from felixresp.engine.groups.lanes.passed_over import count_bits
from felixresp.engine.ids import EntryID
from felixresp.engine.rates import RECENT_MINUTES, add_to_minute
from felixresp.engine.streams.gaps import estimate
from felixresp.engine.streams.nodes import decode_fields
from felixresp.engine.streams.stream_settings import outbox_ms
from felixresp.job_format import OUTBOX_MS

# The most that one call of expire_aged() handles, so that other clients do not wait for
# long: owed entries, stream nodes with passed-over entries, and paused keys' bitmaps.
_OWED_MAX: Final = 5000
_MASKS_MAX: Final = 2000
_BITMAPS_MAX: Final = 10_000


def aged_before(group: Group, wall_ms: int) -> EntryID:
    """Return the ID below which entries are older than max-age-ms."""
    return wall_ms - group.settings.group_max_age_ms << 64


def aged_owed(limits: DeliveryLimits, before: EntryID) -> Iterator[EntryID]:
    """Yield the owed entries that are too old. Redriven entries never expire.

    The start of the search, ``aged_until``, moves only past leading redriven entries.
    So the caller may leave a yielded entry owed: the next call finds it again.
    """
    redriven, is_leading = limits.group.dead_letters.redriven, True
    for id_ in limits.group.owed_from(limits.aged_until):
        if id_ >= before:
            return
        if id_ not in redriven:
            is_leading = False
            yield id_
        elif is_leading:
            limits.aged_until = id_ + 1


def note_expired(limits: DeliveryLimits, ids: list[EntryID]) -> None:
    """Note that these entries were just delivered as too old. An entry counts only the
    first time."""
    _count_expired(limits.group, len(limits.unexpired(ids)))
    limits.expired.update(ids)
    # The entries may have bypassed the lanes, which must now count them as in flight.
    limits.note_changed(ids)


def expire_relayed(
    limits: DeliveryLimits,
    ids: Sequence[EntryID],
    entries: Sequence[bytes],
    wall_ms: int,
) -> None:
    """Mark the delivered entries that are too old once the time that they were in an
    outbox or overdue is added.

    Their IDs do not show that time, so the poll has charged them to the rates like any
    other entry. That charge is refunded.
    """
    group = limits.group
    aged = [
        id_
        for id_, entry in zip(ids, entries, strict=True)
        if OUTBOX_MS in entry
        and id_ < aged_before(group, wall_ms + outbox_ms(decode_fields(entry)))
        and id_ not in group.dead_letters.redriven
    ]

    if aged:
        limits.refund(aged)
        note_expired(limits, aged)


def expire_aged(limits: DeliveryLimits, wall_ms: int) -> bool:
    """Finish the owed and new entries that are too old. Returns False if some may be
    left for the next call.

    Raises NotResident, possibly after some have expired.
    """
    group = limits.group
    before = aged_before(group, wall_ms)
    if before <= 0:
        return True

    if not _expire_owed(limits, before):
        return False

    masks_max = min(_MASKS_MAX, _BITMAPS_MAX // max(limits.bitmaps_per_mask(), 1))
    masks = group.passed_over.below(group.stream, before, masks_max)
    if masks:
        group.take_finished(masks)
        _count_expired(group, count_bits(masks))
        if len(masks) == masks_max:
            return False

    if group.head < before and group.stream.length > group.entries_up_to_head:
        _expire_unread(group, before)
    return True


def _expire_owed(limits: DeliveryLimits, before: EntryID) -> bool:
    group = limits.group
    ids = list(islice(aged_owed(limits, before), _OWED_MAX))
    if ids:
        _count_expired(group, len(limits.unexpired(ids)))
        group.record(Finished(group, ids))
    return len(ids) < _OWED_MAX


def _expire_unread(group: Group, before: EntryID) -> None:
    """Finish the old entries above the head, by moving the head to the last of them.

    Only the first and the last node are read. The others count as a whole.
    """
    stream, head = group.stream, group.head
    nodes, count, new_head = stream.nodes, 0, head
    start = stream.node_index(head) if head >= nodes[0].first else 0
    for at in range(start, len(nodes)):
        node = nodes[at]
        if node.first >= before:
            break
        if node.last <= head:
            continue

        live, last_old = node.live, node.last
        if last_old >= before:
            view = stream.view(node)
            live = view.live_until(before - 1)
            last_old = view.ids[view.position(before) - 1]
        if node.first <= head:
            live -= stream.view(node).live_until(head)
        if live:
            count, new_head = count + live, last_old
    if not count:
        return

    read, unread_before = group.entries_read, group.unread
    if read is None or stream.max_deleted_id >= head or head < stream.first_id():
        read = estimate(stream, new_head)
    else:
        read += count

    group.record(Passed(group, new_head, read, group.entries_up_to_head + count))
    _count_expired(group, unread_before - group.unread)


def _count_expired(group: Group, entries: int) -> None:
    activity, ledger = group.activity, group.ledger
    activity.expired += entries
    ledger.counts["entries_expired"] += entries
    activity.expired_by_minute = add_to_minute(
        activity.expired_by_minute, entries, ledger.now_ms, RECENT_MINUTES
    )
