"""A standby's counterpart of the primary's checkpoint: a snapshot that is not written.

Replay gives a standby the same data as the primary, but not always the same records: a
list may be split into other chunks, idempotent IDs may have other numbers, and a few
timestamps are stored but not journaled. So the standby reads these from the primary's
checkpoint, for the values that the checkpoint changed.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol, cast

from felixresp.engine.changes import Change, Edited
from felixresp.engine.collections.collection import CollectionSnapshot
from felixresp.engine.collections.list_value import ListValue, is_chunked
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.producers import PRODUCER_CHANGES, Producers
from felixresp.engine.streams.snapshots import GroupSnapshot, StreamSnapshot
from felixresp.engine.unconfirmed_pops import PopsSnapshot
from felixresp.engine.value import Value
from felixresp.storage.checkpoint.checkpoint import Checkpoint, Image
from felixresp.storage.checkpoint.image import Rows
from felixresp.storage.formats import records
from felixresp.storage.formats.records import State


class Stored(Protocol):
    """The verified records of the primary's checkpoint."""

    def get(self, name: str, keys: Sequence[bytes]) -> Rows: ...

    def under(self, name: str, prefixes: Sequence[bytes]) -> Rows: ...


class Shadow:
    """Reads the whole snapshot when it is created. ``dropped`` has the deletions that
    are carried over from the last checkpoint, as (number, has parts)."""

    def __init__(self, keyspace: Keyspace, dropped: Sequence[tuple[int, bool]]) -> None:
        # The changes replayed since the snapshot; the caller appends them.
        self.changes_since: list[Change] = []
        # Filled by adopt(): values whose records the next checkpoint must delete.
        self.dropped: list[tuple[int, bool]] = []
        self._keyspace = keyspace

        # A Checkpoint uses these two only to write, and to load nodes for unsent
        # replies. A standby does neither.
        image, state = cast(Image, None), cast(State, None)
        self._checkpoint = Checkpoint(keyspace, image, state, dropped)

        self._lists: list[ListValue] = []
        self._streams: list[StreamSnapshot] = []
        for value in self._checkpoint.values():
            if isinstance(value, StreamSnapshot):
                self._streams.append(value)
            elif isinstance(value, PopsSnapshot):
                self._unconfirmed = value
            elif isinstance(value, CollectionSnapshot) and isinstance(
                value.value, ListValue
            ):
                self._lists.append(value.value)

    def restore_unstored(self) -> Sequence[tuple[int, bool]]:
        """Mark the values dirty again, because the primary's checkpoint was not stored.
        Return the dropped values, for the next one."""
        return self._checkpoint.restore_unstored()

    def adopt(self, stored: Stored) -> list[Change]:
        """Take over the records of the primary's checkpoint, now that it is stored.

        That sets the reloaded values back to the time of the snapshot. Returns their
        later changes, which the caller must apply again.
        """
        self._checkpoint.free_nodes()

        streams = self._streams
        self._clear_pops(stored, self._unconfirmed)
        reloaded = self._reload_lists(stored, self._lists)
        reloaded |= self._reload_producers(stored, streams)
        groups = [group for stream in streams for group in stream.groups]
        _read_pause_times(stored, groups)
        _read_seen_times(stored, groups)

        kinds = Edited, *PRODUCER_CHANGES
        changes = self.changes_since if reloaded else ()
        return [c for c in changes if type(c) in kinds and c.target in reloaded]

    def _reload_lists(self, stored: Stored, lists: list[ListValue]) -> set[Value]:
        by_key = {records.stream_key(value.number): value for value in lists}
        chunked: dict[bytes, ListValue] = {}
        reloaded: set[Value] = set()
        for key, data in stored.get("values", list(by_key)):
            value, body = by_key[key], records.value_body(data)
            if not self._keyspace.ledger.holds(value):
                # The list is dropped. The primary stored chunks for it, which must be
                # deleted even if it had none on this standby.
                if is_chunked(body):
                    self.dropped.append((value.number, True))
            elif is_chunked(body) or value.has_parts():
                value.release()
                value.load(body)
                reloaded.add(value)
                if is_chunked(body):
                    chunked[key] = value

        for key, data in stored.under("chunks", list(chunked)):
            chunked[key[:8]].load_row("chunks", key[8:], data[1:])
        for value in chunked.values():
            value.loaded()

        for each in reloaded:
            self._keyspace.recount(each)
        return reloaded

    def _reload_producers(
        self, stored: Stored, snapshots: list[StreamSnapshot]
    ) -> set[Value]:
        streams = {
            records.stream_key(each.number): each.stream
            for each in snapshots
            if each.producers and self._keyspace.ledger.holds(each.stream)
        }

        found: dict[bytes, Producers] = {}
        for key, data in stored.get("producers", list(streams)):
            stream = streams[key]
            stream.producers = found[key] = records.decode_producers(stream, data)
            stream.ledger.resized[stream] = None
        for key, data in stored.under("iids", list(found)):
            found[key[:8]].load(*records.decode_iid(key[8:], data))
        return {streams[key] for key in found}

    def _clear_pops(self, stored: Stored, unconfirmed: PopsSnapshot) -> None:
        """Clear the unconfirmed pops that the primary's checkpoint lacks.

        The primary may leave out a confirmed pop before any frame says that it is
        cleared.
        """
        numbers = {records.stream_key(p.number): p.number for _, p in unconfirmed.pops}
        for key, _ in stored.get("transit", list(numbers)):
            del numbers[key]
        for number in numbers.values():
            self._keyspace.ledger.unconfirmed_pops.clear(number)


def _read_pause_times(stored: Stored, snapshots: list[GroupSnapshot]) -> None:
    """Read since when groups are paused."""
    paused = {
        records.group_key(group.stream.number, group.number): group
        for group in (snapshot.group for snapshot in snapshots)
        if group.paused
    }

    for key, data in stored.get("groups", list(paused)):
        group = paused[key]
        decoded = records.decode_group(group.stream, 0, data)
        group.paused_ms = decoded.paused_ms
        decoded.limits = None  # Break the cycle: the limits refer to their group.


def _read_seen_times(stored: Stored, snapshots: list[GroupSnapshot]) -> None:
    """Read when consumers last polled; an empty poll is not journaled."""
    consumers = {
        records.consumer_key(each.group.stream.number, each.number, number): consumer
        for each in snapshots
        for number, name, _, _ in each.consumers
        if (consumer := each.group.consumers.get(name)) is not None
    }
    for key, data in stored.get("consumers", list(consumers)):
        seen_ms = records.decode_consumer(key[16:], data).seen_ms
        consumers[key].seen_ms = max(consumers[key].seen_ms, seen_ms)
