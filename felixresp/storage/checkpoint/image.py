"""Load a keyspace from checkpoint records, and write snapshots as records.

This module knows the tables and the order of reading and writing, but not the database
(LMDB or another) that holds them.
"""

from __future__ import annotations

import heapq
import struct
from collections.abc import Callable, Iterable, Iterator, Sequence, Sized
from contextlib import contextmanager
from itertools import groupby, islice
from typing import Protocol

from felixresp.engine.collections.collection import Collection, CollectionSnapshot
from felixresp.engine.errors import BadPayload, UnknownTag
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.stored.eviction import mark_resident
from felixresp.engine.groups.stored.restoring import (
    restore_consumer,
    restore_letter,
    restore_mask,
    restore_pending,
)
from felixresp.engine.groups.stored.times import (
    shift_history,
    shift_letter,
    shift_pending,
)
from felixresp.engine.ids import EntryID
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.ledger import shift
from felixresp.engine.payload.packing import pack_id
from felixresp.engine.scheduling.cron import cron_of
from felixresp.engine.scheduling.schedule import schedule_of
from felixresp.engine.scripts import ScriptsSnapshot
from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.snapshots import (
    GroupSnapshot,
    NodeSnapshot,
    PendingRecord,
    ProducersSnapshot,
    ScheduleSnapshot,
    StreamSnapshot,
    UniqueSnapshot,
    WindowsSnapshot,
)
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.unique import UniqueValues
from felixresp.engine.unconfirmed_pops import PopsSnapshot
from felixresp.storage.base import Corrupt, LaterRelease
from felixresp.storage.checkpoint.value_rows import load_values
from felixresp.storage.formats import records, schedule_codec, window_codec
from felixresp.storage.formats.fields import describe_unknown
from felixresp.storage.formats.pop_codec import decode_pop, encode_pop
from felixresp.storage.formats.records import ValueSnapshot
from felixresp.storage.formats.script_codec import decode_script, encode_script
from felixresp.storage.formats.stored_times import shift_tracked

_EVICTED_TABLES = ("consumers", "pending", "dead")  # What an evicted group reloads.
_GROUP_TABLES = (*_EVICTED_TABLES, "masks", "windows")
_COLLECTION_TABLES = ("deltas", "chunks")
_STREAM_TABLES = (
    "nodes",
    "payloads",
    "producers",
    "iids",
    "schedule",
    "cron",
    "unique",
    "groups",
    *_GROUP_TABLES,
)
# The tables that every checkpoint database has.
NAMES = (
    "state",
    "values",
    *_STREAM_TABLES,
    *_COLLECTION_TABLES,
    "transit",
    "scripts",
    "garbage",
)

_RUN = 4096  # Keys that are sorted at once. All clients wait meanwhile.

Rows = Iterator[tuple[bytes, bytes]]


def names_under(prefix: bytes) -> Sequence[str]:
    """Return the tables that have records under a value's or group's prefix."""
    return (*_STREAM_TABLES, *_COLLECTION_TABLES) if len(prefix) == 8 else _GROUP_TABLES


def refuse_unknown_tables(place: str, names: Iterable[str]) -> None:
    """Raise LaterRelease if any of these tables, which have records, is unknown. A copy
    of the database would silently drop its records."""
    if unknown := set(names).difference(NAMES):
        raise LaterRelease(place, str(UnknownTag(min(unknown), "table")))


# Called by the writer thread between records. It lets clients run, and returns whether
# the checkpoint may take its time.
Pause = Callable[[], bool]


class WriteFailed(Exception):
    """The transaction was not committed, or PostgreSQL did not confirm it.

    In the second case the records may have been stored after all. So the next
    checkpoint also deletes those whose data has been removed from memory by then.
    """

    # Advice that is appended to the message; empty if the message already has some.
    next_step = "free some space and start again"
    lacks_space = False  # More disk space may help.


class Writer(Protocol):
    """The write transaction of a checkpoint."""

    def put(self, name: str, key: bytes, data: bytes, *, grows: bool = False) -> None:
        """Store a record. ``grows``: the next checkpoint will likely replace it."""
        ...

    def delete(self, name: str, key: bytes) -> None: ...

    def mark_garbage(self, prefix: bytes) -> None:
        """Queue all records of this stream or group for incremental deletion."""
        ...


