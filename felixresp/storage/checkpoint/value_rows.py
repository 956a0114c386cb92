"""Load the ``values`` table. It has a row for each key, so this loop is compiled."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Final
from zlib import crc32

from felixresp.engine.errors import UnknownTag
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.value import Value
from felixresp.storage.formats import records

if TYPE_CHECKING:
    from mypy_extensions import i64

# Bound once: mypyc would look these up for every row.
_CRC32: Final = crc32
_CRC_RESIDUE: Final[int] = records.CRC_RESIDUE
_CHECK_BYTES: Final[int] = records.CHECK_BYTES
_HEAD_BYTES: Final[int] = records.VALUE_HEAD.size
_UNPACK_HEAD: Final = records.VALUE_HEAD.unpack_from
_VERSION: Final[int] = records.RECORD_VERSION
_READERS: Final[dict[int, tuple[Any, Any]]] = {
    row.tag: (cls, row.read) for cls, row in records.RECORD_FORMATS.items()
}


def load_values(
    keyspace: Keyspace, rows: Iterable[Any], verify: Callable[[bytes, bytes], object]
) -> dict[bytes, Value]:
    """Insert the values of raw rows. Return those that have parts, by their row's key.

    ``verify`` gets each row that is of another version, or damaged.
    """
    with_parts: dict[bytes, Value] = {}
    for row in rows:
        key: bytes = row[0]
        data: bytes = row[1]
        if _CRC32(data, _CRC32(key)) != _CRC_RESIDUE or data[0] != _VERSION:
            verify(key, data)
        try:
            value = decode_value(keyspace, key, data)
        except Exception:
            verify(key, data)  # Makes the reader note this key for its error message.
            raise
        keyspace.restore(value)
        if value.has_parts():
            with_parts[key] = value
    return with_parts


def decode_value(keyspace: Keyspace, key: bytes, data: bytes) -> Value:
    _, tag, db, expires, expire_ms, length = _UNPACK_HEAD(data)
    try:
        cls, read = _READERS[tag]
    except KeyError:
        raise UnknownTag(tag, "type") from None
    if len(key) != 8 or db >= len(keyspace.databases):
        raise ValueError(key)

    number: i64 = 0
    for at in range(8):
        number = number << 8 | key[at]

    key_end: int = _HEAD_BYTES + length
    value: Value = cls(keyspace.ledger, number, db, data[_HEAD_BYTES:key_end])
    read(value, data[key_end : len(data) - _CHECK_BYTES])
    if expires:
        value.expire_ms = expire_ms
    return value
