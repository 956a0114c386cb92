"""Entries that are gone: what a group skipped, and Redis's ``entries-read`` and lag.

``Group.holes`` counts what was deleted above the head; a hand-out turns it into
``Group.skips``, per entry. Neither is written down: after a restart the count
starts anew.

``entries-read`` says how many entries a group has been through. A hole after the
group's position makes it unknown (None); then it is estimated again from the
stream's counters where they allow it.
"""

from __future__ import annotations

from bisect import bisect_right, insort
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import takewhile
from typing import TYPE_CHECKING

from felixresp.engine.errors import NotResident
from felixresp.engine.ids import MAX_ID, MIN_ID, EntryID
from felixresp.engine.streams.cache import absent

if TYPE_CHECKING:
    from felixresp.engine.groups.group import Group
    from felixresp.engine.streams.nodes import Node
    from felixresp.engine.streams.stream import Stream


_HOLES_MAX = 1024
_NODE_BYTES = 4096  # To open a node takes as long as to read so much more.
_ALL = 2**63


def may_be_gone(stream: Stream, id_: EntryID) -> bool:
    """False where the entry is surely there, without reading its node. The highest
    deleted ID alone does not tell: XSETID may have put it lower."""
    nodes = stream.nodes
    if id_ <= stream.max_deleted_id or not nodes or id_ < nodes[0].first:
        return True
    node = nodes[stream.node_index(id_)]
    return node.dead != 0 or id_ > node.last


def gone_among(stream: Stream, ids: Iterable[EntryID]) -> Mapping[EntryID, None]:
    """Those pending or dead that the stream does not have, ascending. What one node has
    is one step. Raises NotResident."""
    gone: list[EntryID] = []
    unsure: list[tuple[Node, list[EntryID]]] = []
    for node, some in _by_node(stream, sorted(ids)):
        if node is None:
            gone += some
        elif _must_be_read(stream, node, some[0]):
            unsure.append((node, some))
    missing = absent([node for node, _ in unsure], _ALL, _ALL)
    if missing:
        raise NotResident(stream, missing)
    for node, some in unsure:
        view = stream.view(node)
        there = set(view.ids)
        if node.dead:
            there = {id_ for at, id_ in enumerate(view.ids) if view.is_live(at)}
        gone += [id_ for id_ in some if id_ not in there]
    return dict.fromkeys(sorted(gone))


def fitting(
    stream: Stream, ids: Sequence[EntryID], bytes_max: int
) -> tuple[int, list[Node]]:
    """How many of the first of ``ids`` one step may look at, so that it reads about
    ``bytes_max`` of nodes, and which nodes."""
    nodes = stream.nodes
    read: list[Node] = []
    first, last = MAX_ID, MIN_ID  # Those of the node before.
    for count, id_ in enumerate(ids):
        if first <= id_ <= last or not nodes or id_ < nodes[0].first:
            continue
        node = nodes[stream.node_index(id_)]
        first, last = node.first, node.last
        if bytes_max <= 0:
            return count, read
        bytes_max -= node.listpack_bytes + _NODE_BYTES
        read.append(node)
    return len(ids), read


def fitting_to_ask(stream: Stream, ids: list[EntryID], bytes_max: int) -> int:
    """The same for a step that only asks gone_among(); these ``ids`` ascend."""
    count = 0
    for node, some in _by_node(stream, ids):
        if node is not None and _must_be_read(stream, node, some[0]):
            if bytes_max <= 0:
                break
            bytes_max -= node.listpack_bytes + _NODE_BYTES
        count += len(some)
    return count


def _must_be_read(stream: Stream, node: Node, lowest: EntryID) -> bool:
    """To know which of its entries from ``lowest`` on are there."""
    return node.dead != 0 or lowest <= stream.max_deleted_id


def _by_node(
    stream: Stream, ids: list[EntryID]
) -> Iterator[tuple[Node | None, list[EntryID]]]:
    """The ascending IDs with the node that each lies in; None for those in none."""
    nodes, at = stream.nodes, 0
    while at < len(ids):
        id_, start = ids[at], at
        if not nodes or id_ > nodes[-1].last:
            yield None, ids[at:]
            return
        node = nodes[stream.node_index(id_)] if id_ >= nodes[0].first else None
        if node is None or id_ > node.last:
            at += 1
            yield None, [id_]
        else:
            at = bisect_right(ids, node.last, at)
            yield node, ids[start:at]


def note_added(stream: Stream, id_: EntryID) -> None:
    """The new entry may be below a head that XGROUP SETID put beyond the tail.

    No head is above both ``heads_max`` and the last ID, so that entries above are
    not compared with a thousand groups; it is MAX_ID while nobody knows, and MIN_ID
    where all heads are in the stream, as they nearly always are.
    """
    heads_max = MIN_ID
    for group in stream.groups.values():
        if id_ <= group.head:
            heads_max = max(heads_max, group.head)
            group.touch()
            group.count_passed(1)
    stream.heads_max = heads_max


