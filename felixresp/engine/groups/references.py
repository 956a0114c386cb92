"""Delete entries that groups may reference: Redis's KEEPREF, DELREF and ACKED.

A group needs an entry that is in its PEL or its dead-letter queue (DLQ), or that it has
not yet read. KEEPREF leaves the groups alone, DELREF removes the entry from them too,
and ACKED deletes only entries that no group needs. Retention QUEUE is a continual XTRIM
ACKED. To *thin* a stream node is to remove its unneeded entries and keep the others.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Container, Iterable, Sequence
from operator import attrgetter

from felixresp.engine.changes import Discarded, Thinned
from felixresp.engine.groups.cancelling import cancel_of, keep_claims
from felixresp.engine.groups.consumers.progress import note_deletion
from felixresp.engine.groups.dlq.dead_letters import finish_deleted_and_dead
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.settle import acked
from felixresp.engine.groups.stats.trim_losses import trim_below
from felixresp.engine.ids import MAX_ID, MIN_ID, EntryID
from felixresp.engine.streams.cache import require_resident
from felixresp.engine.streams.gaps import deleted_among
from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.releases import Releases
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.trimming import Trim, lose, trim_end

KEEPREF, DELREF, ACKED = POLICIES = b"KEEPREF", b"DELREF", b"ACKED"
ABSENT, DELETED, KEPT = -1, 1, 2  # Redis's per-ID result codes.

_TRIM_ALL = Trim(0, MIN_ID, whole=False, limit=0)
# The limits for one call of sweep_queue(), so that other clients do not wait long.
_SWEEP_WORK = 20  # The stream nodes that it thins, times the number of groups.
_SWEEP_NODES = 2000  # The nodes that it drops whole from the start of the stream.

# Key functions for stream nodes. attrgetter runs in C, so it is faster than a lambda.
_last, _live = attrgetter("last"), attrgetter("live")


def delete(stream: Stream, ids: Sequence[EntryID], policy: bytes) -> Sequence[int]:
    """XDELEX: return a result code for each ID. Raises NotResident."""
    if policy == DELREF:
        stream.resident_groups()
    require_resident(stream, ids)
    deletable = _unneeded(stream, ids) if policy == ACKED else set(ids)
    return _delete_entries(stream, ids, deletable, policy)


def delete_undelivered(
    group: Group, ids: Sequence[EntryID], policy: bytes
) -> Sequence[int]:
    """XDELEX UNDELIVERED: like delete(), but keep what the group has handed out."""
    stream, letters = group.stream, group.dead_letters.listed
    require_resident(stream, ids)
    delivered = {
        id_
        for id_ in ids
        if id_ in group.pending
        or id_ in letters
        or (stream.contains(id_) and not group.is_new(id_))
    }
    delivered -= {id_ for id_ in delivered if group.is_unstarted(id_)}
    codes = iter(delete(stream, [id_ for id_ in ids if id_ not in delivered], policy))
    return [KEPT if id_ in delivered else next(codes) for id_ in ids]


def _delete_entries(
    stream: Stream, ids: Sequence[EntryID], deletable: set[EntryID], policy: bytes
) -> Sequence[int]:
    """Delete those of ``ids`` that are ``deletable``, and cancel those that are tickets
    of scheduled entries. Returns a result code for each ID."""
    needed = set(ids) - deletable
    unneeded = (id_ for id_ in dict.fromkeys(ids) if id_ not in needed)
    deleted = {id_: DELETED for id_ in unneeded if stream.contains(id_)}

    if policy == DELREF:
        for group in stream.groups.values():
            keep_claims(group, _among(group.pending, deleted), stream.ledger.now_ms)
    tickets = stream.remove_and_cancel(tuple(deleted), ids)
    if deleted:
        note_deletion(stream, list(deleted))
    if tickets:
        deleted.update(dict.fromkeys(tickets, DELETED))
        needed -= set(tickets)

    if policy == DELREF:
        drop(stream, ids)
    return [KEPT if id_ in needed else deleted.pop(id_, ABSENT) for id_ in ids]


def ack_and_delete(
    group: Group, ids: Sequence[EntryID], policy: bytes
) -> Sequence[int]:
    """XACKDEL: return a result code for each ID: ABSENT if there was nothing to ack,
    and DELETED even if the entry was already gone. Raises NotResident."""
    stream = group.stream
    if policy == DELREF:
        stream.resident_groups()
    # Load the entries now, because NotResident must not be raised after the ack.
    require_resident(stream, ids)
    # Ask only the other groups for now: this group's answer changes with the ack.
    deletable = _unneeded(stream, ids, group) if policy == ACKED else set(ids)

    settled = acked(group, list(ids))
    if policy == ACKED:
        deletable = _unneeded_by(group, deletable, max(ids, default=0))
    codes = _delete_entries(stream, settled, deletable, policy)

    results = {
        id_: DELETED if code == ABSENT else code
        for id_, code in zip(settled, codes, strict=True)
    }
    return [results.pop(id_, ABSENT) for id_ in ids]


def drop(stream: Stream, ids: Iterable[EntryID]) -> None:
    """DELREF: remove these entries from the PEL and the DLQ of every group. The
    claim of a cancelling job stays."""
    unique = sorted(set(ids))
    for group in stream.groups.values():
        pending = _among(group.pending, unique)
        finish_deleted_and_dead(
            group, [id_ for id_ in pending if not cancel_of(group, id_)], ()
        )
        letters = _among(group.dead_letters.listed, unique)
        if letters:
            group.record(Discarded(group, tuple(letters)))


def referenced_below(stream: Stream, before: EntryID) -> Sequence[EntryID]:
    """The pending and dead-lettered IDs that a trim up to ``before`` may affect.

    Raises NotResident.
    """
    first, found = stream.first_id(), set[EntryID]()
    for group in stream.resident_groups():
        for id_ in group.pending_from(first):
            if id_ >= before:
                break
            found.add(id_)
        letters = group.dead_letters.between(first, before - 1)
        found.update(letter.id for letter in letters)

    return sorted(found)


def present(stream: Stream, ids: Sequence[EntryID]) -> Sequence[EntryID]:
    """The IDs whose entries are still in the stream. Raises NotResident."""
    deleted = deleted_among(stream, ids)
    return [id_ for id_ in ids if id_ not in deleted]


def trim(stream: Stream, wanted: Trim) -> int:
    """Trim regardless of groups; return the number removed. Raises NotResident."""
    return trim_below(stream, trim_end(stream, wanted))


def trim_unneeded(
    stream: Stream, trim: Trim, until: EntryID = MAX_ID
) -> tuple[int, EntryID | None]:
    """The first phase of XTRIM ACKED: trim the start of the stream.

    It stops before the first node with an entry that a group needs, and at ``until``.
    The nodes that it drops whole are not read. Returns the number of entries removed,
    and the ID at which thin() continues. Raises NotResident.
    """
    lowest_needed = MAX_ID
    for group in stream.resident_groups():
        lowest_needed = min(lowest_needed, _lowest_needed(group))
        if not stream.nodes or lowest_needed <= stream.nodes[0].last:
            break  # The first node is needed, so other groups cannot change the result.

    # Find the first node that has to stay. thin() continues in that node.
    at = bisect_left(stream.nodes, lowest_needed, key=_last)
    while at < len(stream.nodes) and not stream.nodes[at].live:
        at += 1
    stop = stream.nodes[at].first if at < len(stream.nodes) else MAX_ID

    before = trim_end(stream, trim, min(stop, until))
    return stream.trim_below(before), before


def thin(
    stream: Stream, trim: Trim, start: EntryID, removed: int
) -> tuple[int, EntryID | None]:
    """The second phase of XTRIM ACKED: remove the unneeded entries of one node, from
    ``start`` on. ``removed`` is the number removed so far.

    Returns the number removed and where to continue, or None at the end. Raises
    NotResident.
    """
    groups = stream.resident_groups()
    releases = stream.releases = stream.releases or Releases(stream)
    read_until = _read_by_all_until(groups)
    node = _node_to_thin(releases, trim, start, removed, read_until)
    if node is None or node.first > read_until:
        return 0, None

    ids, last = _candidates_in(stream, node, groups), node.last
    deletable = trim.surplus(sorted(_unneeded(stream, ids)), stream.length)
    takes_whole_node = trim.takes(node, stream.length, removed)

    if deletable:
        # Only the trim's first removal has an event.
        event = b"" if removed else b"xtrim"
        change = Thinned(stream, tuple(deletable), event)
        stream.apply_thinned(change)
        stream.ledger.changes.append(change)
    if takes_whole_node and not node.live:
        lose(stream, node)

    # As in Redis, stop at a node that cannot be trimmed entirely.
    if not takes_whole_node:
        return len(deletable), None
    releases.check_off(last, node.live)
    return len(deletable), last + 1


def sweep_queue(releases: Releases, now_ms: int) -> int:
    """Retention QUEUE: delete some unneeded entries, and schedule a sweep for the rest.

    Returns the work done, in stream nodes. Raises NotResident.
    """
    stream = releases.stream
    # While writes are paused or refused, delete nothing, and try again a little later.
    if stream.ledger.writes_are_barred:
        releases.rest(now_ms)
        releases.wake()
        return 0

    # Keep the sweep due, in case this call does not finish it.
    releases.sweep_at(now_ms)

    nodes = stream.nodes
    until = nodes[_SWEEP_NODES].first if len(nodes) > _SWEEP_NODES else MAX_ID
    removed, position = (
        trim_unneeded(stream, _TRIM_ALL, until) if stream.groups else (0, None)
    )
    if stream.nodes and stream.nodes[0].first == until:
        return _SWEEP_NODES

    work = 0
    while position is not None and work < _SWEEP_WORK:
        thinned, position = thin(stream, _TRIM_ALL, position, removed)
        removed, work = removed + thinned, work + len(stream.groups)
    if position is None:
        releases.rest(now_ms)
    return work


def _read_by_all_until(groups: list[Group]) -> EntryID:
    """The ID above which some group has read nothing, and so needs every entry."""
    read_until = MAX_ID
    for group in groups:
        if group.head < read_until:
            read_until = min(read_until, max(group.head, group.out_of_order_max))
    return read_until


def _candidates_in(stream: Stream, node: Node, groups: list[Group]) -> list[EntryID]:
    """The IDs of the node's entries, without those that are deleted or still wait in a
    group's look-ahead. Raises NotResident."""
    view, left_out = stream.view(node), node.dead
    for group in groups:  # One bit mask per group is cheaper than a check of each ID.
        if group.passed_over.count:
            left_out |= group.passed_over.bits_of(node)
    return [view.ids[i] for i in range(node.count) if not left_out >> i & 1]


