"""The serialized form of a whole value, for DUMP, RESTORE and COPY.

A payload is a header with the format's version, the value, and a crc32 of both. Each
value type has a row in ``PAYLOAD_FORMATS``. A stream is written in sections: to add
one, add its tag, writer and reader to ``_SECTIONS``. A client can forge a payload with
a valid checksum, so reading checks every invariant that the engine relies on.
``check_entries`` also validates the entries, which only RESTORE needs.

COPY and RESTORE both record a Restored change. It carries the payload, so that
recovery parses the same bytes.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, NamedTuple
from zlib import crc32

from felixresp.config import RETENTIONS
from felixresp.engine.changes import COUNT_MAX, OVERWRITTEN, Restored
from felixresp.engine.collections.collection import Collection
from felixresp.engine.collections.types import COLLECTION_TYPES
from felixresp.engine.errors import BadPayload, NotResident, TooLarge
from felixresp.engine.groups.consumers.members import begin_sweeps
from felixresp.engine.groups.dlq.limit import schedule_dlq_sweep
from felixresp.engine.groups.stored.clearing import free_group
from felixresp.engine.groups.stored.restoring import log_unknown_settings
from felixresp.engine.ids import format_id
from felixresp.engine.payload.groups import (
    GROUPS_MAX,
    read_groups,
    read_masks,
    write_groups,
    write_masks,
)
from felixresp.engine.payload.packing import Layout, Reader, pack_id, unpack_id
from felixresp.engine.payload.schedule import (
    check_schedule,
    read_cron,
    read_schedule,
    write_cron,
    write_schedule,
)
from felixresp.engine.streams.nodes import (
    INDEX_BYTES,
    Node,
    View,
    decode_fields,
    encode_content,
    encode_entry,
)
from felixresp.engine.streams.producers import History, Producers, Tracked
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.stream_settings import PLAIN, StreamSettings
from felixresp.engine.streams.unique import VALUES_MAX, UniqueValues
from felixresp.engine.strings.string_value import String
from felixresp.engine.value import Value

if TYPE_CHECKING:
    from felixresp.engine.keys.keyspace import Keyspace
    from felixresp.engine.ledger import Ledger


VERSION = 2
_MAGIC = b"felixresp"
_CHECK_BYTES = 4
_CRC_RESIDUE = 0x2144DF1C  # The crc32 of any data followed by its own crc32.

_HEAD = Layout("9sBB")  # Magic, version, type tag.
HEAD_BYTES = _HEAD.struct.size
# Sections with a tag above this are left out when empty.
_ALWAYS_WRITTEN = 4
_SECTION = Layout("BQ")  # Tag, length in bytes.
_COUNTERS = Layout("16sQ16s")  # Last ID, entries added, max deleted ID.
# Whether retention LIMITS was chosen explicitly, and Stream.spared_until. This optional
# trailer is in the counters' section.
_COUNTERS_END = Layout("?16s")
# First ID, last ID, listpack bytes, mask of deleted entries, index, raw entries.
_NODE = Layout("16s16sQ", 3)
# _PRODUCERS: duration in seconds, most IDs per producer, added, duplicates. _TRACKED:
# entry ID, since ms, producer ID, idempotent ID.
_PRODUCERS = Layout("IIQQ")
_TRACKED = Layout("16sq", 2)
_SETTINGS = Layout("BQ", 2)  # Retention, max backlog, due field, unique field.
_UNIQUE = Layout("16s16s")  # Digest, ID or ticket.
# Roughly the least by which an entry in a payload exceeds its listpack size.
_ENTRY_BYTES = 40


def write_value(value: Value, now_ms: int) -> bytes:
    """Serialize a value whose nodes and groups are all in memory."""
    row = PAYLOAD_FORMATS[type(value)]
    parts = [_HEAD.pack(_MAGIC, VERSION, row.tag), *row.write(value, now_ms)]
    check = 0
    for part in parts:
        check = crc32(part, check)
    return b"".join((*parts, check.to_bytes(_CHECK_BYTES, "little")))


def is_payload(data: bytes) -> bool:
    """Tell whether the data has this version's header and a valid checksum."""
    return (
        len(data) >= HEAD_BYTES + _CHECK_BYTES
        and data.startswith(_MAGIC + bytes((VERSION,)))
        and crc32(data) == _CRC_RESIDUE
    )


