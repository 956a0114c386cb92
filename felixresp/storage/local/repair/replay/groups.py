"""Keep a group's jobs unfinished, unless a record or a change says that they are done.

An entry up to the head counts as finished when nothing else is known of it, so a lost
record looks like an ack. Such entries become pending again. For the same reason, the
journal's deliveries do not move the head of a group in doubt.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace

from felixresp.clock import SystemClock
from felixresp.engine import changes as c
from felixresp.engine.groups.group import Group
from felixresp.engine.ids import MAX_ID, EntryID
from felixresp.engine.payload.packing import ID_BYTES, unpack_id
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.stream_settings import LIMITS
from felixresp.storage.formats import records
from felixresp.storage.local.repair.pages.salvage import Salvage
from felixresp.storage.local.repair.replay.dataset import Dataset
from felixresp.storage.local.repair.report import (
    REBUILT,
    REPEATED,
    Report,
    name_range,
    name_value,
    quote,
    substitute_name,
)

Range = tuple[EntryID, EntryID]  # Both ends belong to it.


def name_group(group: Group) -> str:
    return f"group {quote(group.name)} of {name_value(group.stream)}"


def hole_ranges(group: Group, salvage: Salvage, table: str) -> Iterator[Range]:
    """Yield the IDs for which the group may have lost a record of this table."""
    prefix = records.group_key(group.stream.number, group.number)
    for low, high in salvage.holes_under(table, prefix):
        first, last = 0, MAX_ID
        if low.startswith(prefix):
            first = unpack_id(low[len(prefix) :][:ID_BYTES])
        if high.startswith(prefix):
            last = unpack_id(high[len(prefix) :][:ID_BYTES]) - 1
        yield first, last


def lost_ranges(group: Group, salvage: Salvage) -> Iterator[Range]:
    """Yield the IDs that may have been unfinished, and have lost their record."""
    for table in ("pending", "masks"):
        for first, last in hole_ranges(group, salvage, table):
            yield max(first, group.cursor + 1), last
            # Below the cursor, only redriven dead letters can be unfinished.
            redriven = group.dead_letters.redriven
            yield from ((id_, id_) for id_ in redriven if first <= id_ <= last)


class DoubtfulGroups:
    """Changes the groups of streams that have lost a record or a change."""

    def __init__(self, data: Dataset, report: Report) -> None:
        self._data = data
        self._report = report
        self._repeated: dict[Group, list[EntryID]] = {}

    def begin(self, group: Group, lost: Iterable[Range] = ()) -> None:
        """Start treating a group as in doubt. Redeliver the ``lost`` ranges, and the
        entries that look-ahead has passed over, since later changes of their masks may
        not fit the repaired nodes."""
        data, stream, waiting = self._data, group.stream, []
        for mask in group.passed_over.masks:
            ids = data.view(stream, mask.node).ids
            waiting += [id_ for at, id_ in enumerate(ids) if mask.bits >> at & 1]
        self._make_pending(group, [id_ for id_ in waiting if id_ <= group.head])
        for first, last in list(lost):
            self.repeat(group, first, min(last, group.head))
        self._move_head(group, group.head)

    def apply(self, group: Group, change: c.Change) -> None:  # noqa: PLR0912 - by kind
        """Apply as much of a change as is safe when earlier changes may be lost."""
        apply, listed = self._data.apply, group.dead_letters.listed
        match change:
            case c.Finished():
                if letters := tuple(id_ for id_ in change.ids if id_ in listed):
                    # A dead letter can finish only after a redrive, so that change was
                    # lost.
                    apply(c.Discarded(group, letters))
                apply(change)
            case c.Died():
                self._make_pending(group, [letter.id for letter in change.letters])
                apply(change)
            case c.HandedBack():
                self._make_pending(group, change.redeliver_at_ms)
                self._release(group, change.redeliver_at_ms)
                apply(change)
            case c.Forced() | c.Redriven():
                self._make_pending(group, change.ids)
            case c.Delivered() | c.Claimed():
                self._claim(group, change)
            case c.Lapsed():
                self._release(group, change.ids)
            case c.Discarded():
                apply(c.Finished(group, list(change.ids)))
                apply(change)
            case c.GroupMoved():
                self.repeat(group, group.head + 1, change.head)
                self._move_head(group, change.head)
            case c.Sought() | c.GroupCreated():
                count = self._data.count_until(group.stream, change.head)
                apply(replace(change, entries_up_to_head=count))
            case c.ConsumerCreated() if change.consumer.name not in group.consumers:
                apply(change)
            # Refunded is left out, because its charge may be lost.
            case c.Charged() | c.WindowsShifted():
                apply(change)
            case c.Configured() | c.KeyRuleChanged() | c.GroupDestroyed():
                apply(change)
            case _:
                pass

    def _claim(self, group: Group, change: c.Delivered | c.Claimed) -> None:
        """Give the entries to their consumer. If the consumer is lost, they await
        redelivery."""
        if isinstance(change, c.Delivered):
            tallies = dict.fromkeys(change.ids, c.Tally(1, 1, change.now_ms))
            times = change.now_ms, change.now_ms, change.deadline_ms
            change = c.Claimed(group, change.member, tallies, *times, change.nonce, b"")

        self._make_pending(group, change.tallies)
        consumer = change.member.consumer
        if group.consumers.get(consumer.name) is consumer:
            self._data.apply(change)
        else:
            self._release(group, change.tallies)

    def end(self, group: Group) -> None:
        """Move the head over the finished entries, and report what is redelivered."""
        head = max([group.head, *group.finished_above_head])
        self.repeat(group, group.head + 1, head)
        self._move_head(group, head)
        if ids := group.owed.intersection(self._repeated.pop(group, ())):
            how = "" if group.mode.redelivers else "; they wait for XAUTOCLAIM"
            text = f"entries {name_range(min(ids), max(ids))} ({len(ids)}){how}"
            self._report.add(REPEATED, f"{name_group(group)}: {text}")

    def wake(self, group: Group) -> None:
        """Redeliver suspended jobs, as what they wait for may be lost."""
        if count := len(group.suspended):
            self._release(group, list(group.suspended))
            self._report.add(
                REPEATED, f"{name_group(group)}: suspended jobs are woken ({count})"
            )

    def hold(self, stream: Stream) -> None:
        """Keep retention from deleting entries that a lost group may need."""
        if stream.groups and stream.settings.retention != LIMITS:
            number = stream.ledger.number()
            group = Group(stream, number, substitute_name(number))
            self._data.apply(c.GroupCreated(group, 0, None, 0))
            text = (
                "keeps all entries for a group that may be lost, until XGROUP DESTROY"
            )
            self._report.add(REBUILT, f"{name_group(group)} {text}")

    def repeat(self, group: Group, first: EntryID, last: EntryID) -> None:
        """Redeliver the entries in this range of which nothing is known."""
        known = group.pending, group.dead_letters.listed, group.finished_above_head
        entries = self._data.ids(group.stream, first, last)
        ids = [id_ for id_ in entries if not any(id_ in each for each in known)]
        self._make_pending(group, ids)
        if ids and group.mode.leases:
            # These jobs may have run. Without a history they would count as unstarted.
            now_ms = SystemClock().wall_ms()
            self._data.apply(c.Lapsed(group, tuple(ids), now_ms, b"silent"))
        self._repeated.setdefault(group, []).extend(ids)

    def _make_pending(self, group: Group, ids: Iterable[EntryID]) -> None:
        if new := tuple(id_ for id_ in ids if id_ not in group.pending):
            self._data.apply(c.Forced(group, new))

    def _release(self, group: Group, ids: Iterable[EntryID]) -> None:
        pending = tuple(id_ for id_ in ids if id_ in group.pending)
        self._data.apply(c.Lapsed(group, pending, 0, b""))

    def _move_head(self, group: Group, head: EntryID) -> None:
        read = group.entries_read if head == group.head else None
        entries_up_to_head = self._data.count_until(group.stream, head)
        self._data.apply(c.GroupMoved(group, head, read, entries_up_to_head))