def _node_to_thin(
    releases: Releases, trim: Trim, start: EntryID, removed: int, read_until: EntryID
) -> Node | None:
    """The first node from ``start`` on that may contain unneeded entries."""
    nodes, length = releases.stream.nodes, releases.stream.length
    first = bisect_left(nodes, start, key=_last)
    at = max(first, bisect_left(nodes, releases.first_from(start), key=_last))

    # Skip the nodes whose entries all wait in a look-ahead. Do so only from a node that
    # no trim has checked yet, or the same nodes would be skipped over and over.
    if at < len(nodes) and nodes[at].last >= releases.checked_until:
        at = _skip_passed_over(releases, at, read_until)
    if at == len(nodes) or not trim.touches(nodes[at], length, removed):
        return None

    # As in Redis, the trim ends at a node with more entries than MAXLEN or LIMIT lets
    # it remove, even if it is one of the skipped nodes[first:at]. None of those has
    # more than ``node_live_max`` entries, so try that bound before looking at each.
    may_stop = at > first and not trim.allows(releases.node_live_max, length, removed)
    if may_stop and not trim.allows(max(map(_live, nodes[first:at])), length, removed):
        return None
    return nodes[at]


def _skip_passed_over(releases: Releases, at: int, read_until: EntryID) -> int:
    """Skip the nodes whose entries all still wait in a group's look-ahead.

    Starts at index ``at``, marks the skipped nodes as checked, and returns the next
    index. Some group needs everything above ``read_until`` anyway.
    """
    nodes, start = releases.stream.nodes, at
    for group in releases.stream.groups.values():
        if group.passed_over.count:
            at = group.passed_over.skip_whole(nodes, at, read_until)
    if at > start:
        releases.check_off(nodes[at - 1].last, max(map(_live, nodes[start:at])))
    return at