def read_value(
    ledger: Ledger, number: int, db: int, key: bytes, payload: bytes, now_ms: int
) -> Value:
    """Build a value from a payload, without inserting it into the keyspace.

    The value gets ``number``, and its groups the following numbers. Raises BadPayload.
    """
    reader = Reader(payload, 0, len(payload) - _CHECK_BYTES)
    _, version, tag = reader.read(_HEAD)
    if version != VERSION or tag not in _READERS:
        raise BadPayload

    cls, read = _READERS[tag]
    value = cls(ledger, number, db, key)
    with _discarded_on_error(value):
        read(value, reader, now_ms)
    return value


@contextmanager
def _discarded_on_error(value: Value) -> Iterator[None]:
    """Break the reference cycles of a value whose payload is refused."""
    try:
        yield
    except Exception:
        if isinstance(value, Stream):
            while value.groups:
                steps = free_group(value.groups.popitem()[1])
                value.ledger.maintenance.free_in_steps(steps)
            value.schedule = value.cron = value.producers = value.releases = None
        elif isinstance(value, Collection):
            value.release()
        raise


def _prepare_string(string: String, bytes_max: int) -> None:
    if string.size_bytes > bytes_max - HEAD_BYTES:
        raise TooLarge


def _write_string(string: String, _now_ms: int) -> Iterable[bytes]:
    return (string.data,)


def _read_string(string: String, reader: Reader, _now_ms: int) -> None:
    string.load(reader.rest())


def _write_collection(value: Collection, _now_ms: int) -> Iterable[bytes]:
    return value.dump()


def _read_collection(value: Collection, reader: Reader, _now_ms: int) -> None:
    value.restore(reader.rest())


def _prepare_stream(stream: Stream, bytes_max: int) -> None:
    """Raise TooLarge if the stream cannot fit, or NotResident if parts are evicted."""
    nodes = stream.nodes
    if stream.schedule is not None:
        nodes = nodes + [page.node for page in stream.schedule.pages]
    min_bytes = sum(node.listpack_bytes + _ENTRY_BYTES * node.count for node in nodes)
    if min_bytes > bytes_max or len(stream.groups) > GROUPS_MAX:
        raise TooLarge

    groups = [group for group in stream.groups.values() if not group.resident]
    missing = [node for node in nodes if not node.resident]
    if groups or missing:
        raise NotResident(stream, missing, groups)


def _write_stream(stream: Stream, now_ms: int) -> Iterator[bytes]:
    for tag, (write, _) in _SECTIONS.items():
        section = list(write(stream, now_ms))
        if not section and tag > _ALWAYS_WRITTEN:
            continue
        yield _SECTION.pack(tag, sum(map(len, section)))
        yield from section


def _read_stream(stream: Stream, reader: Reader, now_ms: int) -> None:
    previous_tag = 0
    try:
        while reader:
            tag, length = reader.read(_SECTION)
            if tag <= previous_tag:
                raise BadPayload
            _, read = _SECTIONS[tag]
            read(stream, reader.part(length), now_ms)
            previous_tag = tag
    except (LookupError, ValueError, struct.error) as exc:
        raise BadPayload from exc


def check_entries(stream: Stream) -> None:
    """Validate the raw entries, which are sent to clients as is. Raises BadPayload."""
    try:
        check_schedule(stream)
        for node in stream.nodes:
            _check_node(node)
    except ValueError as exc:
        raise BadPayload from exc


def _check_node(node: Node) -> None:
    """Check a node's index and entries. Raises BadPayload, ValueError."""
    ids, ends = node.decode()
    assert node.payload is not None
    if (
        ids[0] != node.first
        or ids[-1] != node.last
        or ids != sorted(ids)
        or ends[-1] != len(node.payload)
        or ends != sorted(ends)  # Otherwise entries would overlap.
    ):
        raise BadPayload

    view, previous = View(node), 0
    for position, entry in enumerate(view.entries(0, node.count)):
        fields, id_ = decode_fields(entry), ids[position]
        if not fields or len(fields) % 2:
            raise BadPayload

        # Only live entries must ascend and match their IDs in the index. XSETID may
        # have lowered the ID of a deleted entry to that of another.
        encoded = encode_entry(format_id(id_), fields)
        if view.is_live(position) and not (id_ > previous and encoded == entry):
            raise BadPayload
        previous = id_


def _write_counters(stream: Stream, _now_ms: int) -> Iterable[bytes]:
    last, deleted = pack_id(stream.last_id), pack_id(stream.max_deleted_id)
    yield _COUNTERS.pack(last, min(stream.entries_added, COUNT_MAX), deleted)
    explicit = stream.settings.explicit_limits
    if explicit or stream.spared_until:
        yield _COUNTERS_END.pack(explicit, pack_id(stream.spared_until))


