"""Parcels in transit: their changes in the journal, and their checkpoint records."""

from __future__ import annotations

import struct
from struct import Struct
from typing import Final

from felixresp.engine.changes import Change, Cleared, Parcel
from felixresp.engine.collections.collection import Collection
from felixresp.engine.collections.types import COLLECTION_TYPES
from felixresp.engine.collections.words import pack_words, unpack_edit, unpack_words
from felixresp.engine.ledger import Ledger
from felixresp.storage.formats.fields import Formats, Targets, clamp_time

# Fields: kind, number, ticket, operation and the length of the packed words.
_PARCEL: Final = Struct("<BQQBQ")
_pack_parcel: Final = _PARCEL.pack
_PARCEL_START: Final = Struct("<BQQ")
_CLEARED: Final = Struct("<BI")  # Fields: kind and the number of tickets, which follow.
# Fields: type, db, whether the key expires, when, operation and key length.
_RECORD: Final = Struct("<BI?qBI")
_TYPES: Final = {cls.TAG: cls for cls in COLLECTION_TYPES}


def write_parcel(c: Parcel) -> bytes:
    words = pack_words(c.words)
    return _pack_parcel(c.KIND, c.target.number, c.ticket, c.op, len(words)) + words


def _read_parcel(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, number, ticket = _PARCEL_START.unpack_from(data, at)
    target = targets.values[number]
    if not isinstance(target, Collection):
        raise TypeError(number)
    op, words, end = unpack_edit(data, at + _PARCEL_START.size)
    return Parcel(target, ticket, op, words), end


def _write_cleared(c: Cleared) -> bytes:
    count = len(c.tickets)
    return _CLEARED.pack(c.KIND, count) + struct.pack(f"<{count}Q", *c.tickets)


def _read_cleared(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, count = _CLEARED.unpack_from(data, at)
    at += _CLEARED.size
    tickets = list(struct.unpack_from(f"<{count}Q", data, at))
    nothing = Collection(targets.keyspace.ledger, 0, 0, b"")
    return Cleared(nothing, tickets), at + 8 * count


TRANSIT_FORMATS: Formats = {
    Parcel: (write_parcel, _read_parcel),
    Cleared: (_write_cleared, _read_cleared),
}


def encode_parcel(db: int, parcel: Parcel) -> bytes:
    """Return a record without its version."""
    expires, expire_ms = parcel.expire_ms is not None, clamp_time(parcel.expire_ms or 0)
    tag, key = parcel.target.TAG, parcel.key
    fixed = _RECORD.pack(tag, db, expires, expire_ms, parcel.op, len(key))
    return fixed + key + pack_words(parcel.words)


def decode_parcel(ledger: Ledger, ticket: int, data: bytes) -> Parcel:
    tag, db, expires, expire_ms, op, length = _RECORD.unpack_from(data)
    key_end = _RECORD.size + length
    target = _TYPES[tag](ledger, 0, db, data[_RECORD.size : key_end])
    target.expire_ms = expire_ms if expires else None
    return Parcel(target, ticket, op, unpack_words(data[key_end:]))
