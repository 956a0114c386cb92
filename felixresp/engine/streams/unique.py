"""Unique while waiting: which entry has each value of a stream's unique field.

While an entry waits for delivery, it *absorbs* new entries with the same value: they
are not added. A remembered value is only a hint. Whether its entry still waits is
checked on each use, so nothing has to be cleaned up when the entry is delivered or
deleted.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from hashlib import blake2b
from itertools import chain
from typing import TYPE_CHECKING, Final

from felixresp.engine.changes import UniqueSet
from felixresp.engine.errors import NotResident
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.nodes import decode_fields
from felixresp.engine.streams.snapshots import UniqueSnapshot
from felixresp.engine.streams.stream_settings import (
    StreamSettings,
    field_value,
    outbox_ms,
)

if TYPE_CHECKING:
    from felixresp.engine.streams.stream import Stream

DIGEST_BYTES: Final = 16
VALUES_MAX = 1_000_000  # Per stream.
VALUE_BYTES: Final = 160  # Memory per remembered value.
# A waiting entry absorbs duplicates only in the first quarter of a group's max-age-ms,
# because they are lost if it expires. Replacing the waiting entry instead would starve
# a value that is added often.
_MAX_AGE_DIVISOR: Final = 4
# For each new value, this many old ones are checked, and dropped if they are stale.
_CHECKS_PER_ADD: Final = 2
# The values are split into this many dicts, because resizing one dict of a million
# would block all clients.
_BUCKETS: Final = 16


class UniqueValues:
    """One stream's unique values, by digest.

    Each has the ID of the last entry with that value, or its ticket if it is scheduled.
    """

    __slots__ = ("_bucket_at", "_buckets", "_deleted", "_new", "_unchecked", "count")

    def __init__(self) -> None:
        self._buckets: list[dict[bytes, EntryID]] = [{} for _ in range(_BUCKETS)]
        self.count = 0
        self._bucket_at = 0  # The bucket that is being checked for stale values.
        # The digests of that bucket that are still to be checked, oldest last.
        self._unchecked: list[bytes] = []
        # Additions and deletions that the store does not have yet.
        self._new: dict[bytes, EntryID] = {}
        self._deleted: list[bytes] = []

    def get(self, digest: bytes) -> EntryID:
        """Return the digest's ID or ticket; 0 if there is none."""
        return self._buckets[digest[0] % _BUCKETS].get(digest, 0) if digest else 0

    def items(self) -> Iterator[tuple[bytes, EntryID]]:
        return chain.from_iterable([bucket.items() for bucket in self._buckets])

    def load(self, digest: bytes, id_: EntryID) -> None:
        """Add a value that is not known yet, without marking it dirty."""
        self._buckets[digest[0] % _BUCKETS][digest] = id_
        self.count += 1

    def put(self, digest: bytes, id_: EntryID) -> None:
        if self.get(digest):
            self.forget(digest)
        self.load(digest, id_)
        self._new[digest] = id_

    def forget(self, digest: bytes) -> None:
        del self._buckets[digest[0] % _BUCKETS][digest]
        self.count -= 1
        if self._new.pop(digest, None) is None:
            self._deleted.append(digest)

    def forget_above(self, last_id: EntryID) -> None:
        """Forget the values of IDs that XSETID frees for other entries."""
        for digest in [digest for digest, id_ in self.items() if id_ > last_id]:
            self.forget(digest)

    def clear(self) -> None:
        for bucket in self._buckets:
            self._deleted += bucket
            bucket.clear()
        self.count, self._new, self._unchecked = 0, {}, []

    def next_to_check(self) -> Sequence[bytes]:
        """Return a few digests to check for staleness; repeated calls cover all."""
        for _ in range(_BUCKETS):
            if len(self._unchecked) >= _CHECKS_PER_ADD:
                break
            self._bucket_at = (self._bucket_at + 1) % _BUCKETS
            self._unchecked[:0] = reversed(self._buckets[self._bucket_at])
        digests = dict.fromkeys(self._unchecked[-_CHECKS_PER_ADD:])
        del self._unchecked[-_CHECKS_PER_ADD:]
        return [digest for digest in digests if self.get(digest)]

    def snapshot(self) -> UniqueSnapshot:
        """Return the changes since the last snapshot, for the caller to store."""
        snapshot = UniqueSnapshot(self._new, self._deleted)
        self._new, self._deleted = {}, []
        return snapshot

    def restore_unstored(self, unstored: UniqueSnapshot) -> None:
        self._deleted += unstored.deleted
        # The write may have been committed although it failed. So delete its additions
        # too, and write again those that still exist.
        self._deleted += unstored.new
        for digest in unstored.new:
            if id_ := self.get(digest):
                self._new[digest] = id_


