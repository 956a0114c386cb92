"""A trim without a policy, by XTRIM or XADD: spare, that is keep, the dead letters.

Without its entry, a dead letter can be neither read nor redriven. A redriven one is
kept until it is finished.

The trim ends where it would if nothing had ever been spared, and removes all other
entries below that point. The next trim continues above ``Stream.spared_until``. Below
that ID, it looks only at entries that groups have stopped needing since.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from functools import partial
from itertools import accumulate, takewhile
from operator import attrgetter
from typing import Any

from felixresp.engine.errors import NotResident
from felixresp.engine.groups.dlq.dead_letters import ids_of
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.stats.trim_losses import losses_in, trim_below
from felixresp.engine.ids import EntryID
from felixresp.engine.rates import MINUTE_MS
from felixresp.engine.streams.cache import require_resident
from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.releases import Releases, Spared
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.trimming import (
    Trim,
    count_spared,
    drop_nodes,
    has_spared,
    mark_spared_below,
    trim_end_beyond_spared,
)

# When a stream node must be loaded, so are the nodes of this many further dead letters.
_READ_AHEAD = 256
_last, _live = attrgetter("last"), attrgetter("live")

# Calls a function. If that raises NotResident, loads what is missing and calls it
# again.
AtOnce = Callable[[Callable[[], Any]], Any]


def may_spare(stream: Stream) -> bool:
    """Whether a trim may have entries to spare. If not, a plain trim does the same."""
    return bool(stream.spared_until) or any(
        map(_may_have_letters, stream.groups.values())
    )


class SparingTrim:
    """One trim that keeps dead letters. It reads only the stream nodes of which it
    keeps a part."""

    def __init__(
        self, stream: Stream, trim: Trim, at_once: AtOnce, nodes_max: int
    ) -> None:
        """Raises NotResident; run() does not.

        The trim reads at most ``nodes_max`` stream nodes, and leaves the rest to later
        trims. But an exact trim always reaches its threshold.
        """
        self._stream, self._at_once = stream, at_once
        self._is_exact, self._nodes_left = not trim.whole, nodes_max
        self._groups = list(filter(_may_have_letters, stream.groups.values()))
        if missing := [group for group in self._groups if not group.resident]:
            raise NotResident(stream, (), missing)
        for group in self._groups:
            group.recently_used = True

        # The trim covers the IDs in [_start, _before), and removes at most _limit
        # entries.
        self._had_spared = has_spared(stream)
        self._start = stream.spared_until + 1 if self._had_spared else stream.first_id()
        self._before = min(trim_end_beyond_spared(stream, trim), stream.last_id + 1)
        self._limit = trim.limit if trim.whole and trim.limit else stream.length
        self._removed = 0

    def run(self, now_ms: int, command: str) -> int:
        """Trim, and return the number removed. ``command`` is for the log."""
        stream, start, before = self._stream, self._start, self._before
        letters = self._letters(start, before)
        first = next(filter(self._has_entry, letters), before)

        # If nothing was spared before, a plain trim will do up to the first dead
        # letter.
        if not self._had_spared:
            self._removed = int(self._at_once(partial(trim_below, stream, first)))
            if first == before:
                return self._removed

        releases = stream.releases = stream.releases or Releases(stream)
        spared = releases.spared = releases.spared or Spared(stream)
        reached = self._remove_range(start, before, letters, is_exact=self._is_exact)
        mark_spared_below(stream, before if self._nodes_left > 0 else reached)
        self._remove_released(spared, min(start, before))
        if spared.checked_until >= start:
            spared.checked_until = stream.spared_until + 1

        # Log that more dead letters were kept, but at most once a minute.
        spared.has_news |= first < before
        if spared.has_news and now_ms >= spared.quiet_until_ms:
            spared.has_news, spared.quiet_until_ms = False, now_ms + MINUTE_MS
            self._log_spared(command)
        return self._removed

    def _letters(self, start: EntryID, before: EntryID) -> list[EntryID]:
        """The IDs of the dead letters to spare in [start, before), ascending. Some of
        their entries may have been deleted."""
        found: set[EntryID] = set()
        for group in self._groups:
            letters = list(group.dead_letters.between(start, before - 1))
            if redriven := group.dead_letters.redriven:
                pending = takewhile(before.__gt__, group.pending_from(start))
                letters += [redriven[id_] for id_ in pending if id_ in redriven]
            found.update(ids_of(letters))
        return sorted(found)

    def _has_entry(self, id_: EntryID) -> bool:
        return bool(self._at_once(partial(self._stream.contains, id_)))

    def _remove_released(self, spared: Spared, before: EntryID) -> None:
        """Remove the entries that earlier trims spared, but that are no longer dead
        letters."""
        nodes = self._stream.nodes
        while (start := spared.first_from(0)) < before and self._may_go_on():
            stop, at = before, bisect_left(nodes, start, key=_last)
            # If ``start`` is a single released entry, look only at its stream node.
            if start < spared.checked_until and at < len(nodes):
                start, stop = nodes[at].first, min(nodes[at].last + 1, before)
            elif self._nodes_left < len(nodes) - at:
                # List no more dead letters than this trim can get to.
                stop = min(nodes[at + self._nodes_left].first, before)
            reached = self._remove_range(start, stop, self._letters(start, stop))
            spared.check_off(reached - 1, 0)

    def _may_go_on(self) -> bool:
        return self._removed < self._limit and self._nodes_left > 0

    def _remove_range(
        self,
        start: EntryID,
        before: EntryID,
        letters: Sequence[EntryID],
        *,
        is_exact: bool = False,
    ) -> EntryID:
        """Remove the entries in [start, before) except ``letters``. Returns the ID at
        which it stopped, which is below ``before`` if it has reached a limit."""
        losses = losses_in(self._stream, start, before)
        while start < before and (is_exact or self._may_go_on()):
            start = self._at_once(partial(self._remove_next, start, before, letters))
            self._nodes_left -= 1
        for loss in losses:
            loss.log()
        return min(start, before)

    def _remove_next(
        self, start: EntryID, before: EntryID, letters: Sequence[EntryID]
    ) -> EntryID:
        """Drop the whole nodes before the next dead letter, or else remove entries from
        one node. Returns the ID at which to continue. Raises NotResident."""
        stream, nodes = self._stream, self._stream.nodes
        at = bisect_left(nodes, start, key=_last)
        if at == len(nodes) or nodes[at].first >= before:
            return before
        node = nodes[at]
        low, high = bisect_left(letters, node.first), bisect_right(letters, node.last)

        if start <= node.first:
            stop = letters[low] if low < len(letters) else before
            if run := self._drop_run(
                nodes[at : bisect_left(nodes, stop, at, key=_last)]
            ):
                return run[-1].last + 1

        reached = node.last + 1
        # Do not read a node that has only dead letters, as most do after an outage.
        if high - low != node.count:
            if not node.resident:
                ahead = letters[high : high + _READ_AHEAD]
                require_resident(stream, [node.first, *ahead])
            reached = self._thin_node(node, start, before, set(letters[low:high]))

        # Evict the node now: the cache does not shrink by itself during a command.
        if at and node.last < before:
            stream.ledger.cache.evict(node)
        return reached

    def _drop_run(self, run: list[Node]) -> list[Node]:
        """Drop and return as many of these nodes as LIMIT allows."""
        totals = list(accumulate(map(_live, run)))
        run = run[: bisect_right(totals, self._limit - self._removed)]
        if run:
            drop_nodes(self._stream, run, self._count_removed(totals[len(run) - 1]))
        return run

    def _thin_node(
        self, node: Node, start: EntryID, before: EntryID, letters: set[EntryID]
    ) -> EntryID:
        """Remove the node's entries in [start, before) except ``letters``, as far as
        LIMIT allows. Returns the ID at which to continue."""
        view, room = self._stream.view(node), self._limit - self._removed
        positions = range(view.position(start), view.position(before))
        ids = [view.ids[at] for at in positions if not node.dead >> at & 1]
        removable = [id_ for id_ in ids if id_ not in letters]
        event = self._count_removed(min(len(removable), room))
        self._stream.remove(tuple(removable[:room]), event)
        return removable[room] if len(removable) > room else node.last + 1

    def _count_removed(self, removed: int) -> bytes:
        """Count removed entries, and return the name of their keyspace event. Only the
        trim's first removal has one."""
        event = b"xtrim" if removed and not self._removed else b""
        self._removed += removed
        return event

    def _log_spared(self, command: str) -> None:
        stream = self._stream
        if count := self._at_once(partial(count_spared, stream)):
            noun = "letter" if count == 1 else "letters"
            stream.ledger.notices.append(
                f"{command} has kept {count} dead {noun} in stream"
                f" {repr(stream.key)[1:]}; XDLQ REDRIVE or XDLQ DISCARD them, or"
                " let trims remove them with XCFGSET and RETENTION LIMITS"
            )


def _may_have_letters(group: Group) -> bool:
    if (counts := group.evicted_counts) is not None:
        # In an evicted group, a redriven letter is among the entries awaiting
        # redelivery.
        return bool(counts.letters or counts.owed)
    return bool(group.dead_letters.listed or group.dead_letters.redriven)
