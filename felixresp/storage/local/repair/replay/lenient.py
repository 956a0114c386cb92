"""Replay a journal with gaps over a database with holes.

A value is *in doubt* once it may differ from what the next change was made for. Others
are replayed as at any start. For one in doubt, a change that adds a job is always
applied, and a change that removes a job only if it names that job.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import groupby

from felixresp.engine import changes as c
from felixresp.engine.collections import hash_value, list_value
from felixresp.engine.collections.collection import Collection
from felixresp.engine.collections.hash_value import Hash
from felixresp.engine.collections.list_value import ListValue, lose_chunk
from felixresp.engine.groups.group import Group
from felixresp.engine.ids import MAX_ID, EntryID
from felixresp.engine.streams.stream import Stream
from felixresp.engine.value import Value
from felixresp.shard_map import Shard
from felixresp.storage.base import Unreadable
from felixresp.storage.formats import records
from felixresp.storage.local.repair.gaps import Gaps, StreamGaps
from felixresp.storage.local.repair.pages.salvage import Salvage
from felixresp.storage.local.repair.pages.shapes import MISFITS
from felixresp.storage.local.repair.parts import Parts
from felixresp.storage.local.repair.replay.dataset import Dataset
from felixresp.storage.local.repair.replay.decoding import LenientDecoder
from felixresp.storage.local.repair.replay.groups import (
    DoubtfulGroups,
    Range,
    lost_ranges,
    name_group,
)
from felixresp.storage.local.repair.replay.letters import LostLetters
from felixresp.storage.local.repair.replay.streams import DoubtfulStream
from felixresp.storage.local.repair.report import (
    DAMAGED,
    DROPPED,
    FINISHED,
    REBUILT,
    RENAME_IT,
    REPEATED,
    Report,
    name_id,
    name_key,
    name_value,
    substitute_key,
)

_BRING_DATA = (
    c.Appended,
    c.Scheduled,
    c.CronSet,
    c.GroupCreated,
    c.StringSet,
    c.Edited,
)


class LenientReplay:
    """Replays batches of changes. ``overlaps`` says that the database has lost its
    position in the journal, so it may have any of the changes already."""

    def __init__(
        self, data: Dataset, shard: Shard, report: Report, *, overlaps: bool
    ) -> None:
        self._data = data
        self._keyspace = data.keyspace
        self._holds = data.keyspace.ledger.holds
        self._shard = shard
        self._report = report
        self._overlaps = overlaps

        self._decoder = LenientDecoder(data.keyspace)
        self._groups = DoubtfulGroups(data, report)
        self._letters = LostLetters(data, report)
        self._gaps = Gaps(StreamGaps)
        # Each group's cursor in the checkpoint.
        self._cursors: dict[Group, EntryID] = {}

        self._doubtful: set[int] = set()  # The numbers of the values in doubt.
        # Values with lower numbers existed at a gap in the journal, and are in doubt
        # too.
        self._first_after_gap = 0
        self._streams: dict[Stream, DoubtfulStream] = {}
        self._altered: dict[Value, None] = {}  # Values in doubt that replay changed.
        # The values that got a substitute name, each with its text for the report.
        self._substitutes: dict[Value, str] = {}
        self._lost_chunks: dict[int, set[int]] = {}
        self._may_lack_groups: set[Stream] = set()
        self._lost_groups: set[int] = set()

    def begin(self, salvage: Salvage, parts: Parts, rebuilt: set[bytes]) -> None:
        """Note what the database has lost, and which values are in doubt for that."""
        self._lost_chunks = parts.lost_chunks
        self._gaps = parts.gaps
        self._doubtful = {int.from_bytes(key, "big") for key in parts.changed | rebuilt}
        if self._overlaps:
            self._first_after_gap = self._keyspace.ledger.next_number

        for stream in self._keyspace.streams():
            ranges = {
                group: [*lost_ranges(group, salvage)]
                for group in stream.groups.values()
            }
            for group, lost in ranges.items():
                self._cursors[group] = group.cursor
                key = records.group_key(stream.number, group.number)
                if salvage.may_lack("groups", key):
                    text = "the jobs after its position, which may be outdated"
                    self._report.add(REPEATED, f"{name_group(group)}: {text}")
                if self._letters.begin(group, salvage):
                    self._doubtful.add(stream.number)
                lost.extend(parts.undelivered.get(stream.number, ()))
                if self._overlaps:  # The checkpoint may be incomplete.
                    lost.append((group.cursor + 1, MAX_ID))

            if any(ranges.values()) or stream.number in self._doubtful:
                self._doubt_stream(stream, ranges)
            if any(salvage.holes_under("groups", records.stream_key(stream.number))):
                self._may_lack_groups.add(stream)

    def note_gap(self) -> None:
        """Frames are missing here, so every value that exists now is in doubt."""
        self._first_after_gap = self._keyspace.ledger.next_number
        self._streams.clear()
        for stream in self._keyspace.streams():
            top = stream.nodes[-1].last if stream.nodes else 0
            after = top if self._overlaps else max(top, stream.last_id)
            self._gaps[stream.number].open(after)

    def apply(self, batch: bytes) -> None:
        edited = None  # The collection that the previous change edited, if any.
        for change in self._decoder.changes(batch):
            target = change.target
            value = target.stream if isinstance(target, Group) else target

            if not isinstance(value, Value) or isinstance(change, c.PopsCleared):
                if not (self._overlaps and isinstance(change, c.Swapped)):
                    self._data.apply(change)
            elif isinstance(change, c.Created | c.Restored):
                self._create(change)
            elif (
                isinstance(change, c.Dropped)
                and value is edited
                and self._still_has_elements(value)
            ):
                self._report.add(
                    REPEATED, f"{name_value(value)} stays, though it was emptied"
                )
            elif self._holds(value) or self._recreate(value, change):
                self._change_value(value, change)
            edited = value if isinstance(change, c.Edited) else None
        self._data.tidy()

    def _is_doubtful(self, value: Value) -> bool:
        return value.number < self._first_after_gap or value.number in self._doubtful

    def _still_has_elements(self, value: Value) -> bool:
        """Whether a collection that the journal drops as empty still has elements here.
        They are kept, because the change that moved them elsewhere may be lost."""
        is_kept = (
            self._holds(value)
            and self._is_doubtful(value)
            and value not in self._substitutes
        )
        return is_kept and isinstance(value, Collection) and value.length() > 0

    def _doubt_stream(
        self, stream: Stream, ranges: dict[Group, list[Range]] | None = None
    ) -> DoubtfulStream:
        if stream not in self._streams:
            self._doubtful.add(stream.number)
            self._altered[stream] = None
            doubtful = DoubtfulStream(
                stream,
                self._data,
                self._report,
                self._gaps[stream.number],
                overlaps=self._overlaps,
            )
            self._streams[stream] = doubtful
            for group in stream.groups.values():
                self._groups.begin(group, ranges[group] if ranges else ())
        return self._streams[stream]

    # --- names

    def _substitute(self, value: Value, why: str) -> bytes:
        self._substitutes[value] = why + RENAME_IT
        keyspace = self._keyspace
        return substitute_key(
            value.number, self._shard, lambda key: keyspace.get(0, key) is not None
        )

    def _free_name(self, value: Value, db: int, key: bytes) -> tuple[int, bytes]:
        """Return the database and key that a value gets. If two values have one name,
        the older gets a substitute."""
        other = self._keyspace.get(db, key)
        if other is None or other is value:
            return db, key
        why = f"was {name_key(db, key)}, which has another value now"
        if self._overlaps and other.number > value.number:
            return 0, self._substitute(value, why)
        self._data.apply(c.Renamed(other, db, key, 0, self._substitute(other, why)))
        return db, key

    def _create(self, change: c.Created | c.Restored) -> None:
        value = change.target
        value.db, value.key = self._free_name(value, value.db, value.key)
        self._data.apply(change)

    def _recreate(self, value: Value, change: c.Change) -> bool:
        """Create a lost value under a substitute key, if the change has data for it."""
        if self._report.is_empty:
            self._report.add(DAMAGED, "the journal does not fit data.mdb")
        if isinstance(change, c.Delivered):
            self._note_lost_group(change.target.number, change.ids[0])
        elif isinstance(change, c.Renamed):
            self._report.add(
                DROPPED, f"the key that became {name_key(change.db, change.key)}"
            )

        if not isinstance(change, _BRING_DATA):
            return False
        value.key = self._substitute(
            value, "has what was added to a key whose name is lost"
        )
        self._keyspace.add(value)
        if isinstance(value, Stream):
            self._gaps[value.number].open(0)
        self._doubtful.add(value.number)
        return True

    def _note_lost_group(self, number: int, delivered: EntryID) -> None:
        if number not in self._lost_groups:
            self._lost_groups.add(number)
            for stream in self._keyspace.streams():
                if stream.number < number and self._data.contains(stream, delivered):
                    self._may_lack_groups.add(stream)
                    self._report.add(DROPPED, f"{name_value(stream)}: perhaps a group")

    # --- changes of a value

    def _change_value(self, value: Value, change: c.Change) -> None:
        if isinstance(change, c.Renamed):
            self._substitutes.pop(value, None)
            change.db, change.key = self._free_name(value, change.db, change.key)

        if not self._is_doubtful(value):
            try:
                self._data.apply(change)
            except (Unreadable, *MISFITS):
                self._report.add(
                    DAMAGED, f"the journal does not fit {name_value(value)}"
                )
                self._doubtful.add(value.number)
            else:
                return

        self._altered[value] = None
        try:
            self._change_doubtful(value, change)
        except MISFITS:
            what = f"a change that does not fit ({type(change).__name__})"
            self._report.add(DROPPED, f"{name_value(value)}: {what}")

    def _change_doubtful(self, value: Value, change: c.Change) -> None:
        if isinstance(value, Stream):
            doubtful, group = self._doubt_stream(value), change.target
            if not isinstance(group, Group):
                length = value.length
                doubtful.apply(change)
                if isinstance(change, c.Appended) and value.length > length:
                    self._repeat_if_below_head(value, change.id)
            elif isinstance(change, c.GroupCreated):
                self._create_group(change)
            elif group.exists:
                self._letters.note(group, change)
                self._groups.apply(group, change)
        elif isinstance(change, c.Edited):
            self._edit(change.target, change.op, change.words)
        else:
            if isinstance(change, c.StringWritten):
                self._report.add(
                    REBUILT, f"{name_value(value)} may lack an earlier write"
                )
            self._data.apply(change)

    def _repeat_if_below_head(self, stream: Stream, id_: EntryID) -> None:
        """Redeliver an entry that the journal has brought back between a group's cursor
        and head, where it would look finished."""
        if not self._overlaps:
            return
        for group in stream.groups.values():
            if self._cursors.get(group, MAX_ID) < id_ <= group.head:
                self._groups.repeat(group, id_, id_)

    def _create_group(self, change: c.GroupCreated) -> None:
        group = change.target
        if other := group.stream.groups.get(group.name):
            if other.number > group.number:
                return
            self._data.apply(c.GroupDestroyed(other))
        self._groups.apply(group, change)

    def _edit(self, value: Collection, op: int, words: list[bytes]) -> None:
        if isinstance(value, ListValue):
            if op in (list_value.SET, list_value.INSERT):
                op, words = list_value.PUSH_RIGHT, words[1:]
            elif op not in (list_value.PUSH_LEFT, list_value.PUSH_RIGHT):
                # Pops and removals go by position, and so might remove another job.
                self._report.add(
                    REPEATED, f"{name_value(value)}: a pop or removal is undone"
                )
                return
        elif isinstance(value, Hash) and op == hash_value.EXPIRE:
            pairs = zip(words[::2], words[1::2], strict=True)
            words = [
                word
                for pair in pairs
                if value.get(pair[0], 0) is not None
                for word in pair
            ]

        self._data.apply(c.Edited(value, op, words))

    # --- the end

    def end(self) -> None:
        """Finish the values in doubt, and report what is lost."""
        values = [value for keys in self._keyspace.databases for value in keys.values()]
        for value in values:
            if isinstance(value, ListValue) and value.number in self._lost_chunks:
                self._drop_chunks(value, self._lost_chunks[value.number])
        for value in self._existing(values):
            if value in self._altered or value.number in self._doubtful:
                self._end_value(value)

        self._letters.end()
        for stream in self._keyspace.streams():
            if stream.number in self._gaps:
                self._report_gaps(stream, self._gaps[stream.number])
        for value in self._existing(self._substitutes):
            self._report.add(REBUILT, f"{name_value(value)} {self._substitutes[value]}")

        if self._report.is_lossless:
            return
        for stream in self._keyspace.streams():
            for group in stream.groups.values():
                self._groups.wake(group)
            if stream in self._may_lack_groups:
                self._groups.hold(stream)

    def _report_gaps(self, stream: Stream, gaps: StreamGaps) -> None:
        for text in gaps.describe():
            self._report.add(DROPPED, f"{name_value(stream)}: {text}")
        until = min(map(self._finished_until, stream.groups.values()), default=0)
        is_finished = any(gap.first <= until for gap in gaps.remaining_entries())
        if is_finished and stream not in self._may_lack_groups:
            text = (
                f"the dropped entries before {name_id(until + 1)} were finished or dead"
            )
            self._report.add(FINISHED, f"{name_value(stream)}: {text}")

    def _finished_until(self, group: Group) -> EntryID:
        """Return the ID up to which the group has surely finished everything. Its
        cursor is not enough: during a repair, that may pass lost entries that were
        unfinished."""
        pending = next(group.pending_from(), MAX_ID)
        return min(self._cursors.get(group, 0), group.cursor, pending - 1)

    def _existing(self, values: Iterable[Value]) -> Iterable[Value]:
        return filter(self._holds, values)

    def _end_value(self, value: Value) -> None:
        if isinstance(value, Stream):
            doubtful = self._doubt_stream(value)
            for group in value.groups.values():
                # A new entry must not get the ID of a lost one that was delivered.
                known = (
                    *group.finished_above_head,
                    *group.pending,
                    *group.dead_letters.listed,
                )
                doubtful.raise_last_id(max(known, default=0))
                self._groups.end(group)
        elif isinstance(value, Collection) and not value.length():
            self._keyspace.drop(value)

    def _drop_chunks(self, value: ListValue, lost: set[int]) -> None:
        """Remove the elements whose payload is lost. They had to stay during the
        replay, because the journal's edits go by position."""
        elements = value.elements()
        start = len(elements.head)

        runs = groupby(list(elements.chunks), lambda chunk: chunk.first in lost)
        for is_lost, run in runs:
            chunks = list(run)
            count = sum(chunk.live for chunk in chunks)
            if is_lost:
                text = f"elements {start} to {start + count - 1} ({count})"
                self._report.add(DROPPED, f"{name_value(value)}: {text}")
                for chunk in chunks:
                    lose_chunk(self._keyspace, value, chunk)
            start += count