def digest_of(settings: StreamSettings, fields: Sequence[bytes]) -> bytes:
    """Hash the entry's unique value; the result is empty if the entry has none."""
    value = field_value(fields, settings.unique_field)
    return value and blake2b(value, digest_size=DIGEST_BYTES).digest()


def waiting_duplicate(
    stream: Stream, digest: bytes, fields: Sequence[bytes], wall_ms: int
) -> EntryID:
    """Return the ID or ticket of the waiting entry that absorbs this new one, or 0.

    Raises NotResident.
    """
    id_ = stream.unique.get(digest) if stream.unique else 0
    if not (id_ and _is_waiting(stream, id_, wall_ms)):
        return 0

    if stream.has_max_age() and (entry := stream.entry(id_)):
        # An entry that was overdue or in an outbox is older than its ID. Count by how
        # much that exceeds the new entry's own delay.
        older_ms = outbox_ms(decode_fields(entry)) - outbox_ms(fields)
        if not _is_waiting(stream, id_, wall_ms + older_ms):
            return 0
    return id_


def note(stream: Stream, digest: bytes, id_: EntryID, wall_ms: int) -> None:
    """Remember a new entry's digest, if any, and forget a few that no longer wait."""
    if not digest:
        return

    values = stream.unique or UniqueValues()
    stale = []
    for other in values.next_to_check():
        # A check is not worth a disk read. The value is checked again later.
        with suppress(NotResident):
            if other != digest and _is_stale(stream, values.get(other), wall_ms):
                stale.append(other)

    if values.count - len(stale) < VALUES_MAX or values.get(digest):
        _record(UniqueSet(stream, digest, id_, tuple(stale)))


def follow(
    stream: Stream, fields: Sequence[bytes], ticket: EntryID, id_: EntryID
) -> None:
    """Move the unique value of an entry that came due from its ticket to its ID."""
    if stream.unique is not None:
        digest = digest_of(stream.settings, fields)
        if stream.unique.get(digest) == ticket:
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


def _is_stale(stream: Stream, id_: EntryID, wall_ms: int) -> bool:
    """Whether the entry does not wait, and XNACK UNSTARTED cannot make it wait again.

    Raises NotResident.
    """
    if _is_waiting(stream, id_, wall_ms):
        return False
    return not any(group.is_first_claim(id_) for group in stream.groups.values())


def _is_waiting(stream: Stream, id_: EntryID, wall_ms: int) -> bool:
    """Whether the entry is scheduled, or new or unstarted for every group, and far from
    each group's max-age-ms.

    Raises NotResident.
    """
    # After an outage a scheduled entry may be long overdue, and not appended yet.
    due_ms = None if stream.schedule is None else stream.schedule.due_ms(id_)
    is_scheduled = due_ms is not None
    age_ms = wall_ms - (id_ >> 64 if due_ms is None else due_ms)

    for group in stream.groups.values():
        is_old = 0 < group.settings.group_max_age_ms < _MAX_AGE_DIVISOR * age_ms
        if is_old or not (is_scheduled or group.is_new(id_) or group.is_unstarted(id_)):
            return False
    return is_scheduled or stream.contains(id_)
