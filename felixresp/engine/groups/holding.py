"""``MAXLEN ~`` without a policy or a retention waits for groups in mode lease.

A group *holds* the stream nodes from its oldest unfinished job on. The trim removes
such a node only if TRIM_HELD_MAX entries beyond MAXLEN remain. Nothing here reads from
disk: a group's cursor stays in memory when the group is evicted.
"""

from __future__ import annotations

from typing import Final

from felixresp.engine.groups.group import Group
from felixresp.engine.ids import MAX_ID, EntryID
from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.trimming import Trim, has_auto_retention, spared_nodes

# A trim to fewer entries is meant to purge the stream, or to drop stale entries.
WAITING_MAXLEN_MIN: Final = 1000


def wait_for_groups(stream: Stream, trim: Trim) -> None:
    """Tell the trim up to which ID the groups have finished, if it is one that waits.
    The stream remembers the slowest group."""
    length_max, group, node = trim.length_max or 0, None, None
    if trim.held_max and has_auto_retention(stream, stream.ledger.settings):
        node = _first_surplus_node(stream, length_max)
    if node is not None:
        # One group that holds the first node is enough, so the others are asked only
        # once it has finished that node.
        group = known_holder(stream, node) or _slowest_group(stream, node)

    if node is None or group is None:
        stream.trim_waits_for, trim.finished_until = None, MAX_ID
    else:
        stream.trim_waits_for = group.name, length_max
        trim.finished_until = _finished_until(group, node)


def known_holder(stream: Stream, node: Node) -> Group | None:
    """Return the group that was the slowest at the last trim, if it holds the node."""
    waits_for = stream.trim_waits_for
    group = None if waits_for is None else stream.groups.get(waits_for[0])
    return group if group is not None and _holds(group, node) else None


def count_held(group: Group) -> int:
    """Count the entries beyond MAXLEN that the stream keeps for this group."""
    stream = group.stream
    if stream.trim_waits_for is None:
        return 0

    length_max = stream.trim_waits_for[1]
    node = _first_surplus_node(stream, length_max)
    if node is None or not _holds(group, node):
        return 0
    return stream.length - spared_nodes(stream).live - length_max


def _first_surplus_node(stream: Stream, length_max: int) -> Node | None:
    """Return the first node beyond the dead letters that trims have kept, if MAXLEN
    allows its removal."""
    spared, nodes = spared_nodes(stream), stream.padded_nodes
    at, surplus = stream.padding + spared.count, stream.length - length_max
    is_surplus = at < len(nodes) and surplus - spared.live >= nodes[at].live
    return nodes[at] if is_surplus else None


def _holds(group: Group, node: Node) -> bool:
    stream = group.stream
    return (
        group.mode.leases
        and _finished_until(group, node) < node.last
        and has_auto_retention(stream, stream.ledger.settings)
    )


def _slowest_group(stream: Stream, node: Node) -> Group | None:
    """Return the group in mode lease whose unfinished jobs begin first."""
    slowest, lowest_id = None, MAX_ID
    for group in stream.groups.values():
        # Fast path for many groups: most have no pending job below their cursor.
        cursor_suffices = group.resident and not group.pending_below_cursor
        if cursor_suffices and group.cursor >= lowest_id:
            continue
        if group.mode.leases and (id_ := _finished_until(group, node)) < lowest_id:
            slowest, lowest_id = group, id_
    return slowest


def _finished_until(group: Group, node: Node) -> EntryID:
    """Return the ID up to which the group has finished the entries from the node on.

    That is its cursor, unless an older job is pending again, as after a redrive or
    ``felixresp copy``.
    """
    oldest = 0
    if group.evicted_counts is not None:
        oldest = group.evicted_counts.oldest
    elif group.pending_below_cursor:
        oldest = next(group.pending_from(node.first), 0)
    return min(group.cursor, oldest - 1) if oldest else group.cursor
