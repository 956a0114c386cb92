"""How checkpoints store a large hash, set or sorted set: as a log of deltas.

A checkpoint appends the members that changed since the last one, in numbered records.
When the log is twice as large as the collection, a compaction scans the collection and
copies its pages into the deltas, spread over many checkpoints. The checkpoint that
stores its end deletes the records from before its beginning.
"""

from __future__ import annotations

from collections.abc import Iterator
from struct import Struct
from typing import TYPE_CHECKING, Final

from felixresp.engine.collections.collection import CollectionSnapshot, Row
from felixresp.engine.collections.members import Members, Page
from felixresp.engine.collections.words import pack_edit

if TYPE_CHECKING:
    from felixresp.engine.collections.member_collection import MemberCollection

PART: Final = "deltas"
PUT: Final = 1  # Operations that all three types have.
REMOVE: Final = 2
LOGGED: Final = 1  # The first byte of the body; a packed collection has 0.
BODY: Final = Struct("<BQQ")  # Fields: LOGGED, the first and the next record's number.
REMOVED: Final = object()
_RECORD_BYTES: Final = 64 * 1024
_RECORD_MEMBERS: Final = 2048  # Bounds how long the thread holds the GIL.
_CHANGES_PER_PAGE: Final = 32  # So a compaction copies two members per change.
_MEMBER_BYTES: Final = 2  # The lengths of a member and its value in a record.
_REMOVAL_BYTES: Final = 16  # A guess, for members that are not stored yet.
_SLACK_BYTES: Final = 4096


class Delta:
    """The members that changed between two snapshots: the new value, or REMOVED."""

    def __init__(self) -> None:
        self.members = Members()
        self.begins_compaction = self.ends_compaction = False


class Extent:
    """The stored records of one log."""

    def __init__(self, first: int, following: int) -> None:
        self.first = first
        self.following = following  # The number of the next record.
        self.size_bytes = 0
        self.kept_from = first  # A running compaction replaces the records before this,
        self.replaced_bytes = 0  # which have this size.

    def copy(self) -> Extent:
        other = Extent(self.first, self.following)
        other.size_bytes = self.size_bytes
        other.kept_from, other.replaced_bytes = self.kept_from, self.replaced_bytes
        return other


class DeltaLog:
    """What is stored of one large collection, and what the next checkpoint adds."""

    def __init__(self, value: MemberCollection, members: Members) -> None:
        # None once it is dropped: only the garbage collector could free the cycle.
        self.value: MemberCollection | None = value
        self._maintenance = value.ledger.maintenance
        self.members = members
        self.extent = Extent(0, 0)
        # Another server may have moved the extent: it is read before the next write.
        self.inherited = self._maintenance.following
        self.unsaved = Delta()
        self.given_back: list[Delta] = []  # By a failed checkpoint; oldest first.
        self.loading = False
        self.next_to_load = 0
        self.compacting = False  # Until the compaction's end is stored.
        self._cursor = -1  # Of the compaction's scan; -1 while there is none.
        self._changes = 0

    def note(self, member: bytes, value: object) -> None:
        if self.loading:
            return
        self.unsaved.members.put(member, value)
        self._changes += 1
        if self._changes >= _CHANGES_PER_PAGE:
            self._changes = 0
            # Free faster than collections grow, however little time the timer gets.
            self._maintenance.free_part()
            self._maintenance.free_part()
            self.compact_if_due()
            if self._cursor >= 0:
                self.copy_page()

    def compact_if_due(self) -> None:
        if self.compacting or self._maintenance.following:
            return
        members = self.members
        live_bytes = members.size_bytes + _MEMBER_BYTES * members.count
        removals = max(self.unsaved.members.count - members.count, 0)
        log_bytes = self.extent.size_bytes + _REMOVAL_BYTES * removals
        if log_bytes > 2 * live_bytes + _SLACK_BYTES:
            self.compacting = self.unsaved.begins_compaction = True
            self._cursor = 0
            self._maintenance.compacting[self] = None

    def copy_page(self) -> int:
        """Advance the compaction by one page, and return the bytes copied."""
        value = self.value
        assert value is not None
        if not value.ledger.holds(value):  # It was flushed, and waits in the trash.
            self._maintenance.compacting.pop(self, None)
            return 0
        value.touch()
        self._cursor, page = self.members.scan(self._cursor)
        unsaved = self.unsaved.members
        copied_bytes = 0
        for member, held in page.items():
            unsaved.put(member, held)
            copied_bytes += len(member) + value.weigh(held) + _MEMBER_BYTES
        if not self._cursor:
            self._cursor = -1
            self.unsaved.ends_compaction = True
            self._maintenance.compacting.pop(self, None)
        return copied_bytes

    def snapshot(self, value: MemberCollection) -> DeltaSnapshot:
        deltas = [*self.given_back, self.unsaved]
        self.given_back, self.unsaved = [], Delta()
        return DeltaSnapshot(value, self, deltas)

    def release(self) -> None:
        self.value = None
        self._maintenance.compacting.pop(self, None)
        self.discard([*self.given_back, self.unsaved])
        self.given_back, self.unsaved = [], Delta()

    def discard(self, deltas: list[Delta]) -> None:
        for delta in deltas:
            self._maintenance.discard(delta.members.pages)


