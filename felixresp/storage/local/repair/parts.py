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
# What is lost with a hole in each of these tables, in the report's words. The first
# tables belong to a stream, and those in _STORE_LOSSES to the whole store.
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
    """Repairs the records under each value. Owners must have run before, so that every
    value has its own record."""

    def __init__(self, salvage: Salvage, report: Report, rebuilt: set[bytes]) -> None:
        """The values in ``rebuilt`` may have outdated records of their own."""
        self.gaps = Gaps(StreamGaps)
        self.changed: set[bytes] = set()  # Values that differ from the checkpoint's.
        # By a list's number: its chunks that have lost their payload.
        self.lost_chunks: dict[int, set[int]] = {}
        # By stream: entries that may have been scheduled, and so never delivered.
        self.undelivered: dict[int, list[tuple[EntryID, EntryID]]] = {}

        self._rebuilt = rebuilt
        # By a payload's key: the table that had its record, if that was deleted because
        # the payload is another version of the node.
        self._former_tables: dict[bytes, str] = {}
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
        """Report a finding about the value that owns this key, and mark it changed."""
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
        """Delete the nodes whose payload is missing or does not fit. Yield each as a
        node of the entries that are lost."""
        for key, node in self._nodes(name, prefix):
            payload = self._tables.get(PAYLOADS, key)
            if node_bytes(payload, node.count) == len(payload):
                continue

            self._tables.delete(name, key)
            self.changed.add(prefix)
            if self._report.is_empty:
                self._report.add(DAMAGED, "data.mdb: a node lacks its payload")

            # The payload is another version of this node. _adopt_payload will give it a
            # record, so only the entries after it are lost.
            if other := _node_of(key, payload):
                self._former_tables[key] = name
                node.first, node.live = other.last + 1, node.count - other.count
            if node.live > 0:
                yield node

    def _find_gaps(self, name: str, prefix: bytes, lost: list[Node]) -> Iterator[Gap]:
        """Yield the gaps between the remaining nodes of the table ``name``.

        The ``lost`` nodes are known to be missing. Any other node would have left its
        record or its payload, so it can be missing only where both tables have a hole.
        """
        salvage, remaining = self._salvage, deque(lost)
        is_current = prefix not in salvage.outdated and prefix not in self._rebuilt
        last_id = self._stream(prefix).last_id if is_current else MAX_ID
        never_schedules = not self._may_schedule(prefix)

        low, after = prefix, 0
        # A sentinel node, for the gap after the last real one.
        end = prefix + pack_id(MAX_ID), Node(MAX_ID)
        for key, node in chain(self._nodes(name, prefix), [end]):
            gap, span = Gap.between(after, node.first), Span(low, key)
            known = []
            while remaining and remaining[0].first < node.first:
                known.append(remaining.popleft())

            # Whether nodes may be missing here of which nothing is left.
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

        # Decide between the two tables, by where the record may have been lost and by
        # the entries' due times.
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
        # A rebuilt stream may have lost its due field. Then these entries may have been
        # scheduled after all, and no group has delivered them.
        if may_be_scheduled and key[:8] in self._rebuilt:
            number = int.from_bytes(key[:8], "big")
            self.undelivered.setdefault(number, []).append((node.first, node.last))
        return node

    def _overlaps(self, key: bytes, node: Node) -> bool:
        """Whether the node's IDs overlap those of a node in ``nodes``."""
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
            # Only in a schedule's node is an entry emptied when it leaves.
            if not entry:
                due_ms = NEVER
            elif field:
                with suppress(BadDueTime):
                    due_ms = parse_due(
                        field_value(decode_fields(entry), field), id_ >> 64
                    )
            due_times.append(min(due_ms, NEVER))
        return due_times

    def _drop_references(self, prefix: bytes) -> None:
        """Delete the masks' bits and the idempotent IDs that may refer to lost entries.
        Such an ID would make the server skip, as a duplicate, a job that is added
        again."""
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
        """Recount the list from its chunks, and adopt the payloads without one."""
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
        """Append a chunk to the list for each payload that has lost its record in
        ``chunks``. Return how many elements that adds, and the new ``next_chunk``."""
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
        """Renumber the remaining records in ``deltas``, so that they have no gaps."""
        tables = self._tables
        if body[0] != deltas.LOGGED:
            return body

        _, first, following = deltas.BODY.unpack(body)
        # A rebuilt or outdated record does not tell where the deltas end.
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
