"""Make the records under each value agree again, so that it can be loaded."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from itertools import groupby
from typing import cast

from felixresp.config import Settings
from felixresp.engine.collections import deltas
from felixresp.engine.collections.list_value import (
    CHUNK_RECORD,
    CHUNKED,
    CHUNKED_BODY,
    ListValue,
    decode_chunk,
    is_chunked,
)
from felixresp.engine.collections.words import unpack_words
from felixresp.engine.due import NEVER
from felixresp.engine.errors import BadDueTime
from felixresp.engine.ids import EntryID
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.payload.packing import unpack_id
from felixresp.engine.scheduling.admission import parse_due
from felixresp.engine.scheduling.schedule import pack_dues
from felixresp.engine.streams.nodes import INDEX_BYTES, Node, View, decode_fields
from felixresp.engine.streams.snapshots import NodeSnapshot
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.stream_settings import field_value
from felixresp.engine.strings.string_value import String
from felixresp.storage.checkpoint.value_rows import decode_value
from felixresp.storage.formats import records, schedule_codec
from felixresp.storage.local.lmdb_tables import PAYLOADS
from felixresp.storage.local.repair.owners import describe, type_of
from felixresp.storage.local.repair.pages.payloads import (
    element_sizes,
    entry_count,
    node_bytes,
)
from felixresp.storage.local.repair.pages.salvage import Salvage
from felixresp.storage.local.repair.report import (
    DROPPED,
    REBUILT,
    Progress,
    Report,
    name_range,
)

# What a hole in these tables costs: of a stream, and of the store.
_STREAM_LOSSES = {
    "cron": "cron schedules",
    "unique": "unique values",
    "producers": "the settings of idempotent producers",
    "iids": "idempotent IDs",
    "consumers": "consumers",
    "groups": "groups",
    "windows": "the deliveries that count for rates",
}
_STORE_LOSSES = {
    "scripts": "the unreadable scripts and function libraries",
    "transit": "the unreadable elements of pops whose reply may not have arrived",
}


class Parts:
    """Mends the records under the values, all of which have their own by now."""

    def __init__(self, salvage: Salvage, report: Report) -> None:
        self.changed: set[bytes] = set()  # Values that differ from the checkpoint's.
        self.lost_chunks: dict[int, set[int]] = {}  # Those without payload, by list.
        # By stream: entries that may have been scheduled, and so never delivered.
        self.undelivered: dict[int, list[tuple[EntryID, EntryID]]] = {}
        self._salvage = salvage
        self._tables = salvage.tables
        self._report = report
        self._keyspace = Keyspace(Settings())

    def mend(self, progress: Progress) -> None:
        for key in self._tables.under("values"):
            progress("keys checked")
            record = self._tables.get("values", key)
            cls, body = type_of(record), records.value_body(record)
            if key in self._salvage.outdated:
                self._note(REBUILT, key, "it was read from pages that may be outdated")
            if cls is Stream:
                self._mend_stream(key)
            elif cls is not String:
                mend = self._mend_list if cls is ListValue else self._mend_deltas
                if (new := mend(key, body)) != body:
                    self._tables.put("values", key, record[: -len(body)] + new)
        for name, what in _STORE_LOSSES.items():
            if self._salvage.holes[name]:
                self._report.add(DROPPED, what)

    def _note(self, kind: str, key: bytes, text: str) -> None:
        self.changed.add(key[:8])
        self._report.add(
            kind, f"{describe(self._tables.get('values', key[:8]))}: {text}"
        )

    def _has_hole(self, name: str, prefix: bytes) -> bool:
        return any(self._salvage.holes_under(name, prefix))

    # --- streams

    def _mend_stream(self, prefix: bytes) -> None:
        tables = self._tables
        for name, what in (("nodes", "entries"), ("schedule", "scheduled entries")):
            for lost in _runs(self._check_payloads(name, prefix)):
                self._note(DROPPED, prefix, f"{what} {lost}")
            if self._has_hole(name, prefix) and self._has_hole(PAYLOADS, prefix):
                self._note(DROPPED, prefix, f"perhaps {what} whose IDs are unknown")
        for found in _runs(map(self._adopt_payload, tables.under(PAYLOADS, prefix))):
            self._note(
                REBUILT, prefix, f"entries {found}, with any that had been deleted"
            )
        for name, what in _STREAM_LOSSES.items():
            if self._has_hole(name, prefix):
                self._note(DROPPED, prefix, f"perhaps {what}")
        if prefix in self.changed:
            self._drop_references(prefix)

    def _check_payloads(self, name: str, prefix: bytes) -> Iterator[Node | None]:
        """Delete the nodes that lack their payload. Yield what each node has lost."""
        tables = self._tables
        for key in tables.under(name, prefix):
            data, payload = tables.get(name, key), tables.get(PAYLOADS, key)
            if name == "nodes":
                node = records.decode_node(key[8:], data)
            else:
                node = schedule_codec.decode_page(key[8:], data).node
            if node_bytes(payload, node.count) == len(payload):
                yield None
                continue
            tables.delete(name, key)
            self.changed.add(prefix)
            if other := _node_of(key, payload):  # Another version, which is adopted.
                node.first, node.live = other.last + 1, node.count - other.count
            yield node if node.live > 0 else None

    def _adopt_payload(self, key: bytes) -> Node | None:
        """Give a payload its record in ``nodes`` or ``schedule``, if it has none."""
        tables, salvage = self._tables, self._salvage
        if tables.get("nodes", key) or tables.get("schedule", key):
            return None
        if (node := _node_of(key, tables.get(PAYLOADS, key))) is None:
            tables.delete(PAYLOADS, key)
            return None
        dues = self._due_times(key[:8], node)
        may_wait = salvage.may_lack("schedule", key)
        is_future = all(dues) or not salvage.may_lack("nodes", key)
        if (may_wait and is_future) or NEVER in dues or self._overlaps(key, node):
            packed = pack_dues(due or 1 for due in dues)
            page = schedule_codec.encode_page(node.last, node.listpack_bytes, packed)
            tables.put("schedule", key, page)
            return node
        tables.put("nodes", key, records.encode_node(NodeSnapshot.of(node)))
        if may_wait:
            number = int.from_bytes(key[:8], "big")
            self.undelivered.setdefault(number, []).append((node.first, node.last))
        return node

    def _overlaps(self, key: bytes, node: Node) -> bool:
        below = self._tables.key_below("nodes", key[:8] + node.last.to_bytes(16, "big"))
        if not below.startswith(key[:8]):
            return False
        return (
            records.decode_node(below[8:], self._tables.get("nodes", below)).last
            >= node.first
        )

    def _due_times(self, prefix: bytes, node: Node) -> list[int]:
        """Return the entries' times by their due field; 0 for those due at once."""
        sealed = records.seal(prefix, self._tables.get("values", prefix))
        field = cast(
            "Stream", decode_value(self._keyspace, prefix, sealed)
        ).settings.due_field
        view, dues = View(node), []
        for at, id_ in enumerate(view.ids):
            entry, due_ms = view.entry(at), 0
            if not entry:  # Only a schedule empties the entries that have left.
                due_ms = NEVER
            elif field:
                with suppress(BadDueTime):
                    due_ms = parse_due(
                        field_value(decode_fields(entry), field), id_ >> 64
                    )
            dues.append(min(due_ms, NEVER))
        return dues

    def _drop_references(self, prefix: bytes) -> None:
        """Delete what refers to lost entries. An idempotent ID would absorb a job that
        is added again."""
        tables = self._tables
        for key in tables.under("masks", prefix):
            bits = records.decode_mask(key[16:], tables.get("masks", key))[1]
            tables.delete("masks", key)
            if data := tables.get("nodes", prefix + key[16:]):
                node = records.decode_node(key[16:], data)
                if bits := bits & ~node.dead & (1 << node.count) - 1:
                    tables.put("masks", key, records.encode_mask(bits))
        for key in tables.under("iids", prefix):
            _, (_, _, id_, _) = records.decode_iid(key[8:], tables.get("iids", key))
            place = prefix + id_.to_bytes(16, "big")
            if self._salvage.may_lack(PAYLOADS, place) or not tables.get(
                "producers", prefix
            ):
                tables.delete("iids", key)

    # --- collections; each returns the new body of the value's record

    def _mend_list(self, prefix: bytes, body: bytes) -> bytes:
        tables = self._tables
        if not is_chunked(body):
            if not any(tables.under(PAYLOADS, prefix)):
                return body
            body = CHUNKED_BODY.pack(CHUNKED, 0, 0, 0) + body[1:]
        _, stored_length, next_chunk, in_head = CHUNKED_BODY.unpack_from(body)
        ends = body[CHUNKED_BODY.size :]
        length, position = len(unpack_words(ends)), 0
        for key in tables.under("chunks", prefix):
            chunk = decode_chunk(key[8:], tables.get("chunks", key)[1:])
            length, position = length + chunk.live, max(position, chunk.position)
            next_chunk = max(next_chunk, chunk.first + 1)
            if not tables.get(PAYLOADS, key):
                number = int.from_bytes(prefix, "big")
                self.lost_chunks.setdefault(number, set()).add(chunk.first)
        adopted = 0
        for key in tables.under(PAYLOADS, prefix):
            if not tables.get("chunks", key):
                sizes = element_sizes(tables.get(PAYLOADS, key))
                adopted += len(sizes)
                row = CHUNK_RECORD.pack(position + adopted, len(sizes), sum(sizes))
                tables.put("chunks", key, records.encode_row(row))
                next_chunk = max(next_chunk, unpack_id(key[8:]) + 1)
        if adopted:
            text = (
                f"{adopted} elements may be out of order, or have been removed before"
            )
            self._note(REBUILT, prefix, text)
        if self._has_hole("chunks", prefix) and self._has_hole(PAYLOADS, prefix):
            self._note(DROPPED, prefix, "perhaps elements")
        if (length := length + adopted) != stored_length and stored_length:
            kind = DROPPED if length < stored_length else REBUILT
            self._note(
                kind, prefix, f"it has {length} elements instead of {stored_length}"
            )
        return CHUNKED_BODY.pack(CHUNKED, length, next_chunk, in_head) + ends

    def _mend_deltas(self, prefix: bytes, body: bytes) -> bytes:
        """Number the remaining edits without gaps."""
        tables = self._tables
        if body[0] != deltas.LOGGED:
            return body
        _, first, following = deltas.BODY.unpack(body)
        takes_all = not following or prefix in self._salvage.outdated
        number = first
        for key in tables.under("deltas", prefix):
            own = int.from_bytes(key[8:], "big")
            if own < first or (own >= following and not takes_all):
                continue
            if own != number:
                tables.put(
                    "deltas",
                    prefix + records.stream_key(number),
                    tables.get("deltas", key),
                )
                tables.delete("deltas", key)
            number += 1
        if number < following or (takes_all and self._has_hole("deltas", prefix)):
            self._note(
                DROPPED, prefix, "some edits, so members may be missing or outdated"
            )
        return deltas.BODY.pack(deltas.LOGGED, first, number)


def _runs(nodes: Iterator[Node | None]) -> Iterator[str]:
    """Describe each run of nodes, up to the next None."""
    for _, group in groupby(nodes, lambda node: node is None):
        run = [(node.first, node.last, node.live) for node in group if node is not None]
        if run:
            count = sum(live for *_, live in run)
            yield f"{name_range(run[0][0], run[-1][1])} ({count})"


def _node_of(key: bytes, payload: bytes) -> Node | None:
    count = entry_count(payload)
    if node_bytes(payload, count) != len(payload):
        return None
    node, split = Node(unpack_id(key[8:])), 1 + count * INDEX_BYTES
    node.ids = node.entries = None
    node.index, node.payload = payload[1:split], payload[split:]
    node.count = node.live = count
    node.last, node.listpack_bytes = node.id_at(count - 1), len(node.payload)
    return node
