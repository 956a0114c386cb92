"""Track where a stream may have entries that no group needs any more.

A group *releases* an entry when it stops needing it, for example by an ack. Trims with
the policy ACKED, and the sweeps of retention QUEUE, check only what was released. So
their cost depends on what was finished since the last check, not on the length of the
backlog. Nothing here is stored: after a start, the first check covers the whole stream.
"""

from __future__ import annotations

from collections.abc import Iterable
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Final

from felixresp.engine.ids import EntryID

if TYPE_CHECKING:
    from felixresp.engine.streams.stream import Stream

_IDS_MAX: Final = 100_000
# The least pause after a sweep that left nothing to do, as each may cost a commit.
_SWEEP_GAP_MS: Final = 250


class Releases:
    """Which of a stream's entries the next trim must check.

    Each entry below ``checked_until`` was still needed by a group when it was checked.
    ``ids`` has those of them that have been released since.
    """

    __slots__ = (
        "_earliest_sweep_ms",
        "checked_until",
        "ids",
        "node_live_max",
        "spared",
        "stream",
        "sweep_ms",
    )

    def __init__(self, stream: Stream) -> None:
        self.stream = stream
        self.checked_until: EntryID = 0
        self.ids: list[EntryID] = []  # A heap.
        # An upper bound for the live entries of any one checked node.
        self.node_live_max = 0
        # When the next sweep of retention QUEUE is due.
        self.sweep_ms: int | None = None
        self._earliest_sweep_ms = 1  # In the past, so the first sweep is due at once.
        # Each release is passed on to this tracker too.
        self.spared: Spared | None = None

    @property
    def exists(self) -> bool:
        stream = self.stream
        return stream.releases is self and stream.ledger.holds(stream)

    def add(self, ids: Iterable[EntryID]) -> None:
        """Note that a group no longer needs these entries."""
        if self.spared is not None:
            ids = list(ids)
            self.spared.add(ids)
        for id_ in ids:
            if id_ < self.checked_until:
                heappush(self.ids, id_)

        # To limit memory, forget the single IDs and check everything from the lowest
        # on.
        if len(self.ids) > _IDS_MAX:
            self.add_from(self.ids[0])
            self.ids = []
        self.wake()

    def add_from(self, id_: EntryID) -> None:
        """Note that a group may no longer need any of the entries from ``id_`` on."""
        if self.spared is not None:
            self.spared.add_from(id_)
        self.checked_until = min(self.checked_until, id_)
        self.wake()

    def first_from(self, start: EntryID) -> EntryID:
        """Return the lowest ID to look at, given that no entry is below ``start``."""
        self._drop_below(start)
        return min(self.ids[0], self.checked_until) if self.ids else self.checked_until

    def check_off(self, last: EntryID, live: int) -> None:
        """Note that a node was checked: every entry left up to ``last`` is needed."""
        self._drop_below(last + 1)
        self.checked_until = max(self.checked_until, last + 1)
        self.node_live_max = max(self.node_live_max, live)

    def sweep_at(self, due_ms: int) -> None:
        self.sweep_ms = due_ms
        self.stream.ledger.sweeps.push(due_ms, self)

    def rest(self, now_ms: int) -> None:
        """End a sweep that left nothing to do."""
        self.sweep_ms, self._earliest_sweep_ms = None, now_ms + _SWEEP_GAP_MS

    def wake(self) -> None:
        """Schedule a sweep, if the stream's retention is QUEUE."""
        if self.sweep_ms is None and self.stream.is_queue:
            self.sweep_at(self._earliest_sweep_ms)

    def _drop_below(self, id_: EntryID) -> None:
        while self.ids and self.ids[0] < id_:
            heappop(self.ids)


class Spared(Releases):
    """Like Releases, but for a trim without a policy, which spares only dead letters.

    Each entry below ``checked_until`` was a dead letter to keep when it was checked.
    ``ids`` has those of them that have been released since.
    """

    __slots__ = ("has_news", "quiet_until_ms")

    def __init__(self, stream: Stream) -> None:
        super().__init__(stream)
        # Trims have kept more dead letters since the log last said so.
        self.has_news = False
        self.quiet_until_ms = 0