def _read_counters(stream: Stream, reader: Reader, _now_ms: int) -> None:
    last, stream.entries_added, deleted = reader.read(_COUNTERS)
    stream.last_id, stream.max_deleted_id = unpack_id(last), unpack_id(deleted)
    if reader:
        explicit, until = reader.read(_COUNTERS_END)
        stream.adopt(StreamSettings(explicit_limits=explicit))
        stream.spared_until = unpack_id(until)

    highest = max(stream.max_deleted_id, stream.spared_until)
    if highest > stream.last_id or stream.entries_added > COUNT_MAX:
        raise BadPayload


def _write_nodes(stream: Stream, _now_ms: int) -> Iterator[bytes]:
    for node in stream.nodes:
        index, entries = node.index, node.payload
        if node.ids is not None and node.entries is not None:
            index, entries = encode_content(node.ids, node.entries)
        dead = node.dead.to_bytes((node.dead.bit_length() + 7) // 8, "little")
        fixed = pack_id(node.first), pack_id(node.last), node.listpack_bytes
        yield _NODE.pack(*fixed, dead, index, entries)


def _read_nodes(stream: Stream, reader: Reader, _now_ms: int) -> None:
    last = 0
    while reader:
        node = _read_node(reader)
        if node.first <= last:
            raise BadPayload
        last = node.last

        # Keep an empty node only if it is the last; a payload may have many.
        if stream.nodes and not stream.nodes[-1].live:
            stream.nodes.pop()
        stream.nodes.append(node)
        stream.length += node.live

    if last > stream.last_id or stream.length > stream.entries_added:
        raise BadPayload


def _read_node(reader: Reader) -> Node:
    first, last, size, dead, index, entries = reader.read(_NODE)
    node = Node(unpack_id(first))
    node.last = unpack_id(last)
    node.count, remainder = divmod(len(index), INDEX_BYTES)
    node.dead = int.from_bytes(dead, "little")
    node.live = node.count - node.dead.bit_count()
    node.listpack_bytes = size
    node.ids = node.entries = None
    node.index, node.payload = index, entries

    if (
        remainder
        or not node.count
        or node.dead >> node.count
        or node.last < node.first
        or size > 2 * len(entries)
    ):
        raise BadPayload
    return node


def _write_producers(stream: Stream, _now_ms: int) -> Iterator[bytes]:
    if stream.producers is None:
        return
    history = stream.producers.history()
    counts = min(history.added, COUNT_MAX), min(history.duplicates, COUNT_MAX)
    yield _PRODUCERS.pack(history.duration_s, history.iids_max, *counts)
    for pid, iid, id_, since_ms in history.tracked:
        wall_ms = stream.ledger.to_wall_clock(since_ms)
        yield _TRACKED.pack(pack_id(id_), wall_ms, pid, iid)


def _read_producers(stream: Stream, reader: Reader, _now_ms: int) -> None:
    if not reader:
        return

    duration_s, iids_max, added, duplicates = reader.read(_PRODUCERS)
    tracked = []
    while reader:
        id_, wall_ms, pid, iid = reader.read(_TRACKED)
        since_ms = stream.ledger.from_wall_clock(wall_ms)
        tracked.append(Tracked(pid, iid, unpack_id(id_), since_ms))
    if not duration_s or not iids_max or max(added, duplicates) > COUNT_MAX:
        raise BadPayload

    history = History(duration_s, iids_max, added, duplicates, tracked)
    stream.producers = Producers(stream, history)
    stream.producers.changed = True


def _write_settings(stream: Stream, _now_ms: int) -> Iterator[bytes]:
    if stream.settings != PLAIN:
        due, unique, retention, backlog, _ = stream.settings
        yield _SETTINGS.pack(RETENTIONS.index(retention), backlog, due, unique)


def _read_settings(stream: Stream, reader: Reader, _now_ms: int) -> None:
    retention, backlog, due, unique = reader.read(_SETTINGS)
    explicit = stream.settings.explicit_limits
    settings = StreamSettings(due, unique, RETENTIONS[retention], backlog, explicit)
    if reader or not settings.is_valid:
        raise BadPayload
    stream.adopt(settings)


def _write_unique(stream: Stream, _now_ms: int) -> Iterator[bytes]:
    if stream.unique is not None:
        for digest, id_ in stream.unique.items():
            yield digest + pack_id(id_)


def _read_unique(stream: Stream, reader: Reader, _now_ms: int) -> None:
    values = stream.unique = UniqueValues()
    for digest, packed in _UNIQUE.struct.iter_unpack(reader.rest()):
        id_ = unpack_id(packed)
        if not 0 < id_ <= stream.last_id or values.count == VALUES_MAX:
            raise BadPayload
        values.put(digest, id_)
    if not stream.settings.unique_field:
        raise BadPayload


_Write = Callable[[Stream, int], Iterable[bytes]]
_Read = Callable[[Stream, Reader, int], None]

# The order matters: groups can only be read after the entries.
_SECTIONS: dict[int, tuple[_Write, _Read]] = {
    1: (_write_counters, _read_counters),
    2: (_write_nodes, _read_nodes),
    3: (write_groups, read_groups),
    4: (_write_producers, _read_producers),
    5: (_write_settings, _read_settings),
    6: (_write_unique, _read_unique),
    8: (write_schedule, read_schedule),
    9: (write_cron, read_cron),
    12: (write_masks, read_masks),
}


class PayloadFormat(NamedTuple):
    """How one value type is dumped and restored."""

    tag: int
    prepare: Callable[[Any, int], None]  # May raise TooLarge or NotResident.
    write: Callable[[Any, int], Iterable[bytes]]
    read: Callable[[Any, Reader, int], None]  # Fills an empty value.


PAYLOAD_FORMATS: dict[type[Value], PayloadFormat] = {
    Stream: PayloadFormat(1, _prepare_stream, _write_stream, _read_stream),
    String: PayloadFormat(2, _prepare_string, _write_string, _read_string),
    **{
        cls: PayloadFormat(
            cls.TAG + 1, cls.prepare_dump, _write_collection, _read_collection
        )
        for cls in COLLECTION_TYPES
    },
}
_READERS = {row.tag: (cls, row.read) for cls, row in PAYLOAD_FORMATS.items()}


def dump(value: Value, now_ms: int, bytes_max: int) -> bytes:
    """Serialize a value. Raises TooLarge, NotResident."""
    PAYLOAD_FORMATS[type(value)].prepare(value, bytes_max)
    payload = write_value(value, now_ms)
    if len(payload) > bytes_max:
        raise TooLarge
    return payload


def copy(
    keyspace: Keyspace, value: Value, db: int, key: bytes, now_ms: int, bytes_max: int
) -> None:
    """Copy a value to a key, replacing any there. Raises TooLarge, NotResident."""
    payload = dump(value, now_ms, bytes_max)
    ledger = keyspace.ledger
    copied = read_value(ledger, ledger.next_number, db, key, payload, now_ms)
    copied.expire_ms = value.expire_ms
    _insert_restored(keyspace, copied, payload, now_ms, b"copy_to")


def restore(
    keyspace: Keyspace,
    db: int,
    key: bytes,
    payload: bytes,
    expire_ms: int | None,
    now_ms: int,
) -> Value:
    """Store a client's payload under a key, replacing any value. Raises BadPayload."""
    ledger = keyspace.ledger
    value = read_value(ledger, ledger.next_number, db, key, payload, now_ms)
    if isinstance(value, Stream):
        with _discarded_on_error(value):
            check_entries(value)
    value.expire_ms = expire_ms
    _insert_restored(keyspace, value, payload, now_ms, b"restore")
    return value


def apply_restored(keyspace: Keyspace, change: Restored) -> None:
    value = change.target
    keyspace.restore(value)
    value.touch()
    if isinstance(value, Collection):
        value.restored()
        keyspace.recount(value)
    if isinstance(value, Stream):
        _attach_stream(keyspace, value)


def _attach_stream(keyspace: Keyspace, stream: Stream) -> None:
    """Register a restored stream's numbers, nodes, schedules and delay timers."""
    for group in stream.groups.values():
        keyspace.ledger.know_number(group.number)

    for node in stream.nodes:
        keyspace.ledger.cache.sealed(node)
    stream.changed_nodes.update(dict.fromkeys(stream.nodes[:-1]))
    stream.open_tail()

    for part in (stream.schedule, stream.cron):
        if part is not None:
            part.attach()
    for group in stream.groups.values():
        for id_, until_ms in group.all_delays().items():
            group.delay(id_, until_ms)


def _insert_restored(
    keyspace: Keyspace, value: Value, payload: bytes, now_ms: int, event: bytes
) -> None:
    """Put a value from a payload under its key, record that, and start its sweeps."""
    db, key = value.db, value.key
    old = keyspace.get(db, key)
    if old is not None:
        keyspace.drop(old, OVERWRITTEN)

    change = Restored(value, db, key, value.expire_ms, payload, now_ms, event)
    apply_restored(keyspace, change)
    keyspace.ledger.changes.append(change)

    if isinstance(value, Stream):
        if value.producers is not None:
            value.producers.resume(now_ms)
        value.reset_releases()
        for group in value.groups.values():
            group.activity.positioned_ms = now_ms
            begin_sweeps(group, now_ms)
            schedule_dlq_sweep(group, now_ms)
            log_unknown_settings(group)