def _unneeded(
    stream: Stream, ids: Sequence[EntryID], ignored: Group | None = None
) -> set[EntryID]:
    """The subset of ``ids`` that no group needs, whether or not they exist.

    The search begins with the group that ended the last search by needing all the
    remaining IDs. So while the groups acknowledge an entry one by one, in any order,
    each is asked only a few times. Raises NotResident.
    """
    deletable, last = set(ids), max(ids, default=0)
    groups = list(stream.groups.values())
    for step in range(len(groups)):
        at = (stream.slow_group + step) % len(groups)
        group = groups[at]
        if not group.resident:
            stream.resident_groups()  # Raises, to load all evicted groups at once.
        group.recently_used = True

        if group is not ignored:
            deletable = _unneeded_by(group, deletable, last)
        if not deletable:
            stream.slow_group = at
            break
    return deletable


def _unneeded_by(group: Group, ids: set[EntryID], last: EntryID) -> set[EntryID]:
    """The subset of ``ids`` that this group does not need. No ID is above ``last``."""
    if group.pending:
        ids = ids.difference(_among(group.pending, ids))
    if group.dead_letters.listed:
        ids = ids.difference(_among(group.dead_letters.listed, ids))
    if group.passed_over.count:
        ids = {id_ for id_ in ids if not group.passed_over.holds(group.stream, id_)}

    if last > group.head:
        # In mode redis, an entry above the head is new even if it was finished before.
        leases = group.mode.leases
        ids = {
            id_
            for id_ in ids
            if id_ <= group.head or (leases and id_ in group.finished_above_head)
        }
    return ids


def _among(known: Container[EntryID], ids: Iterable[EntryID]) -> Sequence[EntryID]:
    """The IDs that are in ``known``. A set operation might iterate over ``known``,
    which is slow for a dict that was once large."""
    return list(filter(known.__contains__, ids))


def _lowest_needed(group: Group) -> EntryID:
    """A lower bound for the IDs that the group needs."""
    passed_over = group.passed_over
    lowest = passed_over.masks[0].first if passed_over.count else group.head + 1
    if group.pending:
        lowest = min(lowest, next(group.pending_from(), MAX_ID))
    if group.dead_letters.listed:
        for letter in group.dead_letters.between(MIN_ID, lowest):
            return letter.id
    return lowest