class Reader:
    """Reads verified records. ``fetch(table, prefix)`` yields raw rows in order."""

    def __init__(self, fetch: Callable[[str, bytes], Rows], place: str) -> None:
        self.fetch = fetch
        self.place = place
        self.key = b""  # The last key read, to report a damaged record.

    def rows(self, name: str, prefix: bytes = b"") -> Rows:
        for key, data in self.fetch(name, prefix):
            yield key, self.verify(key, data)

    def verify(self, key: bytes, data: bytes) -> bytes:
        """Return a raw row's record; see open_record()."""
        self.key = key
        return open_record(self.place, key, data)

    @contextmanager
    def decoding(self) -> Iterator[None]:
        """Raise LaterRelease for a decoding error in the block.

        The record's checksum was right, so it is not damaged: its format is unknown.
        """
        try:
            yield
        except (struct.error, BadPayload, LookupError, TypeError, ValueError) as exc:
            place = records.place_of(self.place, self.key)
            raise LaterRelease(place, describe_unknown(exc)) from exc

    @contextmanager
    def joining(self) -> Iterator[None]:
        """Raise Corrupt if records that the block combines do not fit each other, since
        one of them is then lost or outdated."""
        try:
            yield
        except UnknownTag:
            raise
        except (LookupError, ValueError) as exc:
            raise records.damaged(self.place, self.key) from exc

    def prefetch(self, names: Iterable[str], prefix: bytes) -> Reader:
        """Fetch the rows now, so that reading them cannot time out halfway."""
        rows = {name: list(self.fetch(name, prefix)) for name in names}
        return Reader(lambda name, _: iter(rows[name]), self.place)


def open_record(place: str, key: bytes, data: bytes) -> bytes:
    """Verify a record and strip its checksum.

    Raises Corrupt, or StoreError for an unknown version.
    """
    # Verify the checksum first, or a damaged version byte would look like a later
    # release.
    if not data or not records.checksum_ok(key, data):
        raise records.damaged(place, key)
    if not records.is_known(data[0]):
        records.require_known(data[0], records.place_of(place, key))
    return data[: -records.CHECK_BYTES]


def open_for_copy(place: str, name: str, key: bytes, data: bytes) -> bytes | None:
    """Like open_record(), but return None for a damaged record of ``payloads``.

    A copy leaves such a payload out, and reports its entries as missing.
    """
    try:
        return open_record(place, key, data)
    except Corrupt:
        if name != "payloads":
            raise
        return None


# --- reading


def load(reader: Reader, keyspace: Keyspace) -> None:
    """Load everything but node payloads into the keyspace.

    Raises Corrupt, LaterRelease.
    """
    with reader.decoding():
        streams: dict[bytes, Stream] = {}
        collections: dict[bytes, Collection] = {}
        rows = reader.fetch("values", b"")
        for key, value in load_values(keyspace, rows, reader.verify).items():
            if isinstance(value, Stream):
                streams[key] = value
            elif isinstance(value, Collection):
                collections[key] = value

        with reader.joining():
            _load_collections(reader, collections)
        for collection in collections.values():
            keyspace.recount(collection)

        _load_pops(reader, keyspace)
        for _, data in reader.rows("scripts"):
            keyspace.scripts.restore(decode_script(data, 1)[0])

        _load_nodes(reader, streams)
        _load_producers(reader, streams)
        _load_schedules(reader, streams)
        _load_unique(reader, streams)

        groups = _load_groups(reader, streams)
        _load_windows(reader, groups, -keyspace.ledger.wall_ahead_ms)
        _fill_groups(reader, groups, b"", -keyspace.ledger.wall_ahead_ms)


def read_groups(reader: Reader, groups: Iterable[Group]) -> None:
    """Reload evicted groups. Raises Corrupt."""
    for group in groups:
        key = records.group_key(group.stream.number, group.number)
        rows = reader.prefetch(_EVICTED_TABLES, key)
        _require_all_records(rows, group)
        try:
            _fill_groups(rows, {key: group}, key, -group.ledger.wall_ahead_ms)
            mark_resident(group)
            group.ledger.resized[group] = None
        except (struct.error, LookupError, TypeError, ValueError) as exc:
            raise records.damaged(rows.place, rows.key) from exc


def _require_all_records(reader: Reader, group: Group) -> None:
    """Raise Corrupt if a group has fewer records than when it was evicted."""
    if (counts := group.evicted_counts) is None:
        return
    at_eviction = counts.consumers, counts.owed, counts.letters
    for name, expected in zip(_EVICTED_TABLES, at_eviction, strict=True):
        if (found := sum(1 for _ in reader.rows(name))) < expected:
            msg = (
                f"{reader.place} is damaged: a group has {found} of its {expected}"
                f" records in the table {name}: restore a backup"
            )
            raise Corrupt(msg)