def note_deleted(group: Group, found: Sequence[tuple[EntryID, int]]) -> None:
    """Entries above the head are gone: a hole of one at each, ascending. The group
    skips those that were new to it."""
    group.forget_new()
    if group.head < group.out_of_turn:
        taken = group.pending, group.ahead, group.dead_letters.listed
        found = [hole for hole in found if not any(hole[0] in known for known in taken)]
    if found:
        _note_holes(group, found)


def note_trimmed(group: Group, first: EntryID, last: EntryID, count: int) -> None:
    """As note_deleted(), of so many entries from ``first`` to ``last``."""
    group.forget_new()
    if group.head < group.out_of_turn:
        first = max(first, group.head + 1)
        taken = {id_ for id_ in group.ahead if first <= id_ <= last}
        taken.update(takewhile(last.__ge__, group.pending_from(first)))
        taken.update(letter.id for letter in group.dead_letters.between(first, last))
        count -= len(taken)
    if count > 0:
        _note_holes(group, [(last, count)])


def note_skips(group: Group, ids: Iterable[EntryID]) -> None:
    """Pending entries are gone: the one directly above each says so."""
    above: EntryID | None = MIN_ID
    for id_ in sorted(ids):
        if above is None or above < id_:
            above = next_known(group.stream, id_)
        count = 1 + group.skips.pop(id_, 0)
        if above is None:
            continue
        if above in group.pending:
            group.add_skips(above, count)
        elif above > group.head:
            _note_holes(group, [(above - 1, count)])


def _note_holes(group: Group, found: Sequence[tuple[EntryID, int]]) -> None:
    """So many entries at or below an ID, above the head, were skipped. The IDs
    ascend; there may be many in each of many groups."""
    holes = group.holes
    if holes and found[0] < holes[-1]:
        for hole in found:
            insort(holes, hole)
    else:
        holes += found
    surplus = len(holes) - _HOLES_MAX
    if surplus > 0:  # The lowest holes become one.
        lowest = holes[: surplus + 1]
        holes[: surplus + 1] = [(lowest[-1][0], sum(count for _, count in lowest))]


def next_known(stream: Stream, id_: EntryID) -> EntryID | None:
    """The first live ID above ``id_``; None where there is none, or where its
    node would have to be read for that."""
    nodes = stream.nodes
    if not nodes or id_ >= nodes[-1].last:
        return None
    start = stream.node_index(id_ + 1) if id_ >= nodes[0].first else 0
    for at in range(start, len(nodes)):
        node = nodes[at]
        if id_ >= node.last or not node.live:
            continue
        if id_ < node.first and not node.dead & 1:
            return node.first
        if not node.resident:
            return None
        view = stream.view(node)
        for place in range(view.position(id_ + 1), node.count):
            if view.is_live(place):
                return view.ids[place]
    return None


def entries_read_after(group: Group, ids: Sequence[EntryID]) -> int | None:
    """The counter after ``ids`` were read, ascending and not empty.

    As if they were read one by one: once the counter is known it counts on.
    """
    stream, read = group.stream, group.entries_read
    hole = stream.max_deleted_id
    head = group.head
    if read is not None and _counts_on(hole, head) and head >= stream.first_id():
        return read + len(ids)
    read = estimate(stream, ids[0])
    if read is not None and _counts_on(hole, ids[0]):
        return read + len(ids) - 1
    return estimate(stream, ids[-1])


def _counts_on(hole: EntryID, position: EntryID) -> bool:
    """Whether nothing was deleted beyond the position."""
    return not hole or hole < position


def estimate(stream: Stream, id_: EntryID) -> int | None:
    """How many entries were ever added up to ``id_``; None when unknown."""
    added, last = stream.entries_added, stream.last_id
    if not added:
        return 0
    if id_ == last or (not stream.length and id_ < last):
        return added
    hole, first = stream.max_deleted_id, stream.first_id()
    if id_ > last or (id_ and id_ < hole) or first <= hole or id_ > first:
        return None
    return added - stream.length + (id_ == first)


def redis_lag(group: Group) -> int | None:
    """Redis's lag: entries after the group's position; None when unknown."""
    stream, read = group.stream, group.entries_read
    if not stream.length:
        return 0
    first = stream.first_id()
    if group.head < first and stream.max_deleted_id < first:
        return stream.length
    if read is None or not _counts_on(stream.max_deleted_id, group.head):
        read = estimate(stream, group.head)
    return None if read is None else stream.entries_added - read
