"""Unique while waiting: which entry has each value of a stream's unique field.

A remembered value is only a hint. Whether its entry still waits is checked on each use,
so nothing has to be released when the entry is delivered or deleted.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from hashlib import blake2b
from typing import TYPE_CHECKING, Final

from felixresp.engine.changes import UniqueSet
from felixresp.engine.errors import NotResident
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.snapshots import UniqueSnapshot
from felixresp.engine.streams.stream_settings import StreamSettings, field_value

if TYPE_CHECKING:
    from felixresp.engine.streams.stream import Stream

DIGEST_BYTES: Final = 16
VALUES_MAX = 1_000_000  # Per stream.
VALUE_BYTES: Final = 160  # Memory per remembered value.
_CHECKS: Final = 2  # Old values checked for each new one.


class UniqueValues:
    """One stream's values: the ID or ticket of the last entry with each digest."""

    __slots__ = ("_deleted", "_new", "_unchecked", "ids")

    def __init__(self) -> None:
        self.ids: dict[bytes, EntryID] = {}
        self._unchecked: list[bytes] = []  # The rest of this round, oldest last.
        # Additions and deletions that the store does not have yet.
        self._new: dict[bytes, EntryID] = {}
        self._deleted: list[bytes] = []

    def put(self, digest: bytes, id_: EntryID) -> None:
        if digest in self.ids:
            self.forget(digest)
        self.ids[digest] = self._new[digest] = id_

    def forget(self, digest: bytes) -> None:
        del self.ids[digest]
        if self._new.pop(digest, None) is None:
            self._deleted.append(digest)

    def forget_above(self, last_id: EntryID) -> None:
        """Forget the values of IDs that XSETID frees for other entries."""
        for digest in [digest for digest, id_ in self.ids.items() if id_ > last_id]:
            self.forget(digest)

    def clear(self) -> None:
        self._deleted += self.ids
        self.ids, self._new, self._unchecked = {}, {}, []

    def next_to_check(self) -> Sequence[bytes]:
        """Return a few digests; repeated calls go round all of them."""
        if not self._unchecked:
            self._unchecked = list(reversed(self.ids))
        digests = self._unchecked[-_CHECKS:]
        del self._unchecked[-_CHECKS:]
        return [digest for digest in digests if digest in self.ids]

    def snapshot(self) -> UniqueSnapshot:
        """Return the changes since the last snapshot, for the caller to store."""
        snapshot = UniqueSnapshot(self._new, self._deleted)
        self._new, self._deleted = {}, []
        return snapshot

    def take_back(self, unstored: UniqueSnapshot) -> None:
        self._deleted += unstored.deleted
        self._deleted += unstored.new  # The failed write may have been committed.
        for digest in unstored.new.keys() & self.ids.keys():
            self._new[digest] = self.ids[digest]


def digest_of(settings: StreamSettings, fields: Sequence[bytes]) -> bytes:
    """Hash the entry's unique value; the result is empty if the entry has none."""
    value = field_value(fields, settings.unique_field)
    return value and blake2b(value, digest_size=DIGEST_BYTES).digest()


def waiting_twin(stream: Stream, digest: bytes, wall_ms: int) -> EntryID:
    """Return the ID or ticket of the waiting entry with this digest, or 0.

    Raises NotResident.
    """
    id_ = stream.unique.ids.get(digest, 0) if stream.unique else 0
    return id_ if id_ and _waits(stream, id_, wall_ms) else 0


def note(stream: Stream, digest: bytes, id_: EntryID, wall_ms: int) -> None:
    """Remember a new entry's digest, if any, and forget a few that no longer wait."""
    if not digest:
        return
    values = stream.unique or UniqueValues()
    stale = []
    for other in values.next_to_check():
        with suppress(NotResident):  # Not worth a disk read: a later round decides.
            if other != digest and not _waits(stream, values.ids[other], wall_ms):
                stale.append(other)
    if len(values.ids) - len(stale) < VALUES_MAX or digest in values.ids:
        _record(UniqueSet(stream, digest, id_, tuple(stale)))


def follow(
    stream: Stream, fields: Sequence[bytes], ticket: EntryID, id_: EntryID
) -> None:
    """Move the unique value of an entry that came due from its ticket to its ID."""
    if stream.unique is not None:
        digest = digest_of(stream.settings, fields)
        if stream.unique.ids.get(digest) == ticket:
            _record(UniqueSet(stream, digest, id_, ()))


def apply_unique_set(change: UniqueSet) -> None:
    stream = change.target
    stream.touch()
    values = stream.unique = stream.unique or UniqueValues()
    for digest in change.stale:
        values.forget(digest)
    values.put(change.digest, change.id)


def _record(change: UniqueSet) -> None:
    apply_unique_set(change)
    change.target.ledger.changes.append(change)


def _waits(stream: Stream, id_: EntryID, wall_ms: int) -> bool:
    """Whether every group has yet to hand out the entry. Raises NotResident."""
    if stream.schedule is not None and stream.schedule.due_ms(id_) is not None:
        return True
    for group in stream.groups.values():
        age_ms = group.settings.group_max_age_ms
        if (age_ms and id_ >> 64 < wall_ms - age_ms) or not group.is_new(id_):
            return False
    return stream.contains(id_)
