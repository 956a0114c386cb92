"""Fill a group's lanes, a slice at a time, in polls and by the group's timer.

New lanes first get the pending entries. Then come the unseen entries, which no lane has
yet: those that an earlier look-ahead passed over, and then those above the head. A step
raises NotResident before it adds any entry.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from felixresp.engine.changes import ReadAhead
from felixresp.engine.errors import NotResident
from felixresp.engine.groups.applying import apply_read_ahead
from felixresp.engine.groups.cancelling import kept_key
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.lanes.fields import key_of, priority_of
from felixresp.engine.groups.lanes.lanes import Lanes
from felixresp.engine.groups.lanes.limits import SLICES_MAX, DeliveryLimits
from felixresp.engine.groups.lanes.packed import ENTRY_BYTES, QUEUE_BYTES, pack_some
from felixresp.engine.groups.lanes.passed_over import Bits
from felixresp.engine.ids import EntryID
from felixresp.engine.streams.cache import evicted_nodes, require_resident
from felixresp.engine.streams.gaps import entries_read_after, fitting
from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.stream import Stream

_SLICE_BYTES: Final = 4 * 1024 * 1024


def run_due(group: Group, now_ms: int) -> bool:
    """Do a slice of the lanes' background work, and wake the readers whose polls could
    now succeed. Returns whether there was work. Raises NotResident."""
    limits = group.limits
    if limits is None:
        return False

    limits.tick(now_ms)
    has_work = limits.has_work() and not group.ledger.writes_are_barred
    if has_work:
        read_ahead(limits)

    if group.has_refused_poll and (
        not limits.is_blocked() or limits.waits_for_memory()
    ):
        group.ready()
    return has_work or limits.has_due_pauses()


def read_ahead(limits: DeliveryLimits) -> Lanes:
    """Read one slice of entries into the lanes.

    The slice grows, up to a limit, by the number of entries appended since the last
    call, so that producers do not outrun the look-ahead. Raises NotResident.
    """
    group = limits.group
    stream, size = group.stream, group.ledger.lookahead_slice
    lanes = limits.lanes or limits.build_lanes()
    appended = max(stream.entries_added - limits.added_seen, 0)
    budget = size + min(appended, SLICES_MAX * size)

    if lanes.to_pack:
        pack_some(lanes, SLICES_MAX * size)
    if limits.needs_sweep(lanes):
        lanes.sweep(SLICES_MAX * size)

    # Find all entries to read before reading any. If a node must be loaded, the second
    # try then reads the same entries. Pending entries come first.
    ids = _unknown_ids(limits, lanes, budget) if lanes.unread_pending else []
    budget = 0 if len(ids) < len(lanes.unread_pending) else budget - len(ids)
    free_bytes = limits.free_bytes(lanes)
    budget = min(budget, -(-free_bytes // ENTRY_BYTES))
    nodes = _unseen_nodes(group, budget) if budget > 0 else []
    if nodes:
        # Updating entries-read needs the first ID, which may raise NotResident.
        stream.first_id()

    if ids:
        _read_pending(limits, lanes, ids)
    if nodes:
        reader = _SliceReader(limits, lanes, budget, free_bytes)
        if group.passed_over.unseen:
            reader.read_passed_over(nodes)
        if not group.passed_over.unseen:
            paused_before = lanes.paused_adds
            reader.read_new(nodes)
            group.activity.paused_adds += lanes.paused_adds - paused_before

    limits.added_seen = stream.entries_added
    return lanes


def _unknown_ids(limits: DeliveryLimits, lanes: Lanes, count: int) -> list[EntryID]:
    """Return the next pending IDs whose keys must be read. Raises NotResident."""
    stream, ids = limits.group.stream, list(islice(lanes.unread_pending, count))
    del ids[fitting(stream, ids, _SLICE_BYTES)[0] :]
    require_resident(stream, ids)
    return ids


def _read_pending(limits: DeliveryLimits, lanes: Lanes, ids: list[EntryID]) -> None:
    """Read the keys and priorities of pending entries, and add them to their lanes."""
    group = limits.group
    for id_ in ids:
        lanes.unread_pending.popleft()
        if (
            id_ in group.pending
            and id_ not in lanes.in_flight
            and id_ not in lanes.awaiting_redelivery
        ):
            entry = group.stream.entry(id_)
            if entry is None:
                # The entry is deleted, but a job being cancelled still holds its key.
                key = kept_key(group, id_)
            else:
                key = key_of(entry, limits.key_field)
                if priority := priority_of(entry, limits.priority_field):
                    lanes.priorities[id_] = priority
            lanes.hold(group, lanes.lane(key), id_)


def _unseen_nodes(group: Group, count: int) -> list[Node]:
    """Return the nodes with the next ``count`` entries that no lane has yet. Raises
    NotResident."""
    stream, over, head = group.stream, group.passed_over, group.head
    nodes: list[Node] = []
    bytes_left, any_evicted = _SLICE_BYTES, False

    # The nodes with passed-over entries come first, and then those above the head.
    mask_at = over.index_from(over.next_first) if over.unseen else len(over.masks)
    any_above_head = stream.length > group.entries_up_to_head
    node_at = _index_above(stream, head) if any_above_head else -1

    while count > 0 and bytes_left > 0:
        if mask_at < len(over.masks):
            mask = over.masks[mask_at]
            mask_at += 1
            seen_bits = over.next_bit if mask.first == over.next_first else 0
            node, unseen = mask.node, (mask.bits >> seen_bits).bit_count()
        elif 0 <= node_at < len(stream.nodes):
            node = stream.nodes[node_at]
            node_at += 1
            unseen = node.live if node.first > head else 0
        else:
            break

        if node.live and not (nodes and nodes[-1] is node):
            nodes.append(node)
            any_evicted = any_evicted or not node.resident
            # The first node's size does not count: it may have nothing left to read.
            if len(nodes) > 1:
                bytes_left -= node.listpack_bytes
        count -= unseen

    if any_evicted:
        raise NotResident(stream, evicted_nodes(nodes, 2**62, 2**62))
    return nodes


def _index_above(stream: Stream, id_: EntryID) -> int:
    """The index of the first node that ends above ``id_``."""
    if id_ < stream.nodes[0].first:
        return 0
    at = stream.node_index(id_)
    return at if stream.nodes[at].last > id_ else at + 1


class _SliceReader:
    """Reads one slice into the lanes: ``budget`` entries, or fewer if the lanes' memory
    is used up."""

    __slots__ = ("_budget", "_bytes_max", "_lanes", "_limits")

    def __init__(
        self, limits: DeliveryLimits, lanes: Lanes, budget: int, free_bytes: int
    ) -> None:
        self._limits = limits
        self._lanes = lanes
        self._budget = budget
        self._bytes_max = lanes.memory_bytes + free_bytes

    def _is_done(self) -> bool:
        return self._budget <= 0 or self._lanes.memory_bytes >= self._bytes_max

    def read_passed_over(self, nodes: list[Node]) -> None:
        """While the lanes are rebuilt, add the entries that were read ahead before."""
        limits = self._limits
        stream, over = limits.group.stream, limits.group.passed_over
        for node in nodes:
            bits = over.bits_of(node)
            if not bits:
                return

            mask, view = over.of(node.first), stream.view(node)
            start = over.next_bit if node.first == over.next_first else 0
            for position in range(start, bits.bit_length()):
                if bits >> position & 1:
                    if self._is_done():
                        return
                    entry = view.entry(position)
                    priority = priority_of(entry, limits.priority_field)
                    key = key_of(entry, limits.key_field)
                    self._lanes.add(key, priority, mask, position)
                    over.see(mask, position)
                    self._budget -= 1

    def read_new(self, nodes: list[Node]) -> None:
        """Move the head over the next entries, and put the new ones into lanes."""
        group = self._limits.group
        for node in nodes:
            while node.last > group.head:
                if self._is_done():
                    return
                if not self._read_node(group, node):
                    break

    def _read_node(self, group: Group, node: Node) -> bool:
        """Move the head over entries of one node, and add the new ones to lanes.
        Returns False if there was no live entry to move over."""
        limits, lanes = self._limits, self._lanes
        view, any_taken = group.stream.view(node), group.head < group.out_of_order_max
        ids: list[EntryID] = []
        to_add: list[tuple[bytes, int, int]] = []
        bits, free_bytes = 0, self._bytes_max - lanes.memory_bytes

        # Collect the entries first: lanes can refer to them only after the change below
        # has set their bits in the node's mask.
        for position in range(view.position(group.head + 1), node.count):
            if self._budget <= 0 or free_bytes <= 0:
                break
            if node.dead and not view.is_live(position):
                continue
            ids.append(view.ids[position])
            self._budget -= 1
            # An entry that was claimed or finished out of order gets no lane.
            if any_taken and not group.is_new(ids[-1]):
                continue
            entry = view.entry(position)
            key = key_of(entry, limits.key_field)
            to_add.append((key, priority_of(entry, limits.priority_field), position))
            bits |= 1 << position
            free_bytes -= ENTRY_BYTES + QUEUE_BYTES  # At worst it needs a new queue.
        if not ids:
            return False

        masks: Bits = {node.first: bits} if bits else {}
        entries_read = entries_read_after(group, ids)
        up_to_head = group.entries_up_to_head + len(ids)
        change = ReadAhead(group, masks, ids[-1], entries_read, up_to_head)
        apply_read_ahead(group, change)
        group.ledger.changes.append(change)

        if bits:
            mask = group.passed_over.of(node.first)
            for key, priority, position in to_add:
                lanes.add(key, priority, mask, position)
        return True
