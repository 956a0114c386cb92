"""Apply changes to a stream whose nodes are not those that the journal expects."""

from __future__ import annotations

from bisect import bisect_left
from dataclasses import replace

from felixresp.engine import changes as c
from felixresp.engine.due import NEVER
from felixresp.engine.ids import EntryID, format_id
from felixresp.engine.streams.nodes import decode_fields
from felixresp.engine.streams.stream import Stream
from felixresp.storage.local.repair.replay.dataset import Dataset
from felixresp.storage.local.repair.report import DROPPED, REPEATED, Report, name_value


class DoubtfulStream:
    """One stream, up to the next gap in the journal. With ``overlaps``, the database
    may have the changes already."""

    def __init__(
        self, stream: Stream, data: Dataset, report: Report, *, overlaps: bool
    ) -> None:
        self.follows_gap = False  # The next entry may have lost its predecessors.
        self._stream = stream
        self._data = data
        self._report = report
        self._overlaps = overlaps
        self._last_ticket: EntryID = 0
        self._last_entry: EntryID = 0
        self.raise_last_id(0)

    def raise_last_id(self, id_: EntryID) -> None:
        """Keep new IDs above this one and above all that are in use."""
        stream = self._stream
        pages = stream.schedule.pages[-1:] if stream.schedule else []
        nodes = [*stream.nodes[-1:], *(page.node for page in pages)]
        last_id = max(id_, stream.last_id, *(node.last for node in nodes))
        added = max(stream.entries_added, stream.length)
        self._data.apply(c.StreamSet(stream, last_id, added, stream.max_deleted_id))

    def apply(self, change: c.Change) -> None:
        stream, data = self._stream, self._data
        match change:
            case c.Appended():
                self._append(change)
            case c.Scheduled():
                self._schedule(change)
            case c.Unscheduled():
                self._unschedule(change)
            case c.Deleted() | c.Thinned():
                if ids := tuple(
                    id_ for id_ in change.ids if data.contains(stream, id_)
                ):
                    data.apply(replace(change, ids=ids))
            case c.Lost():
                for first in change.firsts:
                    if (
                        stream.nodes
                        and stream.nodes[stream.node_index(first)].first == first
                    ):
                        data.apply(c.Lost(stream, (first,)))
            case c.StreamSet():
                self.raise_last_id(change.last_id)
            case c.UniqueSet():
                data.apply(replace(change, stale=()))
            case c.Trimmed() if not stream.nodes:
                pass
            case _:
                data.apply(change)

    def _note_gap(self, id_: EntryID) -> None:
        """Name the IDs between the last one before a gap and the first after it."""
        stream = self._stream
        if self.follows_gap and id_ > stream.last_id + 1:
            after, before = format_id(stream.last_id).decode(), format_id(id_).decode()
            text = f"any entries after {after} and before {before}"
            self._report.add(DROPPED, f"{name_value(stream)}: {text}")
        self.follows_gap = False

    def _append(self, change: c.Appended) -> None:
        stream = self._stream
        if change.id > stream.last_id:
            self._note_gap(change.id)
            # Never into a node from before the doubt: a later Lost means that alone.
            opens = (
                change.opens
                or not stream.nodes
                or stream.nodes[-1].last != self._last_entry
            )
            self._data.apply(
                c.Appended(stream, change.id, change.entry, change.size, opens)
            )
            self._last_entry = change.id
        else:
            self._append_late(change.entry)

    def _append_late(self, entry: bytes) -> None:
        """Give a new ID to an entry whose own is too low, as after a lost XSETID."""
        stream = self._stream
        if not self._overlaps:
            self._data.run(lambda: stream.append_next(0, decode_fields(entry)))
            self._report.add(REPEATED, f"{name_value(stream)}: an entry has a new ID")

    def _schedule(self, change: c.Scheduled) -> None:
        stream = self._stream
        if change.ticket <= stream.last_id:
            self._append_late(change.entry)
            return
        self._note_gap(change.ticket)
        # Entries leave by position, which is right only in a node without a gap.
        pages = stream.schedule.pages if stream.schedule else []
        opens = change.opens or not pages or pages[-1].node.last != self._last_ticket
        self._data.apply(replace(change, opens=opens))
        self._last_ticket = change.ticket

    def _unschedule(self, change: c.Unscheduled) -> None:
        stream, positions = self._stream, b""
        pages = stream.schedule.pages if stream.schedule else []
        index = bisect_left(pages, change.first, key=lambda page: page.node.first)
        if index < len(pages) and pages[index].node.first == change.first:
            dues = pages[index].dues
            positions = bytes(
                at for at in change.positions if at < len(dues) and dues[at] != NEVER
            )
        if positions:
            self._data.apply(replace(change, positions=positions))
        if positions != change.positions and not self._overlaps:
            text = "scheduled entries that had come due or were cancelled may come due"
            self._report.add(REPEATED, f"{name_value(stream)}: {text}")
