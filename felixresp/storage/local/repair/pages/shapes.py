"""Tell a record's table by its shape, for a page to which no tree leads any more."""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress

from felixresp.engine.collections.list_chunks import CHUNK_ELEMENTS
from felixresp.engine.collections.list_value import CHUNK_RECORD
from felixresp.engine.collections.words import unpack_edit
from felixresp.engine.errors import BadPayload
from felixresp.storage.formats import records, schedule_codec, window_codec
from felixresp.storage.formats.pop_codec import POP_RECORD
from felixresp.storage.local import lmdb_chunks
from felixresp.storage.local.lmdb_tables import DEFERRED, PAYLOADS, SLICES

# What decoding or applying raises for data that does not fit.
MISFITS = (
    struct.error,
    BadPayload,
    LookupError,
    TypeError,
    ValueError,
    OverflowError,
    AttributeError,
    AssertionError,
)
_DATABASES = 16
_NODE_BYTES_MAX = 2**32


def is_value(_key: bytes, data: bytes) -> bool:
    if len(data) < records.VALUE_HEAD.size:
        return False
    _, tag, db, _, _, length = records.VALUE_HEAD.unpack_from(data)
    is_known = 0 < tag <= len(records.RECORD_FORMATS) and db < _DATABASES
    return bool(is_known and records.VALUE_HEAD.size + length <= len(data))


def is_slice(key: bytes, data: bytes) -> bool:
    """Whether the row can be one of ``slices``. A slice has no checksum of its own; a
    list of slices to be deleted later has one."""
    if key.startswith(DEFERRED):
        return records.checksum_ok(key, data)
    return len(key) == 8 and not any(key[:2]) and any(key) and key[7] < 4 and bool(data)


def _is_window(key: bytes, data: bytes) -> bool:
    name, _ = window_codec.decode_window(data[1:], 0)
    return window_codec.window_key(name) == key[16:]


def _is_pop(_key: bytes, data: bytes) -> bool:
    _, db, _, _, op, length = POP_RECORD.unpack_from(data, 1)
    return bool(db < _DATABASES and op in (1, 2) and 0 < length < len(data))


def _is_iid(key: bytes, data: bytes) -> bool:
    return records.encode_iid(records.decode_iid(key[8:], data)[1])[1:] == data[1:]


def _is_delta(_key: bytes, data: bytes) -> bool:
    at, op = 1, 1
    while op and at < len(data):
        op, _, at = unpack_edit(data, at)
    return bool(op) and at == len(data)


def _is_chunk(key: bytes, data: bytes) -> bool:
    count: int = CHUNK_RECORD.unpack_from(data, 1)[1]
    return not any(key[8:16]) and 0 < count <= CHUNK_ELEMENTS


def _is_node(key: bytes, data: bytes) -> bool:
    node = records.decode_node(key[8:], data)
    is_sized = 0 < node.count < node.listpack_bytes < _NODE_BYTES_MAX
    return is_sized and node.first <= node.last and not node.dead >> node.count


def _is_page(key: bytes, data: bytes) -> bool:
    node = schedule_codec.decode_page(key[8:], data).node
    is_sized = node.live > 0 and node.listpack_bytes < _NODE_BYTES_MAX
    return is_sized and node.first <= node.last


def _is_cron(key: bytes, data: bytes) -> bool:
    return schedule_codec.job_key(schedule_codec.decode_job(data).name) == key[8:]


def _is_pending(key: bytes, data: bytes) -> bool:
    record = records.decode_pending(key[16:], data)[1]
    return records.encode_pending(record)[1:] == data[1:]


def _is_any(_key: bytes, _data: bytes) -> bool:
    return True


# Each table's sizes of keys, and a test of key and record. The first match counts.
_SHAPES: dict[str, tuple[tuple[int, ...], Callable[[bytes, bytes], bool]]] = {
    "state": ((5,), _is_any),
    "scripts": ((41,), _is_any),
    "garbage": ((8, 16), lambda _, data: len(data) == 1),
    "transit": ((8,), _is_pop),
    "values": ((8,), is_value),
    "producers": ((8,), _is_any),
    SLICES: ((8, len(DEFERRED) + 8), is_slice),
    "iids": ((16,), _is_iid),
    "deltas": ((16,), _is_delta),
    "groups": ((16,), _is_any),
    "unique": ((24,), lambda key, data: len(data) == 17 and any(key[8:12])),
    "cron": ((24,), _is_cron),
    PAYLOADS: ((24,), lambda _, data: data.endswith(b"\r\n") and b"$" in data),
    "chunks": ((24,), _is_chunk),
    "nodes": ((24,), _is_node),
    "schedule": ((24,), _is_page),
    "consumers": ((24,), _is_any),
    "windows": ((32,), _is_window),
    "dead": ((32,), lambda key, data: data[2:18] == key[16:]),
    "pending": ((32,), _is_pending),
    "masks": ((32,), _is_any),
}


def key_sizes(name: str) -> tuple[int, ...]:
    return _SHAPES[name][0]


def table_of(rows: Iterable[tuple[bytes, bytes]]) -> str:
    """Return the table that most of these rows fit; empty if there is none."""
    votes = Counter(filter(None, (_table_of(*row) for row in rows)))
    return votes.most_common(1)[0][0] if votes else ""


def _table_of(key: bytes, sealed: bytes) -> str:
    if lmdb_chunks.keys_of(key, sealed):
        return PAYLOADS
    if not records.checksum_ok(key, sealed):
        return SLICES if is_slice(key, sealed) else ""
    for name, (sizes, fits) in _SHAPES.items():
        with suppress(*MISFITS):
            if len(key) in sizes and fits(key, sealed[: -records.CHECK_BYTES]):
                return name
    return ""