class DeltaSnapshot(CollectionSnapshot):
    """Owns its deltas, so the checkpoint's thread can read them."""

    def __init__(
        self, value: MemberCollection, log: DeltaLog, deltas: list[Delta]
    ) -> None:
        super().__init__(value, b"")
        self._collection = value
        self._log = log
        self._deltas = deltas
        self._written = log.extent

    @property
    def inherited(self) -> bool:
        return self._log.inherited

    def continue_from(self, body: bytes, size_bytes: int) -> None:
        """Take an inherited extent from the stored record's ``body``, if any."""
        extent = Extent(0, 0)
        if body and body[0] == LOGGED:
            _, first, following = BODY.unpack(body)
            extent = Extent(first, following)
            extent.size_bytes = size_bytes
        self._log.extent, self._log.inherited = extent, False

    def rows(self) -> Iterator[Row]:
        yield from self._merge()
        delta, before = self._deltas[0], self._log.extent
        extent = before.copy()
        if delta.begins_compaction:
            extent.kept_from = extent.following
            extent.replaced_bytes = extent.size_bytes
        if delta.ends_compaction:
            extent.first = extent.kept_from
            extent.size_bytes -= extent.replaced_bytes
        for number in range(before.first, extent.first):
            yield PART, _key(number), None
        # With no record before this delta, there is nothing to remove.
        for data in self._records(delta, removals=extent.first < extent.following):
            yield PART, _key(extent.following), data
            extent.following += 1
            extent.size_bytes += len(data)
        self._written = extent
        self.body = BODY.pack(LOGGED, extent.first, extent.following)

    def _merge(self) -> Iterator[Row]:
        """Merge the deltas of failed checkpoints, so that removed members need no
        space. The next record is deleted now and then, only to give up the GIL."""
        merged = self._deltas[0]
        while len(self._deltas) > 1:
            newer = self._deltas[1]
            merged.begins_compaction |= newer.begins_compaction
            merged.ends_compaction |= newer.ends_compaction
            pages = newer.members.pages
            while pages:
                for member, held in pages[-1].items():
                    merged.members.put(member, held)
                pages.pop()
                yield PART, _key(self._log.extent.following), None
            del self._deltas[1]

    def _records(self, delta: Delta, *, removals: bool) -> Iterator[bytes]:
        value = self._collection
        put: Page = {}
        removed: list[bytes] = []
        size_bytes = 0
        for page in delta.members.pages:
            for member, held in page.items():
                if held is not REMOVED:
                    put[member] = held
                    size_bytes += len(member) + value.weigh(held)
                elif removals:
                    removed.append(member)
                    size_bytes += len(member)
                count = len(put) + len(removed)
                if size_bytes >= _RECORD_BYTES or count >= _RECORD_MEMBERS:
                    yield _record(value, put, removed)
                    put, removed, size_bytes = {}, [], 0
        if put or removed:
            yield _record(value, put, removed)

    def stored(self) -> None:
        log = self._log
        log.discard(self._deltas)
        log.extent = self._written
        if self._deltas[0].ends_compaction:
            log.compacting = False
        if log.value is not None:
            log.compact_if_due()

    def give_back(self) -> None:
        if self._log.value is None:
            self._log.discard(self._deltas)
        else:
            self._log.given_back = self._deltas


def _key(number: int) -> bytes:
    return number.to_bytes(8, "big")


def _record(value: MemberCollection, put: Page, removed: list[bytes]) -> bytes:
    edits = [(REMOVE, removed), *value.edits(put)]
    return b"".join([pack_edit(op, words) for op, words in edits if words])
