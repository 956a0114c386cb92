"""Find and name the entries whose payloads a copy of a checkpoint lacks.

A copy leaves out a damaged payload, and keeps the record that refers to it. No other
record is ever left out: without its pending record, a job would count as finished.
"""

from __future__ import annotations

from collections.abc import Sequence
from struct import Struct
from typing import Final, NamedTuple

from felixresp.engine.collections.list_value import ListValue, decode_chunk
from felixresp.engine.ids import format_id
from felixresp.engine.payload.packing import pack_id, unpack_id
from felixresp.engine.streams.stream import Stream
from felixresp.storage.formats import records
from felixresp.storage.formats.schedule_codec import decode_page

# The tables that refer to payloads, and what those hold.
_CONTENTS: Final = {
    "nodes": "entries",
    "schedule": "scheduled entries",
    "chunks": "elements",
}
_OWNER_TAGS: Final = [records.RECORD_FORMATS[cls].tag for cls in (Stream, ListValue)]
_KEY: Final = Struct("24s")
_REFERENCE: Final = Struct("<24s16sI")  # The payload's key, its last ID, live entries.
_LINES_MAX: Final = 1000
_NAME_BYTES_MAX: Final = 200


class MissingPayload(NamedTuple):
    db: int
    key: bytes
    table: str
    first: int  # An ID, a ticket, or a chunk's number.
    last: int
    live: int

    def __str__(self) -> str:
        name = self.key[:_NAME_BYTES_MAX].decode("utf-8", "backslashreplace")
        text = f"{self.live} {_CONTENTS[self.table]} of {name!r} in database {self.db}"
        if self.table == "chunks":
            return text
        first, last = format_id(self.first).decode(), format_id(self.last).decode()
        return f"{text}, from {first} to {last}"


def describe_missing(place: str, missing: Sequence[MissingPayload]) -> str:
    """Return the lines that say what the copy at ``place`` lacks."""
    lines = [f"{place} lacks what was damaged in its source, and has all the rest:"]
    lines += [f"  missing: {each}" for each in missing[:_LINES_MAX]]
    if more := sum(each.live for each in missing[_LINES_MAX:]):
        lines.append(f"  missing: {more} more entries or elements")
    return "\n".join(lines)


class PayloadInventory:
    """Compares the payloads of a checkpoint with the records that refer to them."""

    def __init__(self) -> None:
        self._owners: dict[bytes, tuple[int, bytes]] = {}  # Database and key.
        # Packed, as there may be millions.
        self._references = {table: bytearray() for table in _CONTENTS}
        self._present = bytearray()

    def add(self, table: str, key: bytes, record: bytes) -> None:
        """Note a verified record. Each table's records must come in key order."""
        if table == "payloads":
            self._present += _KEY.pack(key)
        elif table in _CONTENTS:
            last, live = _extent(table, key[8:], record)
            self._references[table] += _REFERENCE.pack(key, pack_id(last), live)
        elif table == "values" and record[1] in _OWNER_TAGS:
            _, _, db, _, _, length = records.VALUE_HEAD.unpack_from(record)
            start = records.VALUE_HEAD.size
            self._owners[key] = db, record[start : start + length]

    def missing(self) -> list[MissingPayload]:
        """Return what is missing, once all records were added."""
        found = []
        for table, references in self._references.items():
            # Both sequences are in key order, so walk them side by side.
            keys = (key for (key,) in _KEY.iter_unpack(self._present))
            present = next(keys, None)
            for key, last, live in _REFERENCE.iter_unpack(references):
                while present is not None and present < key:
                    present = next(keys, None)
                # A reference without an owner is garbage of a dropped value that is not
                # deleted yet.
                if present != key and live and (owner := self._owners.get(key[:8])):
                    ids = unpack_id(key[8:]), unpack_id(last)
                    found.append(MissingPayload(*owner, table, *ids, live))

        return found


def _extent(table: str, first: bytes, record: bytes) -> tuple[int, int]:
    """Return the last ID of a record's payload, and how many entries are live."""
    if table == "chunks":
        return 0, decode_chunk(first, record[1:]).live
    if table == "schedule":
        page = decode_page(first, record)
        return page.node.last, len(list(page.positions()))
    node = records.decode_node(first, record)
    return node.last, node.live
