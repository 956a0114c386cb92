"""A consumer group: what it holds.

Every entry at or below ``cursor`` is finished, but for the few that were put back.
An entry in (cursor, head] is pending (in ``pending``) or finished. A pending entry
points to its last hand-out; it is owed when it is in ``owed``, delayed when it is in
``delayed``, else claimed until that hand-out's deadline. Entries above ``head`` are
new, but for the few that were finished, claimed or buried out of turn.

The verbs are in poll.py, claims.py, settle.py, takeover.py and admin.py; how
each change alters a group stands in applying.py.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from heapq import heapify, heappop, heappush
from itertools import groupby, repeat
from typing import TYPE_CHECKING, Final

from felixresp.engine.changes import Change, Ready, Tally
from felixresp.engine.groups.activity import Activity
from felixresp.engine.groups.applying import GROUP_CHANGES
from felixresp.engine.groups.dead_letters import DeadLetters
from felixresp.engine.groups.dirty import DirtyRecords, all_dirty
from felixresp.engine.groups.handouts import (
    Attempt,
    Consumer,
    Departure,
    HandOut,
    Member,
    is_armed,
)
from felixresp.engine.groups.modes import AUTO, LEASE, MODES, settings_for
from felixresp.engine.groups.vanished import Vanished
from felixresp.engine.ids import EntryID, delete_each, insert_ids
from felixresp.engine.streams.gaps import gone_among, next_known
from felixresp.engine.streams.snapshots import (
    DELAYED,
    OWED,
    Claim,
    GroupSnapshot,
    PendingRecord,
)

if TYPE_CHECKING:
    from felixresp.engine.groups.dead_letters import DeadLetter
    from felixresp.engine.groups.idle import IdleOrder
    from felixresp.engine.groups.overview import Remains
    from felixresp.engine.streams.stream import Stream


_STEP: Final = 1000  # Who reads on looks at so many entries at once.
_SLACK: Final = 8  # An order is tidied when it is so much longer than twice its need.
ATTEMPTS_KEPT: Final = 16
_OBJECTS: Final = 40  # An empty group consists of so many.


class Group:
    """One group of one stream."""

    __slots__ = (
        "_low",
        "_order",
        "_owed_order",
        "activity",
        "ahead",
        "armed_ms",
        "behind",
        "changed",
        "consumers",
        "cursor",
        "dead_letters",
        "deadlines",
        "delayed",
        "delays",
        "departures",
        "dirty",
        "entries_read",
        "head",
        "holes",
        "idle_order",
        "idle_since_ms",
        "lapsing",
        "learned_visibility_ms",
        "ledger",
        "mode",
        "name",
        "new_from",
        "next_consumer",
        "number",
        "out_of_turn",
        "owed",
        "own_settings",
        "passed",
        "paused",
        "paused_ms",
        "pending",
        "recovered_tail",
        "remains",
        "reserved",
        "resident",
        "settings",
        "skips",
        "starting",
        "starved",
        "stories",
        "stream",
        "sweep_ms",
        "tallies",
        "used",
        "vanished"
    )  # fmt: skip

    def __init__(self, stream: Stream, number: int, name: bytes) -> None:
        self.stream = stream
        self.ledger = stream.ledger
        self.number = number
        self.name = name
        self.mode = LEASE
        self.own_settings: dict[str, str] = {}
        self.settings = self.ledger.settings
        self.paused = False
        self.head: EntryID = 0
        self.cursor: EntryID = 0
        self.entries_read: int | None = None
        # So many live entries are at or below the head; learn_new() tells of the other.
        self.passed = self.new_from = 0
        self.consumers: dict[bytes, Consumer] = {}
        self.next_consumer = 1
        # They stand in the order of their hand-outs; restored ones come first, by ID.
        self.pending: dict[EntryID, HandOut] = {}
        # An entry that is absent here had one attempt and one delivery.
        self.tallies: dict[EntryID, Tally] = {}
        # Only pending and dead entries have one.
        self.stories: dict[EntryID, tuple[Attempt, ...]] = {}
        self.owed: set[EntryID] = set()
        self.delayed: dict[EntryID, int] = {}  # Each is delayed until then.
        self.dead_letters = DeadLetters()
        self.ahead: set[EntryID] = set()  # These are finished above the head.
        self.behind: list[EntryID] = []  # These were put back at or below the cursor.
        # Above the head, the group knows no entry beyond this one.
        self.out_of_turn: EntryID = 0
        self.learned_visibility_ms = 0
        # After a crash, acks up to here settle entries whose delivery was lost.
        self.recovered_tail: EntryID = 0
        # No restart needs what follows.
        self.deadlines: list[tuple[int, int, HandOut]] = []
        self.delays: list[tuple[int, EntryID]] = []
        # Members that are gone, in the order in which their time to come back ends.
        self.departures: dict[Member, Departure] = {}
        self.lapsing: tuple[HandOut, int] | None = None  # lapse_to() tells of it.
        # At these times the server ends claims and delays, and drops unused consumers.
        self.armed_ms: int | None = None
        self.sweep_ms: int | None = None
        self.reserved: dict[EntryID, int] = {}  # Each is kept for this client.
        self.starved = False  # A cap has turned a poll away.
        # These count what is gone: up to an ID above the head, and just below an entry.
        self.holes: list[tuple[EntryID, int]] = []
        self.skips: dict[EntryID, int] = {}
        self.activity = Activity()
        self.paused_ms = 0  # When the group was paused; 0 if unknown or not paused.
        self.idle_since_ms = 0
        self.resident = True  # Where it is False, only the store has its records.
        self.remains: Remains | None = None  # It is what is known of them then.
        self.used = True  # It was used since the last look for idle groups.
        self.idle_order: IdleOrder | None = None  # Only CLAIM needs it.
        self.vanished: Vanished | None = None  # Only the lag needs it.
        self.starting = False  # Entries are owed from before the start, a while ago.
        # Both orders ascend, and keep what is over for a while. All that stands in
        # ``_order`` before ``_low`` is finished.
        self._order: list[EntryID] = []
        self._low = 0
        self._owed_order: list[EntryID] = []
        self.changed = True
        self.dirty = DirtyRecords(set())

    def __str__(self) -> str:
        """As the operator is told of it; bytes that are no text are escaped."""
        name, key = repr(self.name)[1:], repr(self.stream.key)[1:]
        return f"group {name} of stream {key}"

    # --- reading

    @property
    def exists(self) -> bool:
        """False once it was destroyed, or its stream is gone."""
        stream = self.stream
        return self.ledger.holds(stream) and stream.groups.get(self.name) is self

    @property
    def unread(self) -> int:
        """New entries: above the head, and not taken out of turn.

        Raises NotResident.
        """
        above = self.stream.length - self.passed
        if self.head >= self.out_of_turn:
            return above
        taken = self.pending.keys() | self.ahead | self.dead_letters.listed.keys()
        taken = {id_ for id_ in taken if id_ > self.head}
        return above - len(taken) + len(gone_among(self.stream, taken))

    @property
    def lag(self) -> int:
        """What polls could return now and later. An owed entry that was deleted is
        found out by the next poll, and nothing to do before that either.

        Right after a start they are not looked for: that would read the disk just when
        all clients come back. Raises NotResident.
        """
        if self.starting:
            return self.unread + len(self.owed)
        return self.unread + len(self.owed) - self.count_vanished()

    def count_vanished(self) -> int:
        """Owed entries that left the stream. Raises NotResident."""
        if self.vanished is None:
            self.vanished = Vanished(self)
        return self.vanished.count()

    @property
    def in_flight(self) -> int:
        return len(self.pending) - len(self.owed)

    @property
    def is_acked_ahead(self) -> bool:
        """Whether too much is finished above the cursor, which waits for others.

        What lies between pending entries is never more ranges than there are of these.
        Raises NotResident.
        """
        if len(self.pending) < self.settings.group_max_acked_ahead_ranges:
            return False
        return self.has_acked_ahead(self.stream.count_until(self.cursor))

    def has_acked_ahead(self, until_cursor: int) -> bool:
        """As is_acked_ahead, with so many live entries at or below the cursor."""
        most = self.settings.group_max_acked_ahead_ranges
        above = self.passed - until_cursor
        # After a large redrive it would take long to see which of those are pending.
        if above - (len(self.pending) - len(self.behind)) < most:
            return False
        behind = sum([id_ in self.pending for id_ in self.behind])
        return above - (len(self.pending) - behind) >= most

    @property
    def visibility_ms(self) -> int:
        return self.settings.group_visibility_timeout_ms

    @property
    def visibility_max_ms(self) -> int:
        return max(self.settings.group_max_visibility_ms, self.visibility_ms)

    @property
    def backoff(self) -> str:
        """A group that was made before there was ``auto`` goes on without."""
        policy = self.settings.group_backoff
        return policy if policy != AUTO or "backoff" in self.own_settings else "none"

    @property
    def durable_claims(self) -> bool:
        settings = self.settings
        return self.mode.durable_claims or settings.group_durable_claims == "yes"

    def tally(self, id_: EntryID) -> Tally:
        tally = self.tallies.get(id_)
        return tally or Tally(1, 1, self.pending[id_].began_ms)

    def reason(self, id_: EntryID) -> bytes:
        """Why it was last handed back; empty where nobody said."""
        told = (attempt.reason for attempt in reversed(self.stories.get(id_, ())))
        return next(filter(None, told), b"")

    def last_consumer(self, id_: EntryID) -> bytes:
        """Who holds the pending entry, or held it last."""
        consumer = self.pending[id_].consumer
        if consumer is not None:
            return consumer.name
        told = (attempt.consumer for attempt in reversed(self.stories.get(id_, ())))
        return next(filter(None, told), b"")

    def is_claimed(self, id_: EntryID) -> bool:
        """Whether the pending entry is held by someone."""
        return id_ not in self.owed and id_ not in self.delayed

    def pending_from(self, start: EntryID = 0) -> Iterator[EntryID]:
        """Pending ids at or above ``start``, ascending."""
        for ids, low in ((self.behind, 0), (self._order, self._low)):
            for at in range(bisect_left(ids, start, low), len(ids)):
                if ids[at] in self.pending:
                    yield ids[at]

    def idle_from(self, start: EntryID, latest_ms: int) -> Iterator[EntryID]:
        """As pending_from(), those that are idle since ``latest_ms`` at the latest.
        What nobody holds is idle for ever."""
        pending = self.pending
        for ids, low in ((self.behind, 0), (self._order, self._low)):
            for at in range(bisect_left(ids, start, low), len(ids), _STEP):
                some = [id_ for id_ in ids[at : at + _STEP] if id_ in pending]
                handouts = set(map(pending.__getitem__, some))
                idle = {
                    handout
                    for handout in handouts
                    if handout.handed_ms <= latest_ms or handout.member is None
                }
                if idle:
                    yield from [id_ for id_ in some if pending[id_] in idle]

    def last_pending(self) -> EntryID:
        """The highest pending id, 0 when there is none."""
        for ids, low in ((self._order, self._low), (self.behind, 0)):
            for at in range(len(ids) - 1, low - 1, -1):
                if ids[at] in self.pending:
                    return ids[at]
        return 0

    def owed_from(self, start: EntryID = 0) -> Iterator[EntryID]:
        """Owed ids at or above ``start``, ascending."""
        order = self._owed_order
        for at in range(bisect_left(order, start), len(order)):
            if order[at] in self.owed:
                yield order[at]

    def held_by(self, consumer: Consumer) -> list[EntryID]:
        """The consumer's pending ids, ascending; owed ones under it too."""
        return sorted(
            id_
            for handout in consumer.handouts
            for id_ in handout.ids
            if self.pending.get(id_) is handout
        )

    def held_from(self, consumer: Consumer, start: EntryID) -> Iterator[EntryID]:
        """As held_by(), at or above ``start``: who reads on in pages does not sort all
        of it for each."""
        known = len(self.behind) + len(self._order) - self._low
        if 2 * consumer.pending < known:  # Others hold most of what we would pass.
            held = self.held_by(consumer)
            yield from held[bisect_left(held, start) :]
            return
        for id_ in self.pending_from(start):
            if self.pending[id_].consumer is consumer:
                yield id_

    def count_objects(self) -> int:
        """About how many there are: what holds what is pending may be one for each."""
        return _OBJECTS + 3 * len(self.pending) + 5 * len(self.consumers)

    # --- changes

    def record(self, change: Change) -> None:
        """Apply a change and yield it."""
        GROUP_CHANGES[type(change)](self, change)
        self.ledger.changes.append(change)

    def ready(self) -> None:
        """Polls that were turned away may try again."""
        self.starved = False
        self.ledger.changes.append(Ready(self))

    def touch(self, ids: Iterable[EntryID] = ()) -> None:
        """Called before every change, with the entries whose records it changes."""
        self.stream.touch()
        self.changed = True
        if self.dirty.reading is not None:
            self.dirty.reading.read_first(ids)

    def touch_all(self) -> None:
        """As touch(), where any record may change."""
        self.touch()
        if self.dirty.reading is not None:
            self.dirty.reading.read_all()

    # --- what verbs note, and no restart needs

    def use(self) -> None:
        """Somebody asked for it: it stays in memory for a while."""
        self.used = True

    def note_pause(self, since_ms: int) -> None:
        """0 where it goes on."""
        self.paused_ms = since_ms

    def learn_new(self) -> bool:
        """For a checkpoint: note the first entry above the head while its node is in
        memory, as none is read to tell how old it is. Whether that was not known."""
        if self.new_from > self.head or self.stream.length <= self.passed:
            return False
        self.new_from = next_known(self.stream, self.head) or 0
        return self.new_from > 0

    def forget_new(self) -> None:
        """It may be gone, or not be the first any more, and no record may say so."""
        if self.new_from:
            self.new_from, self.changed = 0, True

    def rest(self, now_ms: int) -> None:
        """It is idle from now on, unless somebody asks for it."""
        self.used, self.idle_since_ms = False, now_ms

    def turn_away(self, count: str) -> None:
        """A poll gets nothing, for a reason that has this count."""
        self.starved = True
        self.ledger.counts[count] += 1

    def lapse_to(self, place: tuple[HandOut, int] | None) -> None:
        """So far the claims of a large hand-out have ended; the next call goes on."""
        self.lapsing = place

    def add_skips(self, id_: EntryID, count: int) -> None:
        """So many more entries directly below the pending one were skipped."""
        self.skips[id_] = self.skips.get(id_, 0) + count

    def start(self, *, starting: bool) -> None:
        self.starting = starting

    def look_again(self) -> None:
        """Nobody can tell any more which owed entries left the stream."""
        self.vanished = None

    def order_by_idle(self, order: IdleOrder | None) -> None:
        """None: the next CLAIM makes the order anew."""
        self.idle_order = order

    # --- what several changes do

    def count_passed(self, entries: int) -> None:
        """So many more live entries are at or below the head; fewer, if negative."""
        self.passed += entries

    def configure(self, own: dict[str, str]) -> None:
        """Take over its own settings; the caller sees to a change of mode."""
        self.own_settings = own
        self.mode = MODES[own.get("mode", LEASE.name)]
        self.settings = settings_for(self.ledger.settings, own, self.mode)

    def tell(
        self, ids: Iterable[EntryID], now_ms: int, how: bytes, reason: bytes = b""
    ) -> None:
        """The attempts of these pending entries are over. What was handed out together
        shares its story, as long as that is the same."""
        pending, stories = self.pending, self.stories
        last: HandOut | None = None
        before: tuple[Attempt, ...] = ()
        for id_ in ids:
            handout = pending[id_]
            story = stories.get(id_, ())
            if handout is not last or story is not before:
                name = handout.consumer.name if handout.consumer else b""
                over = Attempt(name, handout.began_ms, now_ms, how, reason)
                last, before = handout, story
                after = (*story, over)[-ATTEMPTS_KEPT:]
            stories[id_] = after

    def owe(self, ids: Iterable[EntryID]) -> None:
        """These pending entries are to be handed out again."""
        new = list(ids)
        if self.owed:
            new = [id_ for id_ in new if id_ not in self.owed]
        self.owed.update(new)
        if self.vanished is not None:
            self.vanished.owe(new)
        if self.delayed:
            for id_ in new:
                self.delayed.pop(id_, None)
        if self.reserved:
            self.unreserve(new)
        order = self._owed_order
        if len(order) > 2 * len(self.owed) + _SLACK:
            order[:] = [id_ for id_ in order if id_ in self.owed]
        if new:
            insert_ids(order, new)

    def delay(self, id_: EntryID, until_ms: int) -> None:
        """Nobody gets the pending entry before ``until_ms``."""
        self.delayed[id_] = until_ms
        self.owed.discard(id_)
        self.reserved.pop(id_, None)
        heappush(self.delays, (until_ms, id_))
        if len(self.delays) > 2 * len(self.delayed) + _SLACK:
            self.delays = [(due_ms, each) for each, due_ms in self.delayed.items()]
            heapify(self.delays)
        self.arm_at(until_ms)

    def unreserve(self, ids: Iterable[EntryID]) -> None:
        for id_ in ids:
            self.reserved.pop(id_, None)

    def arm(self, handout: HandOut) -> None:
        """The claim has a deadline: look at it then."""
        deadlines = self.deadlines
        if len(deadlines) > _SLACK and len(deadlines) > 2 * len(self.pending):
            # One of each is enough: what is extended twice in one ms is armed twice.
            armed = {item[2]: item for item in deadlines if is_armed(item)}
            deadlines[:] = armed.values()
            heapify(deadlines)
        deadline_ms = handout.deadline_ms
        item = deadline_ms, self.ledger.next_rank(), handout
        # Most are the latest: they stay at the heap's end, as their parent is no later.
        if deadlines and deadlines[len(deadlines) - 1 >> 1][0] <= deadline_ms:
            deadlines.append(item)
        else:
            heappush(deadlines, item)
        self.arm_at(deadline_ms)

    def arm_at(self, due_ms: int) -> None:
        """Look at the group again at this time."""
        if self.armed_ms is None or due_ms < self.armed_ms:
            self.armed_ms = due_ms
            self.ledger.deadlines.push(due_ms, self)

    def rearm(self) -> None:
        """Its time came: look again when the next claim or delay ends."""
        self.armed_ms = None
        due_ms = self.next_deadline()
        if due_ms is not None:
            self.arm_at(due_ms)

    def sweep_at(self, due_ms: int | None) -> None:
        """Look for unused consumers at this time; None for never."""
        self.sweep_ms = due_ms
        if due_ms is not None:
            self.ledger.sweeps.push(due_ms, self)

    def next_deadline(self) -> int | None:
        """When the next claim lapses, the next delay ends, or a member is given up."""
        due_ms = self._next_due()
        if not self.departures:
            return due_ms
        gone_ms = next(iter(self.departures.values())).due_ms
        return gone_ms if due_ms is None else min(gone_ms, due_ms)

    def _next_due(self) -> int | None:
        deadlines, delays = self.deadlines, self.delays
        while deadlines and not is_armed(deadlines[0]):
            heappop(deadlines)
        while delays and self.delayed.get(delays[0][1]) != delays[0][0]:
            heappop(delays)
        if not delays:
            return deadlines[0][0] if deadlines else None
        return min(delays[0][0], deadlines[0][0]) if deadlines else delays[0][0]

    def remember(self, ids: list[EntryID]) -> None:
        """Handed out for the first time, ascending."""
        if len(self._order) > 2 * len(self.pending) + _SLACK:
            known = self._order[self._low :]
            self._order = [id_ for id_ in known if id_ in self.pending]
            self._low = 0
        order = self._order
        # It is so after a step back, or where an entry above them was claimed before.
        if order and ids[0] <= order[-1]:
            self._low = min(self._low, insert_ids(order, ids))
        else:
            order += ids

    def move_head(self, head: EntryID, entries_read: int | None) -> None:
        self.head = head
        self.entries_read = entries_read
        if self.ahead:
            self.ahead = {id_ for id_ in self.ahead if id_ > head}

    def disown(self, ids: Iterable[EntryID]) -> None:
        """These are not owed any more."""
        self.owed.difference_update(ids)
        if self.vanished is not None:
            self.vanished.disown(ids)
        _drop_head(self._owed_order, self.owed)

    def reorder(self) -> None:
        """The cursor or the pending entries are others now."""
        waiting = sorted(self.pending)
        split = bisect_left(waiting, self.cursor + 1)
        self.behind, self._order, self._low = waiting[:split], waiting[split:], 0

    def finish(self, ids: list[EntryID]) -> None:
        if not ids:
            return
        pending = self.pending
        handout = pending.get(ids[0])
        if (
            handout is not None
            and handout.ids is ids  # This is all of it, as acked() found out.
            and handout.live == len(ids)
            and self.head >= self.out_of_turn  # So none is above the head.
        ):
            self._finish_whole(handout)
        else:
            self._finish_each(ids)
        if self.owed:
            self.disown(ids)
        if self.stream.needed_until:
            self.release(min(ids))
        self._forget(ids)
        self.dirty.finish(ids)
        if not pending:  # Then all that is kept of hand-outs is over.
            self._order.clear()
            self._low = 0
            self.deadlines.clear()
            self.delays.clear()
            self.lapsing = None
            self.dirty.handouts.clear()
        self.advance()

    def _finish_whole(self, handout: HandOut) -> None:
        ids, pending = handout.ids, self.pending
        delete_each(pending, ids)
        handout.live = 0
        handout.end()
        low = self._low + len(ids)
        # They are the same integers: to compare them takes less than to look for each.
        if pending and self._order[self._low : low] == ids:
            self._low = low

    def _finish_each(self, ids: list[EntryID]) -> None:
        for id_ in ids:
            handout = self.pending.pop(id_, None)
            if handout is not None:
                handout.let_go()
        highest = max(ids) if len(ids) > 1 else ids[0]
        if highest > self.head:
            self.ahead.update(id_ for id_ in ids if id_ > self.head)
            self.out_of_turn = max(self.out_of_turn, highest)

    def release(self, id_: EntryID) -> None:
        """It may not need the entries from there on any more."""
        self.stream.needed_until = min(self.stream.needed_until, id_)

    def advance(self) -> None:
        """Move the cursor over what is finished, up to the first gap."""
        order, pending, low = self._order, self.pending, self._low
        while low < len(order) and order[low] not in pending:
            low += 1
        self._low = low
        stop = self.head
        if low < len(order):
            stop = min(stop, order[low] - 1)
        self.cursor = max(self.cursor, stop)
        if self.behind and self.behind[0] not in pending:
            _drop_head(self.behind, pending)

    def put_back(self, ids: Sequence[EntryID]) -> None:
        """Finished or new entries become pending, held by nobody, and owed."""
        if not ids:
            return
        ascending = sorted(ids)
        split = bisect_right(ascending, self.cursor)
        behind, above = ascending[:split], ascending[split:]
        if behind:
            insert_ids(self.behind, behind)
        if above:
            self._low = min(self._low, insert_ids(self._order, above))
        self.tallies.update(zip(ids, repeat(Tally(0, 0, 0))))
        if ascending[-1] > self.head:
            self.out_of_turn = max(self.out_of_turn, ascending[-1])
        self.hold(ids)
        self.owe(ids)

    def hold(self, ids: Iterable[EntryID]) -> None:
        """They are pending from now on, held by nobody. Their tallies stand in
        ``tallies``."""
        held = list(ids)
        if held:
            handout = HandOut(self, None, held, 0, 0)
            self.pending.update(zip(held, repeat(handout)))
            self.dirty.pending.update(held)

    def skips_below(self, ids: Sequence[EntryID], head: EntryID) -> None:
        """Note what was skipped below new entries; the head moves to ``head``."""
        holes = self.holes
        for id_ in ids:
            below = bisect_left(holes, (id_,))
            if below:
                self.skips[id_] = sum(count for _, count in holes[:below])
                del holes[:below]
        del holes[: bisect_left(holes, (head + 1,))]

    def _forget(self, ids: Sequence[EntryID]) -> None:
        """What was known of entries that are finished."""
        if self.tallies or self.delayed or self.reserved or self.skips:
            for id_ in ids:
                self.tallies.pop(id_, None)
                self.delayed.pop(id_, None)
                self.reserved.pop(id_, None)
                self.skips.pop(id_, None)
        if self.stories:
            listed = self.dead_letters.listed
            for id_ in ids:
                if id_ not in listed:
                    self.stories.pop(id_, None)
        redriven = self.dead_letters.redriven
        if redriven:
            for id_ in ids:
                if redriven.pop(id_, None) is not None:
                    self.dirty.dead.add(id_)

    # --- checkpoints and recovery

    def snapshot(self) -> GroupSnapshot:
        """What changed since the last cut; the caller stores it."""
        self.changed = False
        return self.dirty.snapshot(self)

    def take_back(self, unstored: GroupSnapshot) -> None:
        self.changed = True
        self.dirty.take_back(unstored)

    def restore(  # noqa: PLR0913 - what its record has
        self,
        head: EntryID,
        cursor: EntryID,
        entries_read: int | None,
        ahead: Iterable[EntryID],
        own: dict[str, str],
        *,
        paused: bool,
        learned_visibility_ms: int,
        passed: int = 0,
        next_consumer: int = 1,
        new_from: EntryID = 0,
        paused_ms: int = 0,
    ) -> None:
        """Bring back what was stored of the group itself. Its consumers come next, then
        its dead letters, then what is pending."""
        self.head, self.cursor, self.entries_read = head, cursor, entries_read
        self.ahead = set(ahead)
        self.configure(own)
        self.paused, self.learned_visibility_ms = paused, learned_visibility_ms
        self.passed, self.next_consumer = passed, next_consumer
        self.new_from, self.paused_ms = new_from, paused_ms
        self.changed = False

    def restore_consumer(self, consumer: Consumer) -> None:
        self.consumers[consumer.name] = consumer
        self.next_consumer = max(self.next_consumer, consumer.number + 1)

    def restore_letter(
        self, letter: DeadLetter, story: Sequence[Attempt], *, listed: bool
    ) -> None:
        self.dead_letters.restore(letter, listed=listed)
        if story:
            self.stories[letter.id] = tuple(story)

    def restore_pending(
        self, records: dict[EntryID, PendingRecord], *, stored: bool = True
    ) -> None:
        """Entries that follow each other often have the same record: these are one
        step, however many they are. ``stored`` says whether the store has them."""
        self.dead_letters.put_in_order()
        consumers = {c.number: c for c in self.consumers.values()}
        shared: dict[Claim, HandOut] = {}
        owed: list[EntryID] = []
        for record, run in groupby(sorted(records), records.__getitem__):
            ids, claim = list(run), record.claim
            if claim not in shared:
                shared[claim] = self._hand_out_again(claim, consumers)
            handout = shared[claim]
            handout.ids += ids
            handout.live += len(ids)
            self.pending.update(zip(ids, repeat(handout)))
            if record.tally != (1, 1, claim.began_ms):
                self.tallies.update(zip(ids, repeat(record.tally)))
            if record.story:
                self.stories.update(zip(ids, repeat(tuple(record.story))))
            if record.state == DELAYED:
                self.delayed.update(zip(ids, repeat(record.until_ms)))
            elif record.state == OWED:
                owed += ids
        self.owe(owed)
        self.reorder()
        if stored:
            self.dirty.stored = set(records)
        top = (*records, *self.dead_letters.listed, *self.ahead, 0)
        self.out_of_turn = max(top)

    def _hand_out_again(
        self, claim: Claim, consumers: Mapping[int, Consumer]
    ) -> HandOut:
        consumer = consumers.get(claim.consumer)
        member = consumer.member(claim.user) if consumer else None
        handout = HandOut(self, member, [], claim.handed_ms, claim.began_ms)
        handout.deadline_ms, handout.nonce = claim.deadline_ms, claim.nonce
        return handout

    def store_all(self) -> None:
        """No checkpoint has any of it yet."""
        self.changed = True
        self.dirty = all_dirty(self)

    def forget_clocks(self) -> None:
        """Another process goes on: nothing is armed yet."""
        self.deadlines.clear()
        self.delays.clear()
        self.armed_ms = self.sweep_ms = None

    def forgive_acks(self) -> None:
        """Deliveries up to the stream's end may have been lost: their acks count."""
        self.recovered_tail = self.stream.last_id

    def clear(self, remains: Remains) -> None:
        """Out of memory with all that stands in records of its own."""
        self.resident, self.remains = False, remains
        self.consumers = {}
        self.pending, self.tallies, self.stories = {}, {}, {}
        self.dead_letters = DeadLetters()
        self.skips = {}
        self.idle_order = self.vanished = None
        self.disown(set(self.owed))
        self.deadlines, self.delays = [], []
        self.dirty = DirtyRecords(set())
        self.reorder()

    def bring_back(self) -> None:
        """Its records were read into it. All that was pending was owed, or it had not
        left; a record may still speak of a delay, as the end of one is not written."""
        self.owe(list(self.delayed))
        self.resident = self.used = True
        self.remains = None


def _drop_head(order: list[EntryID], kept: Container[EntryID]) -> None:
    """Forget what stands before the first that is kept: it is looked at once."""
    at = 0
    while at < len(order) and order[at] not in kept:
        at += 1
    del order[:at]