def _load_collections(reader: Reader, collections: dict[bytes, Collection]) -> None:
    for name in _COLLECTION_TABLES:
        for key, data in reader.rows(name):
            if (value := collections.get(key[:8])) is not None:
                value.load_row(name, key[8:], data[1:])
    for key, value in collections.items():
        reader.key = key
        value.loaded()


def _load_pops(reader: Reader, keyspace: Keyspace) -> None:
    ledger = keyspace.ledger
    for key, data in reader.rows("transit"):
        number = int.from_bytes(key, "big")
        ledger.unconfirmed_pops.durable[number] = decode_pop(ledger, number, data[1:])
        ledger.unconfirmed_pops.recorded.add(number)


def _load_nodes(reader: Reader, streams: dict[bytes, Stream]) -> None:
    prefix, stream = b"", None
    decode = records.decode_node
    nodes: list[Node] = []
    for key, data in reader.rows("nodes"):
        if key[:8] != prefix:
            prefix = key[:8]
            stream = streams.get(prefix)
            nodes = stream.nodes if stream is not None else []
        node = decode(key[8:], data)
        nodes.append(node)

    for stream in streams.values():
        stream.length = sum([node.live for node in stream.nodes])


def _load_producers(reader: Reader, streams: dict[bytes, Stream]) -> None:
    for key, data in reader.rows("producers"):
        if (stream := streams.get(key)) is not None:
            stream.producers = records.decode_producers(stream, data)
    for key, data in reader.rows("iids"):
        stream = streams.get(key[:8])
        if stream is not None and stream.producers is not None:
            number, tracked = records.decode_iid(key[8:], data)
            by_ms = -stream.ledger.wall_ahead_ms
            stream.producers.load(number, shift_tracked(tracked, by_ms))


def _load_unique(reader: Reader, streams: dict[bytes, Stream]) -> None:
    for key, data in reader.rows("unique"):
        if (stream := streams.get(key[:8])) is not None:
            stream.unique = stream.unique or UniqueValues()
            stream.unique.load(key[8:], records.decode_unique(data))


def _load_schedules(reader: Reader, streams: dict[bytes, Stream]) -> None:
    for key, data in reader.rows("schedule"):
        if (stream := streams.get(key[:8])) is not None:
            schedule_of(stream).pages.append(schedule_codec.decode_page(key[8:], data))
    for stream in streams.values():
        if stream.schedule is not None:
            stream.schedule.attach()
    for key, data in reader.rows("cron"):
        if (stream := streams.get(key[:8])) is not None:
            cron_of(stream).put(schedule_codec.decode_job(data))


def _load_groups(reader: Reader, streams: dict[bytes, Stream]) -> dict[bytes, Group]:
    groups: dict[bytes, Group] = {}
    for key, data in reader.rows("groups"):
        stream = streams.get(key[:8])
        if stream is not None:
            number = int.from_bytes(key[8:], "big")
            group = records.decode_group(stream, number, data)
            stream.groups[group.name] = groups[key] = group

    with reader.joining():
        for key, data in reader.rows("masks"):
            if (owner := groups.get(key[:16])) is not None:
                restore_mask(owner, *records.decode_mask(key[16:], data))
    return groups


def _load_windows(reader: Reader, groups: dict[bytes, Group], by_ms: int) -> None:
    for key, data in reader.rows("windows"):
        if (group := groups.get(key[:16])) is not None:
            name, items = window_codec.decode_window(data[1:], by_ms)
            group.ensure_windows().of(name).load(name, items)


def _fill_groups(
    reader: Reader, groups: dict[bytes, Group], prefix: bytes, by_ms: int
) -> None:
    """Load the consumers, dead letters and pending entries under a key prefix, and
    shift their times."""
    for key, data in reader.rows("consumers", prefix):
        if (group := groups.get(key[:16])) is not None:
            consumer = records.decode_consumer(key[16:], data)
            consumer.seen_ms = shift(consumer.seen_ms, by_ms)
            consumer.active_ms = shift(consumer.active_ms, by_ms)
            restore_consumer(group, consumer)

    for key, data in reader.rows("dead", prefix):
        if (group := groups.get(key[:16])) is not None:
            letter, history, listed = records.decode_dead(data)
            letter, history = shift_letter(letter, by_ms), shift_history(history, by_ms)
            restore_letter(group, letter, history, listed=listed)

    # One group at a time, as records take more memory than the claims made of them.
    unrestored = dict(groups)
    for owner, rows in groupby(reader.rows("pending", prefix), lambda row: row[0][:16]):
        if (group := unrestored.pop(owner, None)) is not None:
            restore_pending(group, _decode_pending(rows, by_ms))
    for group in unrestored.values():
        restore_pending(group, {})


