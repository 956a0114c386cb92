"""Apply changes to a stream whose nodes are not those that the journal expects."""

from __future__ import annotations

from bisect import bisect_left
from dataclasses import replace

from felixresp.engine import changes as c
from felixresp.engine.due import NEVER
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.nodes import decode_fields
from felixresp.engine.streams.stream import Stream
from felixresp.storage.local.repair.gaps import StreamGaps
from felixresp.storage.local.repair.replay.dataset import Dataset
from felixresp.storage.local.repair.report import REPEATED, Report, name_value


class DoubtfulStream:
    """Applies one stream's changes, up to the next gap in the journal. With
    ``overlaps``, the database may have the changes already."""

    def __init__(
        self,
        stream: Stream,
        data: Dataset,
        report: Report,
        gaps: StreamGaps,
        *,
        overlaps: bool,
    ) -> None:
        self._gaps = gaps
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
                self._delete(change)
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
            case c.Trimmed():
                self._gaps.note_trimmed(min(change.before, stream.last_id + 1))
                if stream.nodes:
                    data.apply(change)
            case _:
                data.apply(change)

    def _delete(self, change: c.Deleted | c.Thinned) -> None:
        if not self._overlaps:
            self._gaps.note_deleted(change.ids)
        stream, data = self._stream, self._data
        if ids := tuple(id_ for id_ in change.ids if data.contains(stream, id_)):
            data.apply(replace(change, ids=ids))

    def _append(self, change: c.Appended) -> None:
        nodes, id_, entry = self._stream.nodes, change.id, change.entry
        top = nodes[-1].last if nodes else 0
        # Never append to a node from before the stream was in doubt. A later Lost that
        # names that node would drop the new entries with it.
        opens = change.opens or not nodes or top != self._last_entry
        appended = c.Appended(self._stream, id_, entry, change.size, opens)
        if self._add(appended, id_, top):
            self._last_entry = id_

    def _schedule(self, change: c.Scheduled) -> None:
        pages = self._stream.schedule.pages if self._stream.schedule else []
        top = pages[-1].node.last if pages else 0
        # Entries leave by position, which is right only in a node without a gap.
        opens = change.opens or not pages or top != self._last_ticket
        if self._add(replace(change, opens=opens), change.ticket, top):
            self._last_ticket = change.ticket

    def _add(
        self, change: c.Appended | c.Scheduled, id_: EntryID, top: EntryID
    ) -> bool:
        """Add an entry after the nodes that end at ``top``; tell if it keeps its ID."""
        stream, last_id = self._stream, self._stream.last_id
        if id_ > last_id or self._overlaps:
            self._gaps.note_added(id_)

        # With ``overlaps``, the checkpoint may be incomplete: it may have the stream's
        # last ID, but not all its nodes. So compare with the last node then.
        if id_ > (top if self._overlaps else last_id):
            self._data.apply(change)
            if id_ < last_id:
                self.raise_last_id(last_id)
            return True

        if not self._overlaps:  # The entry's ID is too low, as after a lost XSETID.
            self._data.run(lambda: stream.append_next(0, decode_fields(change.entry)))
            self._report.add(REPEATED, f"{name_value(stream)}: an entry has a new ID")
        return False

    def _unschedule(self, change: c.Unscheduled) -> None:
        stream, positions = self._stream, b""
        pages = stream.schedule.pages if stream.schedule else []
        index = bisect_left(pages, change.first, key=lambda page: page.node.first)
        if index < len(pages) and pages[index].node.first == change.first:
            due_times = pages[index].due_times
            positions = bytes(
                at
                for at in change.positions
                if at < len(due_times) and due_times[at] != NEVER
            )

        if positions:
            self._data.apply(replace(change, positions=positions))
        if positions == change.positions or self._overlaps:
            return
        if not self._gaps.note_unscheduled(change.first, len(change.positions)):
            text = "scheduled entries that had come due or were cancelled may come due"
            self._report.add(REPEATED, f"{name_value(stream)}: {text}")
