"""Which small records of a group changed since the last checkpoint.

A large group has more of them than can be read at once. So a cut only takes over what
was gathered, and its ``SnapshotReader`` reads them by and by; what is about to change
meanwhile is read first.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from itertools import groupby, repeat
from typing import TYPE_CHECKING, Final

from felixresp.engine.changes import Tally
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.snapshots import (
    CLAIMED,
    DELAYED,
    OWED,
    Claim,
    GroupSnapshot,
    PendingRecord,
)

if TYPE_CHECKING:
    from felixresp.engine.groups.group import Group
    from felixresp.engine.groups.handouts import Attempt, Consumer, HandOut


_SPARE_MAX: Final = 16  # So many hand-outs may be over before they are thrown out.
_AT_ONCE: Final = 32  # A cut reads so many records of each group right away.


class DirtyRecords:
    """Gathers ids and numbers while the group changes."""

    __slots__ = (
        "_limit", "_mark", "consumers", "dead", "deleted", "gone", "handouts",
        "pending", "reading", "stored",
    )  # fmt: skip

    def __init__(self, stored: set[EntryID]) -> None:
        self.stored = stored  # The store has these pending entries, or will have them.
        self.pending: set[EntryID] = set()
        self.handouts: list[HandOut] = []  # They are new; what is left is to be stored.
        self._limit = _SPARE_MAX
        self.gone: set[EntryID] = set()
        self.dead: set[EntryID] = set()
        self.consumers: dict[int, Consumer] = {}  # Their numbers are the keys.
        self._mark = object()  # A consumer that has it is among them.
        self.deleted: list[int] = []  # These consumers are gone.
        self.reading: SnapshotReader | None = (
            None  # The cut before this one is not all read.
        )

    def hand_out(self, handout: HandOut) -> None:
        """Its entries are pending. Most are finished long before the cut."""
        if len(self.handouts) >= self._limit:
            self.handouts = [each for each in self.handouts if each.live]
            self._limit = 2 * len(self.handouts) + _SPARE_MAX
        self.handouts.append(handout)

    def finish(self, ids: Iterable[EntryID]) -> None:
        # An entry that came and went between two cuts costs the store nothing.
        if self.pending:
            self.pending.difference_update(ids)
        if self.stored:
            gone = self.stored.intersection(ids)
            self.stored -= gone
            self.gone |= gone

    def note(self, consumer: Consumer) -> None:
        """It has changed. A large dict is not in the caches, but its mark is."""
        if consumer.noted is not self._mark:
            consumer.noted = self._mark
            self.consumers[consumer.number] = consumer

    def delete(self, consumer: Consumer) -> None:
        self.consumers.pop(consumer.number, None)
        self.deleted.append(consumer.number)

    def take_back(self, unstored: GroupSnapshot) -> None:
        """These records could not be stored: the next snapshot has them as they are
        then. Those that ``stored`` has too much are deleted in vain."""
        group = unstored.group
        self.pending.update(unstored.pending.keys() & group.pending.keys())
        self.gone.update(unstored.dropped_pending)
        self.dead.update(unstored.dead, unstored.redriven, unstored.dropped_dead)
        changed = {record[0] for record in unstored.consumers}
        for consumer in group.consumers.values():
            if consumer.number in changed:
                self.note(consumer)
        self.deleted += unstored.dropped_consumers

    def snapshot(self, group: Group) -> GroupSnapshot:
        """The group as it is now. Records that changed are still to be read where
        these are many: see ``GroupSnapshot.rest``."""
        snapshot = GroupSnapshot(
            group=group,
            number=group.number,
            name=group.name,
            head=group.head,
            cursor=group.cursor,
            entries_read=group.entries_read,
            passed=group.passed,
            next_consumer=group.next_consumer,
            own_settings=dict(group.own_settings),
            paused=group.paused,
            learned_visibility_ms=group.learned_visibility_ms,
            ahead=tuple(sorted(group.ahead)),
            new_from=group.new_from,
            paused_ms=group.paused_ms,
            consumers=tuple(
                [
                    (number, c.name, c.seen_ms, c.active_ms)
                    for number, c in self.consumers.items()
                ]
            ),
            dropped_consumers=tuple(self.deleted),
            dropped_pending=tuple(self.gone),
        )
        if self.pending or self.handouts or self.dead:
            reading = SnapshotReader(group, self, snapshot)
            if reading.read_some(_AT_ONCE) == _AT_ONCE:
                self.reading = snapshot.rest = reading
        self._clear()
        return snapshot

    def _clear(self) -> None:
        """From here on changes are gathered for the next cut."""
        self._limit = _SPARE_MAX
        self.pending, self.handouts, self.dead = set(), [], set()
        self.gone.clear()
        self.consumers.clear()
        self._mark = object()
        self.deleted.clear()


class SnapshotReader:
    """What a cut has not read yet of one group, in the state it had then."""

    __slots__ = ("_cut", "_dead", "_group", "_handouts", "_pending", "_place", "_to")

    def __init__(self, group: Group, dirty: DirtyRecords, to: GroupSnapshot) -> None:
        self._group = group
        self._cut = dirty
        self._to = to
        self._pending, self._dead = dirty.pending, dirty.dead
        self._handouts = dirty.handouts
        self._place = 0  # So much of the last hand-out is read.

    def read_some(self, count: int) -> int:
        """Read on, ``count`` records or what there is; how many it looked at."""
        left = count
        while left and self._handouts:
            left -= self._read_handout(left)
        for unread, read in (
            (self._pending, self._read_pending),
            (self._dead, self._read_dead),
        ):
            some = [unread.pop() for _ in range(min(left, len(unread)))]
            read(some)
            left -= len(some)
        if left and self._cut.reading is self:
            self._cut.reading = None
        return count - left

    def read_all(self) -> None:
        while self.read_some(_SPARE_MAX):
            pass

    def read_first(self, ids: Iterable[EntryID]) -> None:
        """These are about to change."""
        group, dirty, head = self._group, self._cut, self._to.head
        changed: list[EntryID] = []
        for id_ in ids:
            if id_ in self._pending:
                self._pending.discard(id_)
                changed.append(id_)
            elif (
                id_ <= head  # What is above was handed out since.
                and id_ in group.pending
                and id_ not in dirty.stored
                and id_ not in dirty.pending  # It was put back since.
            ):
                changed.append(id_)
        self._read_pending(changed)
        if self._dead:
            dead = [id_ for id_ in ids if id_ in self._dead]
            self._dead.difference_update(dead)
            self._read_dead(dead)

    def _read_handout(self, count: int) -> int:
        handout, pending = self._handouts[-1], self._group.pending
        ids: list[EntryID] = []
        if handout.live:
            ids = handout.ids[self._place : self._place + count]
            self._place += len(ids)
        if not handout.live or self._place == len(handout.ids):
            self._handouts.pop()
            self._place = 0
        stored = self._cut.stored
        self._read_pending(
            [id_ for id_ in ids if pending.get(id_) is handout and id_ not in stored]
        )
        return max(len(ids), 1)

    def _read_pending(self, ids: Iterable[EntryID]) -> None:
        for record, some in read_pending(self._group, ids):
            self._to.pending.update(zip(some, repeat(record)))
            self._cut.stored.update(some)

    def _read_dead(self, ids: Iterable[EntryID]) -> None:
        letters, stories, to = self._group.dead_letters, self._group.stories, self._to
        for id_ in ids:
            if id_ in letters.listed:
                to.dead[id_] = letters.listed[id_]
                if id_ in stories:
                    to.stories[id_] = stories[id_]
            elif id_ in letters.redriven:
                to.redriven[id_] = letters.redriven[id_]
            else:
                to.dropped_dead.append(id_)


def all_dirty(group: Group) -> DirtyRecords:
    """Every small record of it: for a store that has none."""
    dirty = DirtyRecords(set())
    dirty.pending.update(group.pending)
    dirty.dead.update(group.dead_letters.listed, group.dead_letters.redriven)
    dirty.consumers.update({c.number: c for c in group.consumers.values()})
    return dirty


def read_pending(
    group: Group, ids: Iterable[EntryID]
) -> Iterator[tuple[PendingRecord, list[EntryID]]]:
    """The records of these pending entries. Those that follow each other, were handed
    out together and have been through the same share one."""
    for handout, run in groupby(ids, group.pending.__getitem__):
        claim, first = _claim(handout), Tally(1, 1, handout.began_ms)
        if not (group.owed or group.delayed or group.tallies or group.stories):
            yield PendingRecord(claim, CLAIMED, 0, first, ()), list(run)
            continue
        for known, some in groupby(run, partial(_been_through, group, first)):
            yield PendingRecord(claim, *known), list(some)


def _been_through(
    group: Group, first: Tally, id_: EntryID
) -> tuple[int, int, Tally, tuple[Attempt, ...]]:
    """What the entry's record says besides the claim."""
    until_ms = group.delayed.get(id_)
    state = OWED if id_ in group.owed else CLAIMED
    if until_ms is not None:
        state = DELAYED
    tally, story = group.tallies.get(id_, first), group.stories.get(id_, ())
    return state, until_ms or 0, tally, story


def _claim(handout: HandOut) -> Claim:
    member, number, user = handout.member, 0, b""
    if member is not None:
        number, user = member.consumer.number, member.user
    return Claim(
        number,
        user,
        handout.handed_ms,
        handout.began_ms,
        handout.returns_ms if handout.left else handout.deadline_ms,
        handout.nonce,
    )