def _decode_pending(rows: Rows, by_ms: int) -> dict[EntryID, PendingRecord]:
    """Decode a group's pending records. To save memory, consecutive entries with equal
    records, as those of one delivery have, share one object."""
    found: dict[EntryID, PendingRecord] = {}
    last = None
    for key, data in rows:
        id_, record = records.decode_pending(key[16:], data)
        record = shift_pending(record, by_ms)
        found[id_] = last = record if last is None or record != last else last
    return found


# --- writing


def write(
    writer: Writer,
    values: Iterable[ValueSnapshot],
    dropped: Iterable[tuple[int, bool]],
) -> None:
    """Write snapshots and deletions; ``dropped`` has (number, has parts) pairs."""
    for number, has_parts in _in_order(dropped):
        writer.delete("values", records.stream_key(number))
        if has_parts:
            writer.mark_garbage(records.stream_key(number))

    for value in values:
        if isinstance(value, StreamSnapshot):
            _write_stream(writer, value)
        elif isinstance(value, ScriptsSnapshot):
            _write_scripts(writer, value)
        elif isinstance(value, PopsSnapshot):
            _write_pops(writer, value)
        else:
            key = records.stream_key(value.number)
            if isinstance(value, CollectionSnapshot):
                _write_rows(writer, key, value)
            writer.put("values", key, records.encode_value(value))


def _in_order[Key: (int, bytes, tuple[int, bool])](
    keys: Iterable[Key],
) -> Iterable[Key]:
    """Sort the keys if there are many.

    Each commit of a large checkpoint copies the pages that it changes, so in any other
    order the same page would be copied over and over.
    """
    if isinstance(keys, Sized) and len(keys) <= _RUN:
        return keys
    # Sort short runs and merge them, because one long sort would hold the GIL.
    rest = iter(keys)
    return heapq.merge(*iter(lambda: sorted(islice(rest, _RUN)), []))


def copy(reader: Reader, writer: Writer) -> None:
    """Copy all records except the state, which refers to the source's journal."""
    for name in NAMES:
        if name != "state":
            for key, data in reader.rows(name):
                writer.put(name, key, data)


def _write_rows(writer: Writer, prefix: bytes, value: CollectionSnapshot) -> None:
    for name, key, data in value.rows():
        if data is None:
            writer.delete(name, prefix + key)
        else:
            writer.put(name, prefix + key, records.encode_row(data))


def _write_pops(writer: Writer, unconfirmed: PopsSnapshot) -> None:
    for number in unconfirmed.cleared:
        writer.delete("transit", records.stream_key(number))
    for db, pop in unconfirmed.pops:
        data = records.encode_row(encode_pop(db, pop))
        writer.put("transit", records.stream_key(pop.number), data)


def _write_scripts(writer: Writer, scripts: ScriptsSnapshot) -> None:
    for key, script in scripts.changed.items():
        if script is None:
            writer.delete("scripts", key)
        else:
            writer.put("scripts", key, records.encode_row(encode_script(script)))


def _write_stream(writer: Writer, stream: StreamSnapshot) -> None:
    number = stream.number
    own_key = records.stream_key(number)
    writer.put("values", own_key, records.encode_value(stream))

    # Delete dropped nodes first: a new one may start at the same ID. The keys equal
    # node_key()'s, but are built faster.
    for dropped in stream.dropped_nodes:
        key = own_key + pack_id(dropped.first)
        writer.delete("nodes", key)
        writer.delete("payloads", key)
    # The schedule's nodes have the same kind of key in ``payloads``. Writing it here
    # keeps all deletions before all puts, so that none removes a new payload.
    if stream.schedule is not None:
        _write_schedule(writer, own_key, stream.schedule)
    for node in stream.nodes:
        key = own_key + pack_id(node.first)
        writer.put("nodes", key, records.encode_node(node))
        _write_payload(writer, key, node)

    _write_cron(writer, own_key, stream)
    if stream.producers is not None:
        _write_producers(writer, stream.stream, stream.producers)
    if stream.unique is not None:
        _write_unique(writer, own_key, stream.unique)

    for dropped_number in stream.dropped_groups:
        key = records.group_key(number, dropped_number)
        writer.delete("groups", key)
        writer.mark_garbage(key)
    for group in stream.groups:
        _write_group(writer, number, group)


def _write_payload(writer: Writer, key: bytes, node: NodeSnapshot) -> None:
    content = node.content()
    if content is not None:
        data = records.encode_payload(*content)
        writer.put("payloads", key, data, grows=node.ids is not None)


