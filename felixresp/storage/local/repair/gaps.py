"""Where each stream lacks entries: between which of the IDs that survived the damage.

The database's holes and the journal's lost commits open gaps. The rest of the journal
narrows them, so that the report describes the repaired store.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from felixresp.engine.ids import MAX_ID, EntryID
from felixresp.storage.local.repair.report import name_id, name_range


@dataclass(slots=True)
class Gap:
    after: EntryID  # The surviving ID below the gap; 0 at the start of the stream.
    before: EntryID  # The surviving ID above the gap; MAX_ID at the end of the stream.
    first: EntryID  # The lowest and the highest ID that may be lost.
    last: EntryID
    count: int | None = None  # How many entries are lost, if that is known.

    @staticmethod
    def between(after: EntryID, before: EntryID) -> Gap:
        return Gap(after, before, after + 1, before - 1)

    @property
    def is_empty(self) -> bool:
        return self.first > self.last or self.count == 0

    @property
    def is_open(self) -> bool:
        """Whether any later entry may be lost."""
        return self.last == MAX_ID - 1

    def describe(self, what: str) -> str:
        text = f"{what} after {name_id(self.after)}"
        if self.count is None and self.first > self.after + 1:
            text = f"{what} from {name_id(self.first)} on"
        if self.before != MAX_ID:
            text += f" and before {name_id(self.before)}"
        if self.count is None:
            return f"any {text}"
        return f"{text}: {name_range(self.first, self.last)} ({self.count})"


class StreamGaps:
    """The gaps in one stream's entries and scheduled entries, each in the order of IDs.
    A scheduled entry goes by its ticket."""

    def __init__(self) -> None:
        self.entries: list[Gap] = []
        self.scheduled: list[Gap] = []
        self._trimmed: EntryID = 0

    def open(self, after: EntryID) -> None:
        """Open a gap at the stream's end: lost commits may have added entries there."""
        if not (self.entries and self.entries[-1].is_open):
            self.entries.append(Gap.between(after, MAX_ID))

    def note_added(self, id_: EntryID) -> None:
        """End the open gaps at this ID, from which on the journal has the entries and
        tickets."""
        for gap in (*self.entries[-2:], *self.scheduled[-1:]):
            if gap.before == MAX_ID:
                gap.before = id_
                if gap.last >= id_:
                    gap.last, gap.count = id_ - 1, None

    def note_trimmed(self, before: EntryID) -> None:
        self._trimmed = max(self._trimmed, before)

    def note_deleted(self, ids: Iterable[EntryID]) -> None:
        for id_ in ids:
            _deduct(self.entries, id_, 1)

    def note_unscheduled(self, node: EntryID, count: int) -> bool:
        """Deduct entries that left this node of the schedule from its gap. Return
        whether the node is known to be lost."""
        return _deduct(self.scheduled, node, count)

    def remaining_entries(self) -> Iterator[Gap]:
        for gap in self.entries:
            if gap.first < self._trimmed and not gap.is_empty:
                gap.first, gap.count = self._trimmed, None
            if not gap.is_empty:
                yield gap

    def describe(self) -> Iterator[str]:
        for gap in self.remaining_entries():
            yield gap.describe("entries")
        for gap in self.scheduled:
            if not gap.is_empty:
                yield gap.describe("scheduled entries")


Gaps = defaultdict[int, StreamGaps]  # By the stream's number.


def _deduct(gaps: list[Gap], id_: EntryID, count: int) -> bool:
    at = bisect_right(gaps, id_, key=lambda gap: gap.first) - 1
    if at < 0 or id_ > (gap := gaps[at]).last or gap.count is None:
        return False
    gap.count = max(gap.count - count, 0)
    return True
