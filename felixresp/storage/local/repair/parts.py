"""Make the records under each value agree again, so that it can be loaded."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, groupby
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
from felixresp.engine.ids import MAX_ID, EntryID
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.payload.packing import pack_id, unpack_id
from felixresp.engine.scheduling.admission import parse_due
from felixresp.engine.scheduling.schedule import pack_due_times
from felixresp.engine.streams.nodes import INDEX_BYTES, Node, View, decode_fields
from felixresp.engine.streams.snapshots import NodeSnapshot
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.stream_settings import field_value
from felixresp.engine.strings.string_value import String
from felixresp.storage.checkpoint.value_rows import decode_value
from felixresp.storage.formats import records, schedule_codec
from felixresp.storage.local.lmdb_tables import PAYLOADS
from felixresp.storage.local.repair.gaps import Gap, Gaps, StreamGaps
from felixresp.storage.local.repair.owners import describe, type_of
from felixresp.storage.local.repair.pages.payloads import (
    element_sizes,
    entry_count,
    node_bytes,
)
from felixresp.storage.local.repair.pages.salvage import Salvage, Span
from felixresp.storage.local.repair.report import (
    DAMAGED,
    DROPPED,
    REBUILT,
    Progress,
    Report,
    name_range,
)

_NODE_TABLES = "nodes", "schedule"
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

    def __init__(self, salvage: Salvage, report: Report, rebuilt: set[bytes]) -> None:
        """The values in ``rebuilt`` may have outdated records of their own."""
        self.gaps = Gaps(StreamGaps)
        self.changed: set[bytes] = set()  # Values that differ from the checkpoint's.
        self.lost_chunks: dict[int, set[int]] = {}  # Those without payload, by list.
        # By stream: entries that may have been scheduled, and so never delivered.
        self.undelivered: dict[int, list[tuple[EntryID, EntryID]]] = {}
        self._rebuilt = rebuilt
        self._former_tables: dict[
            bytes, str
        ] = {}  # The tables of outdated payloads' records.
        self._salvage = salvage
        self._tables = salvage.tables
        self._report = report
        self._keyspace = Keyspace(Settings())

    def repair(self, progress: Progress) -> None:
        for key in self._tables.under("values"):
            progress("keys checked")
            record = self._tables.get("values", key)
            cls, body = type_of(record), records.value_body(record)
            if key in self._salvage.outdated:
                self._note(REBUILT, key, "it was read from pages that may be outdated")
            if cls is Stream:
                self._repair_stream(key)
            elif cls is not String:
                repair = self._repair_list if cls is ListValue else self._repair_deltas
                if (new := repair(key, body)) != body:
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

    def _repair_stream(self, prefix: bytes) -> None:
        tables = self._tables
        lost = {name: [*self._drop_unreadable(name, prefix)] for name in _NODE_TABLES}
        for found in _runs(map(self._adopt_payload, tables.under(PAYLOADS, prefix))):
            self._note(
                REBUILT, prefix, f"entries {found}, with any that had been deleted"
            )
        if any(lost.values()) or self._has_hole(PAYLOADS, prefix):
            gaps = self.gaps[int.from_bytes(prefix, "big")]
            gaps.entries = [*self._find_gaps("nodes", prefix, lost["nodes"])]
            if lost["schedule"] or self._may_schedule(prefix):
                gaps.scheduled = [
                    *self._find_gaps("schedule", prefix, lost["schedule"])
                ]
            if gaps.entries or gaps.scheduled:
                self.changed.add(prefix)
        for name, what in _STREAM_LOSSES.items():
            if self._has_hole(name, prefix):
                self._note(DROPPED, prefix, f"perhaps {what}")
        if prefix in self.changed:
            self._drop_references(prefix)

    def _stream(self, prefix: bytes) -> Stream:
        """The stream as its own record has it, without nodes."""
        sealed = records.seal(prefix, self._tables.get("values", prefix))
        return cast("Stream", decode_value(self._keyspace, prefix, sealed))

    def _may_schedule(self, prefix: bytes) -> bool:
        has_field = prefix in self._rebuilt or self._stream(prefix).settings.due_field
        return bool(has_field) or any(self._tables.under("schedule", prefix))

    def _nodes(self, name: str, prefix: bytes) -> Iterator[tuple[bytes, Node]]:
        for key in self._tables.under(name, prefix):
            data = self._tables.get(name, key)
            if name == "nodes":
                yield key, records.decode_node(key[8:], data)
            else:
                yield key, schedule_codec.decode_page(key[8:], data).node

    def _drop_unreadable(self, name: str, prefix: bytes) -> Iterator[Node]:
        """Delete the nodes that lack their payload. Yield what each has lost."""
        for key, node in self._nodes(name, prefix):
            payload = self._tables.get(PAYLOADS, key)
            if node_bytes(payload, node.count) == len(payload):
                continue
            self._tables.delete(name, key)
            self.changed.add(prefix)
            if self._report.is_empty:
                self._report.add(DAMAGED, "data.mdb: a node lacks its payload")
            if other := _node_of(key, payload):  # Another version, which is adopted.
                self._former_tables[key] = name
                node.first, node.live = other.last + 1, node.count - other.count
            if node.live > 0:
                yield node

    def _find_gaps(self, name: str, prefix: bytes, lost: list[Node]) -> Iterator[Gap]:
        """Look between the nodes that are left. Either of a lost node's two records
        tells of it, so only a hole in both tables hides one."""
        salvage, remaining = self._salvage, deque(lost)
        is_current = prefix not in salvage.outdated and prefix not in self._rebuilt
        last_id = self._stream(prefix).last_id if is_current else MAX_ID
        never_schedules = not self._may_schedule(prefix)
        low, after = prefix, 0
        end = prefix + pack_id(MAX_ID), Node(MAX_ID)
        for key, node in chain(self._nodes(name, prefix), [end]):
            gap, span = Gap.between(after, node.first), Span(low, key)
            known = []
            while remaining and remaining[0].first < node.first:
                known.append(remaining.popleft())
            may_hide = (
                after < last_id
                and salvage.may_lack_between(name, span, by_orphans=True)
                and salvage.may_lack_between(PAYLOADS, span, by_orphans=never_schedules)
            )
            if known and is_current and not may_hide:
                gap.first, gap.last = known[0].first, known[-1].last
                gap.count = sum(each.live for each in known)
            if (known or may_hide) and not gap.is_empty:
                yield gap
            low, after = key, node.last

    def _adopt_payload(self, key: bytes) -> Node | None:
        """Give a payload its record in ``nodes`` or ``schedule``, if it has none."""
        tables, salvage = self._tables, self._salvage
        if tables.get("nodes", key) or tables.get("schedule", key):
            return None
        if (node := _node_of(key, tables.get(PAYLOADS, key))) is None:
            tables.delete(PAYLOADS, key)
            return None
        due_times = self._due_times(key[:8], node)
        if former_table := self._former_tables.pop(key, ""):
            may_be_scheduled = seems_scheduled = former_table == "schedule"
        else:
            may_be_scheduled = salvage.may_lack("schedule", key)
            seems_scheduled = all(due_times) or not salvage.may_lack("nodes", key)
        is_scheduled = (may_be_scheduled and seems_scheduled) or NEVER in due_times
        if is_scheduled or self._overlaps(key, node):
            packed = pack_due_times(due or 1 for due in due_times)
            page = schedule_codec.encode_page(node.last, node.listpack_bytes, packed)
            tables.put("schedule", key, page)
            return node
        tables.put("nodes", key, records.encode_node(NodeSnapshot.of(node)))
        if may_be_scheduled and key[:8] in self._rebuilt:  # Its due field may be lost.
            number = int.from_bytes(key[:8], "big")
            self.undelivered.setdefault(number, []).append((node.first, node.last))
        return node

    def _overlaps(self, key: bytes, node: Node) -> bool:
        below = self._tables.key_below("nodes", key[:8] + node.last.to_bytes(16, "big"))
        if not below.startswith(key[:8]):
            return False
        previous = records.decode_node(below[8:], self._tables.get("nodes", below))
        return previous.last >= node.first

    def _due_times(self, prefix: bytes, node: Node) -> list[int]:
        """Return the entries' times by their due field; 0 for those due at once."""
        field = self._stream(prefix).settings.due_field
        view, due_times = View(node), []
        for at, id_ in enumerate(view.ids):
            entry, due_ms = view.entry(at), 0
            if not entry:  # Only a schedule empties the entries that have left.
                due_ms = NEVER
            elif field:
                with suppress(BadDueTime):
                    due_ms = parse_due(
                        field_value(decode_fields(entry), field), id_ >> 64
                    )
            due_times.append(min(due_ms, NEVER))
        return due_times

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
            may_be_lost = self._salvage.may_lack(PAYLOADS, place)
            if may_be_lost or not tables.get("producers", prefix):
                tables.delete("iids", key)

    # --- collections; each returns the new body of the value's record

    def _repair_list(self, prefix: bytes, body: bytes) -> bytes:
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
        adopted, next_chunk = self._adopt_chunks(prefix, position, next_chunk)
        if self._has_hole("chunks", prefix) and self._has_hole(PAYLOADS, prefix):
            self._note(DROPPED, prefix, "perhaps elements")
        length += adopted
        if stored_length and length != stored_length:
            kind = DROPPED if length < stored_length else REBUILT
            text = f"it has {length} elements instead of {stored_length}"
            self._note(kind, prefix, text)
        return CHUNKED_BODY.pack(CHUNKED, length, next_chunk, in_head) + ends

    def _adopt_chunks(
        self, prefix: bytes, last_position: int, next_chunk: int
    ) -> tuple[int, int]:
        """Give each of the list's payloads that lacks a record in ``chunks`` one, after
        the last chunk. Return how many elements they have, and the new ``next_chunk``.
        """
        tables, adopted = self._tables, 0
        for key in tables.under(PAYLOADS, prefix):
            if not tables.get("chunks", key):
                sizes = element_sizes(tables.get(PAYLOADS, key))
                adopted += len(sizes)
                row = CHUNK_RECORD.pack(last_position + adopted, len(sizes), sum(sizes))
                tables.put("chunks", key, records.encode_row(row))
                next_chunk = max(next_chunk, unpack_id(key[8:]) + 1)
        if adopted:
            text = (
                f"{adopted} elements may be out of order, or have been removed before"
            )
            self._note(REBUILT, prefix, text)
        return adopted, next_chunk

    def _repair_deltas(self, prefix: bytes, body: bytes) -> bytes:
        """Number the remaining edits without gaps."""
        tables = self._tables
        if body[0] != deltas.LOGGED:
            return body
        _, first, following = deltas.BODY.unpack(body)
        takes_all = not following or prefix in self._salvage.outdated
        number = first
        for key in tables.under("deltas", prefix):
            old_number = int.from_bytes(key[8:], "big")
            if old_number < first or (old_number >= following and not takes_all):
                continue
            if old_number != number:
                new_key = prefix + records.stream_key(number)
                tables.put("deltas", new_key, tables.get("deltas", key))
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
