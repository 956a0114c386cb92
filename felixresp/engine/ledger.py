"""Where verbs write what others must know.

``changes`` is the one list of what happened: live, a verb applies its change and
appends it; the server takes them after each command or EXEC. Beside it stand what is
due when, what the next checkpoint has to store, and what the operator is told.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Any

from felixresp.config import Settings
from felixresp.engine.due import NEVER, DeadlineQueue
from felixresp.engine.rates import Rates

if TYPE_CHECKING:
    from felixresp.engine.changes import Change
    from felixresp.engine.groups.group import Group
    from felixresp.engine.groups.handouts import Connections, HandOut
    from felixresp.engine.streams.cache import NodeCache
    from felixresp.engine.streams.producers import Producers
    from felixresp.engine.streams.stream import Stream
    from felixresp.engine.value import Value


class Ledger:
    """Of one keyspace. Every value holds it, and so does every group.

    ``holds`` says whether a value still stands under its key. ``random64`` gives 64
    random bits: receipts and jitter come from it.
    """

    def __init__(
        self,
        settings: Settings,
        random64: Callable[[], int],
        cache: NodeCache,
        connections: Connections,
        holds: Callable[[Value], bool],
    ) -> None:
        self.settings = settings
        self.random64 = random64
        self.cache = cache
        self.connections = connections
        self.holds = holds
        self.changes: list[Change] = []
        self.takes = 0  # So many commands are over; each change of recovery is one.
        # The command just run made these hand-outs, at the cost of an attempt.
        self.handed: list[HandOut] = []
        self.notices: list[str] = []  # The operator is told these.
        self.counts: Counter[str] = Counter()  # INFO shows them.
        # About so many objects were let go that hold each other: they stay in memory
        # until Python looks for them.
        self.garbage = 0
        self.full: list[Stream] = []  # A node before their last one is still open.
        # Claims and delays end at a deadline; a sweep drops unused consumers, and
        # producers' IDs whose time is over.
        self.deadlines: DeadlineQueue[Group] = DeadlineQueue(_is_armed)
        self.sweeps: DeadlineQueue[Group | Producers] = DeadlineQueue(_is_swept)
        # What is due later than this stands: an ack that arrived before that may not
        # have been read yet. The server moves it on.
        self.caught_up_ms = NEVER
        self._rank = 0
        self.next_number = 1  # Values and groups share them; none is reused.
        # It counts the cuts and the minutes. A value of another one is unchanged since.
        self.epoch = 0
        self.rates = Rates()
        self.unsaved: dict[Value, None] = {}  # These changed since the last cut.
        self.dropped: list[Value] = []
        self._saving: dict[Value, None] = {}  # The cut has not read these yet.
        self._read_early: list[Any] = []

    def take(self) -> list[Change]:
        """Hand over the changes since the last call."""
        changes = self.changes
        self.changes = []
        self.takes += 1
        return changes

    def seal(self) -> None:
        """Close nodes that are full. It takes as long as ten appends, so the server
        does it while it waits for the disk."""
        while self.full:
            stream = self.full.pop()
            if self.holds(stream):
                stream.seal()

    def next_deadline(self) -> int | None:
        """When the next claim, delay, unused consumer or producer's ID has its time."""
        armed_ms, swept_ms = self.deadlines.next_ms(), self.sweeps.next_ms()
        if armed_ms is None or swept_ms is None:
            return swept_ms if armed_ms is None else armed_ms
        return min(armed_ms, swept_ms)

    # --- numbers

    def number(self) -> int:
        """For a new value or group."""
        number = self.next_number
        self.next_number += 1
        return number

    def know_number(self, number: int) -> None:
        """It is in use, so no new one may have it."""
        self.next_number = max(self.next_number, number + 1)

    def next_rank(self) -> int:
        """Breaks ties in heaps, first come first."""
        self._rank += 1
        return self._rank

    def nonce(self) -> int:
        """A hand-out's random number, never 0."""
        return self.random64() or 1

    # --- what happens in each minute

    def start_counting(self, now_ms: int) -> None:
        """What happened until now is not counted."""
        self.rates = Rates(now_ms)
        self.epoch += 1

    def begin_minute(self, now_ms: int) -> dict[Value, int]:
        """What changed in the minute before, see Rates."""
        self.epoch += 1
        return self.rates.begin_minute(now_ms)

    # --- cuts: what a checkpoint stores

    def touch(self, value: Value) -> None:
        """The value is about to change: it belongs to the next cut too."""
        self.read_before(value)
        value.epoch = self.epoch
        self.unsaved[value] = None

    def drop(self, value: Value) -> None:
        """The value is gone."""
        self.read_before(value)  # The journal may speak of it after the cut.
        self.unsaved.pop(value, None)
        self.rates.moved.pop(value, None)
        self.dropped.append(value)

    def drop_all(self, values: Collection[Value], db: int | None) -> None:
        """These are gone, and were all of ``db``, or all there were. They change no
        more: a cut that has not read them yet still may, see ``read_before``."""
        moved = self.rates.moved
        if db is None:
            self.unsaved = {}
            moved.clear()
        else:
            self.unsaved = {value: None for value in self.unsaved if value.db != db}
            self.rates.moved = {v: count for v, count in moved.items() if v.db != db}
        self.dropped += values

    def cut(self) -> list[Value]:
        """Start a cut: the state as it is now. Returns the values dropped since
        the last one; next_snapshot() gives the changed ones."""
        assert not self._saving and not self._read_early  # noqa: PT018
        self._saving, self.unsaved = self.unsaved, {}
        self.epoch += 1
        dropped, self.dropped = self.dropped, []
        return dropped

    def next_snapshot(self) -> Any:
        """The cut's next value, in the state it had at the cut; None at the end.

        Values that change meanwhile are read before they do.
        """
        if self._read_early:
            return self._read_early.pop()
        if self._saving:
            return self._saving.popitem()[0].snapshot()
        return None

    def read_before(self, value: Value) -> None:
        """The value is about to differ from the cut."""
        if value in self._saving:
            del self._saving[value]
            self._read_early.append(value.snapshot())


def _is_armed(deadline_ms: int, group: Group) -> bool:
    return group.armed_ms == deadline_ms and group.exists


def _is_swept(due_ms: int, swept: Group | Producers) -> bool:
    return swept.sweep_ms == due_ms and swept.exists