def _write_schedule(writer: Writer, own_key: bytes, schedule: ScheduleSnapshot) -> None:
    for first in schedule.dropped:
        writer.delete("schedule", own_key + pack_id(first))
        writer.delete("payloads", own_key + pack_id(first))
    for first, last, size, due_times in schedule.records:
        data = schedule_codec.encode_page(last, size, due_times)
        writer.put("schedule", own_key + pack_id(first), data)
    for node in schedule.nodes:
        _write_payload(writer, own_key + pack_id(node.first), node)


def _write_cron(writer: Writer, own_key: bytes, stream: StreamSnapshot) -> None:
    for name, job in stream.cron.items() if stream.cron else ():
        key = own_key + schedule_codec.job_key(name)
        if job is None:
            writer.delete("cron", key)
        else:
            writer.put("cron", key, schedule_codec.encode_job(job))


def _write_unique(writer: Writer, own_key: bytes, unique: UniqueSnapshot) -> None:
    for digest in _in_order(unique.deleted):
        writer.delete("unique", own_key + digest)
    for digest in _in_order(unique.new):
        data = records.encode_unique(unique.new[digest])
        writer.put("unique", own_key + digest, data)


def _write_producers(
    writer: Writer, owner: Stream, producers: ProducersSnapshot
) -> None:
    stream, by_ms = owner.number, owner.ledger.wall_ahead_ms
    data = records.encode_producers(producers.history)
    writer.put("producers", records.stream_key(stream), data)
    for dropped_number in _in_order(producers.dropped):
        writer.delete("iids", records.tracked_key(stream, dropped_number))
    for number, tracked in producers.tracked.items():
        key = records.tracked_key(stream, number)
        writer.put("iids", key, records.encode_iid(shift_tracked(tracked, by_ms)))


def _write_windows(writer: Writer, prefix: bytes, windows: WindowsSnapshot) -> None:
    for changed in (windows.rate, windows.key_rate):
        names = {window_codec.window_key(name): name for name in changed}
        for key in _in_order(names):
            name = names[key]
            if items := changed[name].items:
                data = window_codec.encode_window(name, items, windows.wall_ahead_ms)
                writer.put("windows", prefix + key, records.encode_row(data))
            else:
                writer.delete("windows", prefix + key)


def _write_group(writer: Writer, stream: int, group: GroupSnapshot) -> None:
    own_key = records.group_key(stream, group.number)
    by_ms = group.group.ledger.wall_ahead_ms
    writer.put("groups", own_key, records.encode_group(group))

    _write_consumers(writer, stream, group, by_ms)
    _write_masks(writer, stream, group)
    if group.rate_windows is not None:
        _write_windows(writer, own_key, group.rate_windows)
    _write_pending(writer, stream, group, by_ms)
    _write_dead_letters(writer, stream, group, by_ms)


def _write_consumers(
    writer: Writer, stream: int, group: GroupSnapshot, by_ms: int
) -> None:
    number = group.number
    for dropped_number in group.dropped_consumers:
        writer.delete("consumers", records.consumer_key(stream, number, dropped_number))
    for consumer, name, seen_ms, active_ms in group.consumers:
        key = records.consumer_key(stream, number, consumer)
        times = shift(seen_ms, by_ms), shift(active_ms, by_ms)
        writer.put("consumers", key, records.encode_consumer(name, *times))


def _write_masks(writer: Writer, stream: int, group: GroupSnapshot) -> None:
    for first, bits in group.masks.items():
        key = records.entry_key(stream, group.number, first)
        if bits:
            writer.put("masks", key, records.encode_mask(bits))
        else:
            writer.delete("masks", key)


def _write_pending(
    writer: Writer, stream: int, group: GroupSnapshot, by_ms: int
) -> None:
    number = group.number
    for id_ in _in_order(group.dropped_pending):
        writer.delete("pending", records.entry_key(stream, number, id_))
    for id_ in _in_order(group.pending):
        key, record = records.entry_key(stream, number, id_), group.pending[id_]
        writer.put("pending", key, records.encode_pending(shift_pending(record, by_ms)))


def _write_dead_letters(
    writer: Writer, stream: int, group: GroupSnapshot, by_ms: int
) -> None:
    number = group.number
    for id_ in _in_order(group.dropped_dead):
        writer.delete("dead", records.entry_key(stream, number, id_))
    for listed, letters in ((True, group.dead), (False, group.redriven)):
        for id_ in _in_order(letters):
            key = records.entry_key(stream, number, id_)
            history = shift_history(group.histories.get(id_, ()), by_ms)
            dead = shift_letter(letters[id_], by_ms)
            writer.put("dead", key, records.encode_dead(dead, history, listed=listed))
