"""Unconfirmed pops: their changes in the journal, and their checkpoint records."""

from __future__ import annotations

import struct
from struct import Struct
from typing import Final

from felixresp.engine.changes import Change, PopsCleared, UnconfirmedPop
from felixresp.engine.collections.collection import Collection
from felixresp.engine.collections.types import COLLECTION_TYPES
from felixresp.engine.collections.words import pack_words, unpack_edit, unpack_words
from felixresp.engine.ledger import Ledger
from felixresp.storage.formats.fields import Formats, Targets, clamp_time

# Fields: kind, the collection's number, the pop's number, operation, and length of the
# packed words.
_POP: Final = Struct("<BQQBQ")
_pack_pop: Final = _POP.pack
_POP_START: Final = Struct("<BQQ")
_CLEARED: Final = Struct("<BI")  # Fields: kind and how many numbers follow.
# Fields: type, db, whether the key expires, when, operation and key length.
POP_RECORD: Final = Struct("<BI?qBI")
_TYPES: Final = {cls.TAG: cls for cls in COLLECTION_TYPES}


def write_pop(c: UnconfirmedPop) -> bytes:
    words = pack_words(c.words)
    return _pack_pop(c.KIND, c.target.number, c.number, c.op, len(words)) + words


def _read_pop(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, target_number, number = _POP_START.unpack_from(data, at)
    target = targets.values[target_number]
    if not isinstance(target, Collection):
        raise TypeError(target_number)
    op, words, end = unpack_edit(data, at + _POP_START.size)
    target.require_op(op)
    return UnconfirmedPop(target, number, op, words), end


def _write_cleared(c: PopsCleared) -> bytes:
    count = len(c.numbers)
    return _CLEARED.pack(c.KIND, count) + struct.pack(f"<{count}Q", *c.numbers)


def _read_cleared(targets: Targets, data: bytes, at: int) -> tuple[Change, int]:
    _, count = _CLEARED.unpack_from(data, at)
    at += _CLEARED.size
    numbers = list(struct.unpack_from(f"<{count}Q", data, at))
    nothing = Collection(targets.keyspace.ledger, 0, 0, b"")
    return PopsCleared(nothing, numbers), at + 8 * count


POP_FORMATS: Formats = {
    UnconfirmedPop: (write_pop, _read_pop),
    PopsCleared: (_write_cleared, _read_cleared),
}


def encode_pop(db: int, pop: UnconfirmedPop) -> bytes:
    """Return a record without its version."""
    expires, expire_ms = pop.expire_ms is not None, clamp_time(pop.expire_ms or 0)
    tag, key = pop.target.TAG, pop.key
    fixed = POP_RECORD.pack(tag, db, expires, expire_ms, pop.op, len(key))
    return fixed + key + pack_words(pop.words)


def decode_pop(ledger: Ledger, number: int, data: bytes) -> UnconfirmedPop:
    tag, db, expires, expire_ms, op, length = POP_RECORD.unpack_from(data)
    key_end = POP_RECORD.size + length
    target = _TYPES[tag](ledger, 0, db, data[POP_RECORD.size : key_end])
    target.require_op(op)
    target.expire_ms = expire_ms if expires else None
    return UnconfirmedPop(target, number, op, unpack_words(data[key_end:]))
