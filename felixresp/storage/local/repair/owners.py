"""Rebuild the record of each value or group that has lost it, but still has parts.

Its *parts* are the records under its key in other tables, such as a stream's nodes.
Name and settings come from an earlier version of the record, if a free page has one.
"""

from __future__ import annotations

from collections.abc import Iterable

from felixresp.config import Settings
from felixresp.engine.collections import deltas
from felixresp.engine.collections.hash_value import Hash
from felixresp.engine.collections.list_value import CHUNKED, CHUNKED_BODY, ListValue
from felixresp.engine.collections.set_value import SetValue
from felixresp.engine.collections.sorted_set import SortedSet
from felixresp.engine.collections.words import unpack_edit
from felixresp.engine.errors import UnknownTag
from felixresp.engine.groups.group import Group
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.stream import Stream
from felixresp.engine.value import Value
from felixresp.shard_map import Shard
from felixresp.storage.checkpoint.image import names_under
from felixresp.storage.formats import records
from felixresp.storage.formats.records import RECORD_FORMATS, RECORD_VERSION, VALUE_HEAD
from felixresp.storage.local.repair.pages.payloads import entry_count, node_bytes
from felixresp.storage.local.repair.pages.salvage import Salvage, Span
from felixresp.storage.local.repair.pages.shapes import is_value
from felixresp.storage.local.repair.report import (
    DAMAGED,
    DROPPED,
    REBUILT,
    RENAME_IT,
    Report,
    name_key,
    quote,
    substitute_key,
    substitute_name,
)

_TYPES = {row.tag: cls for cls, row in RECORD_FORMATS.items()}
_VALUE_BYTES, _GROUP_BYTES = 8, 16  # The sizes of their keys.
_SCORE_BYTES = 8


def type_of(record: bytes) -> type[Value]:
    if record[1] not in _TYPES:
        raise UnknownTag(record[1], "type")
    return _TYPES[record[1]]


def describe(record: bytes) -> str:
    return f"{type_of(record).TYPE.decode()} {name_key(*_place(record))}"


def _place(record: bytes) -> tuple[int, bytes]:
    _, _, db, _, _, length = VALUE_HEAD.unpack_from(record)
    return db, record[VALUE_HEAD.size : VALUE_HEAD.size + length]


def _record(cls: type[Value], db: int, key: bytes, body: bytes) -> bytes:
    """Encode a value that does not expire."""
    tag = RECORD_FORMATS[cls].tag
    return VALUE_HEAD.pack(RECORD_VERSION, tag, db, False, 0, len(key)) + key + body


class Owners:
    """Repairs the tables ``values`` and ``groups``."""

    def __init__(self, salvage: Salvage, shard: Shard, report: Report) -> None:
        # The keys of the values whose own record, or one of whose groups, was rebuilt.
        self.rebuilt: set[bytes] = set()
        self._salvage = salvage
        self._tables = salvage.tables
        self._shard = shard
        self._report = report
        # The database and name of each value.
        self._places: set[tuple[int, bytes]] = set()
        self._blank = Stream(Keyspace(Settings()).ledger, 0, 0, b"")

    def repair(self) -> None:
        self._repair_values()
        self._repair_groups()

    def _ownerless(self, table: str, length: int) -> set[bytes]:
        """Return the keys that the table has lost, and that other records lie under.
        Delete the records whose owner is missing, but cannot have been lost."""
        tables, lost = self._tables, set()
        for name in names_under(bytes(length)):
            for key in tables.prefixes(name, length):
                if tables.get(table, key) or self._is_garbage(key):
                    continue
                if self._salvage.may_lack(table, key) or self._is_short(table):
                    lost.add(key)
                    continue

                # The owner was dropped and its mark as garbage is lost, or the journal
                # will create it.
                for own in tables.under(name, key):
                    tables.delete(name, own)
        return lost

    def _is_short(self, table: str) -> bool:
        """Whether the table has fewer records than LMDB counted, but no known hole."""
        return bool(self._salvage.missing(table)) and not self._salvage.holes[table]

    def _is_garbage(self, key: bytes) -> bool:
        return any(
            self._tables.get("garbage", own) for own in (key, key[:_VALUE_BYTES])
        )

    def _repair_values(self) -> None:
        self._drop_superseded()
        lost = self._ownerless("values", _VALUE_BYTES)

        # Earlier versions of the lost records. Only a stream's body is of use later.
        earlier = {}
        for key, record in self._salvage.earlier("values"):
            if not self._is_garbage(key):
                size = (
                    None
                    if type_of(record) is Stream
                    else len(record) - len(records.value_body(record))
                )
                earlier[key] = record[:size]

        for key in sorted(lost):
            self._rebuild_value(key, earlier.pop(key, b""))
        if self._salvage.missing("values") != 0:
            self._report_dropped_values(earlier)

    def _report_dropped_values(self, earlier: dict[bytes, bytes]) -> None:
        """Name the values of which nothing is left, as far as that is possible."""
        salvage, tables = self._salvage, self._tables
        for key, record in salvage.remains.items():
            if (
                not tables.get("values", key)
                and key not in earlier
                and is_value(key, record)
            ):
                self._report.add(
                    DROPPED, f"{describe(record)}, as far as its name is readable"
                )

        for _, record in sorted(earlier.items()):
            if _place(record) not in self._places:
                self._report.add(DROPPED, f"{describe(record)}, if it still existed")

        for hole in salvage.holes["values"]:
            self._report.add(DROPPED, self._describe_hole(hole))
        if (missing := salvage.missing("values") or 0) > 0 and salvage.holes["values"]:
            self._report.add(DROPPED, f"keys in all: {missing}")

    def _drop_superseded(self) -> None:
        """Delete the values that are garbage, and the older of two values with one
        name. Outdated pages may have brought them back."""
        tables = self._tables
        owners: dict[tuple[int, bytes], bytes] = {}
        for key in tables.under("values"):
            if self._is_garbage(key):
                tables.delete("values", key)
                continue

            record = tables.get("values", key)
            if older := owners.get(_place(record)):
                self._report.add(
                    DAMAGED, f"data.mdb: two values are {describe(record)}"
                )
                tables.delete("values", older)
            owners[_place(record)] = key
        self._places = set(owners)

    def _describe_hole(self, hole: Span) -> str:
        """Describe the lost keys by their neighbours, as values are numbered in the
        order of their creation."""
        tables = self._tables
        sides = {
            "after": tables.key_below("values", hole.low or b"\0"),
            "before": tables.key_from("values", hole.high),
        }
        known = [
            f"{side} {describe(tables.get('values', key))}"
            for side, key in sides.items()
            if key
        ]
        when = " and ".join(known) or "at any time"
        return f"the unreadable keys that were created {when}"

    def _rebuild_value(self, key: bytes, earlier: bytes) -> None:
        cls = type_of(earlier) if earlier else self._guess_type(key)
        if cls is Stream:
            body = records.value_body(
                earlier or records.encode_value(self._blank.snapshot())
            )
        elif cls is ListValue:
            body = CHUNKED_BODY.pack(CHUNKED, 0, 0, 0)
        else:
            body = deltas.BODY.pack(deltas.LOGGED, 0, 0)

        if earlier and _place(earlier) not in self._places:
            place = _place(earlier)
            how = "has an earlier name and settings, and no expiry"
        else:
            number = int.from_bytes(key, "big")
            substitute = substitute_key(
                number, self._shard, lambda name: (0, name) in self._places
            )
            place = 0, substitute
            how = "has lost its name and settings"
            if is_value(key, hint := earlier or self._salvage.remains.get(key, b"")):
                how += f"; it may be {describe(hint)}"
            how += RENAME_IT

        record = _record(cls, *place, body)
        self._tables.put("values", key, record)
        self._places.add(place)
        self.rebuilt.add(key)
        self._report.add(REBUILT, f"{describe(record)} {how}")
        if cls is ListValue:
            self._report.add(
                DROPPED, f"{describe(record)}: up to 256 elements at each end"
            )

    def _guess_type(self, key: bytes) -> type[Value]:
        """Infer a value's type from the records under its key."""
        tables = self._tables
        if any(tables.under("chunks", key)):
            return ListValue
        for own in tables.under("payloads", key):
            payload = tables.get("payloads", own)
            is_node = node_bytes(payload, entry_count(payload)) == len(payload)
            return Stream if is_node else ListValue
        if not any(tables.under("deltas", key)):
            return Stream

        has_scores = True
        for words in self._words_of_puts(key):
            if len(words) % 2:
                return SetValue
            has_scores &= all(len(word) == _SCORE_BYTES for word in words[1::2])
        return SortedSet if has_scores else Hash

    def _words_of_puts(self, key: bytes) -> Iterable[list[bytes]]:
        for own in self._tables.under("deltas", key):
            data, at = self._tables.get("deltas", own), 1
            while at < len(data):
                op, words, at = unpack_edit(data, at)
                if op == deltas.PUT:
                    yield words

    def _repair_groups(self) -> None:
        tables = self._tables
        earlier: dict[bytes, bytes] = {}
        for key, record in self._salvage.earlier("groups"):
            if tables.get("values", key[:_VALUE_BYTES]) and not self._is_garbage(key):
                # A record begins with the group's head, so this keeps the version that
                # has got furthest.
                earlier[key] = max(record, earlier.get(key, b""))

        for key in sorted(self._ownerless("groups", _GROUP_BYTES), reverse=True):
            self._rebuild_group(key, earlier.pop(key, b""))

        if self._salvage.missing("groups") == 0:
            self._salvage.holes["groups"].clear()
            return
        for key in sorted(earlier, reverse=True):
            self._rebuild_group(key, earlier[key])

    def _rebuild_group(self, key: bytes, earlier: bytes) -> None:
        tables, stream = self._tables, key[:_VALUE_BYTES]
        others = (tables.get("groups", own) for own in tables.under("groups", stream))
        taken = {records.decode_group(self._blank, 0, other).name for other in others}
        name = earlier and records.decode_group(self._blank, 0, earlier).name

        if earlier and name not in taken:
            record, how = earlier, "has its earlier position and settings"
        else:
            name = substitute_name(int.from_bytes(key[_VALUE_BYTES:], "big"))
            record = records.encode_group(Group(self._blank, 0, name).snapshot())
            how = (
                "has lost its name and settings; XGROUP CREATE the real group at the"
                " ID 0, and then XGROUP DESTROY this one"
            )

        tables.put("groups", key, record)
        self.rebuilt.add(stream)
        owner = describe(tables.get("values", stream))
        self._report.add(REBUILT, f"group {quote(name)} of {owner} {how}")
