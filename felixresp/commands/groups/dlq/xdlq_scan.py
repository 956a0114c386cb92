"""Scan a dead-letter queue of any size incrementally.

Each step bounds the letters that it visits and the bytes that it reads, so other
clients wait a few milliseconds at most. Letters may be added and removed between steps;
one that is present throughout is visited exactly once.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from enum import Enum, auto
from functools import partial
from itertools import islice
from operator import attrgetter
from typing import Any

from felixresp.commands.context import Context
from felixresp.commands.groups.dlq.xdlq_filters import Filters
from felixresp.commands.groups.xjob.scan import key_field_of
from felixresp.engine.groups.dlq.dead_letters import (
    TOO_LATE_MS,
    DeadLetter,
    DeadLetters,
    ids_of,
)
from felixresp.engine.groups.group import Group
from felixresp.engine.ids import MAX_ID, MIN_ID, EntryID
from felixresp.engine.streams.cache import require_resident
from felixresp.engine.streams.gaps import count_checkable, fitting
from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.stream import Stream

STEP = 4000  # The most letters that one step scans.
BATCH = 1000  # The most letters that one step returns or changes.
_STEP_BYTES = 256 * 1024  # Approximate bytes of entries read per step.
_NO_FILTERS = Filters()
_Position = Any  # An ID, or (dead_ms, ID).


class Need(Enum):
    """What the caller needs to know about each letter's entry."""

    NONE = auto()
    PRESENCE = auto()  # Whether the entry still exists; only for scans in ID order.
    ENTRY = auto()  # The entry's fields, so the step loads it into memory.


class Scan:
    """A scan in progress: its position, and how to fetch the next letters."""

    def __init__(
        self,
        filters: Filters,
        position: _Position,
        position_of: Callable[[DeadLetter], _Position],
        fetch: Callable[[DeadLetters, _Position], Sequence[DeadLetter]],
    ) -> None:
        self.position = position  # Everything up to here was scanned.
        self.scanned = 0
        self.ended = False
        self.needs_patterns = False  # Whether the caller uses the reasons' patterns.
        self._filters = filters
        self._position_of = position_of
        # Returns some of the letters after a position, and none only at the end.
        self._fetch = fetch

    def step(
        self, ctx: Context, group: Group, limit: int = BATCH, needed: Need = Need.NONE
    ) -> Sequence[DeadLetter]:
        """Return up to ``limit`` more letters that pass the filters, possibly none.

        It returns fewer if finding out what is ``needed`` about their entries would
        read too much for one step.
        """
        dlq, filters, stream = group.dead_letters, self._filters, group.stream
        if filters.key is not None:
            filters.key_field = key_field_of(group)

        batch = self._next_batch(dlq, limit)
        found = filters.pick(batch)
        if not filters.reads_entries:
            found = found[:limit]
        else:
            needed = Need.ENTRY

        # Keep only as many letters as the step's read budget allows.
        readable = len(found)
        if needed is Need.PRESENCE:
            readable = count_checkable(stream, ids_of(found), _STEP_BYTES)
        elif needed is Need.ENTRY:
            readable, nodes = fitting(stream, ids_of(found), _STEP_BYTES)
            ctx.at_once(
                partial(require_resident, stream, [node.first for node in nodes])
            )
        if readable < len(found):
            found = found[:readable]
            batch = _up_to(found[-1], batch)

        if filters.reads_entries:
            found = list(islice(_filter_by_entry(found, filters, stream, nodes), limit))

        # If the limit was reached, the rest of the batch is left for the next step.
        if len(found) == limit:
            batch = _up_to(found[-1], batch)
        if batch:
            self.scanned += len(batch)
            self.position = self._position_of(batch[-1])
        self.ended = not self._fetch(dlq, self.position)
        return found

    def _next_batch(self, dlq: DeadLetters, limit: int) -> Sequence[DeadLetter]:
        """Fetch about as many letters as one step is likely to get through."""
        count = STEP
        if self._filters.reads_entries:
            count = min(count, BATCH)
        elif self._filters == _NO_FILTERS:
            count = min(count, limit)

        batch, position = list[DeadLetter](), self.position
        while len(batch) < count and (more := self._fetch(dlq, position)):
            batch += more
            position = self._position_of(more[-1])
        del batch[count:]
        return batch[: self._filters.count_for_step(batch, self.needs_patterns)]


def by_id(filters: Filters, start: EntryID = MIN_ID, end: EntryID = MAX_ID) -> Scan:
    """Scan in ascending ID order."""
    return Scan(
        filters,
        start - 1,
        attrgetter("id"),
        lambda dlq, position: dlq.by_id.above(position, end),
    )


def by_death(filters: Filters) -> Scan:
    """Scan newest first, visiting only the time range of SINCE and UNTIL."""
    end = filters.since_ms, MIN_ID
    return Scan(
        replace(filters, since_ms=0, until_ms=TOO_LATE_MS),
        (filters.until_ms, MIN_ID),
        attrgetter("dead_ms", "id"),
        lambda dlq, position: dlq.by_death.below(position, end),
    )


def by_given_ids(ids: Sequence[EntryID]) -> Scan:
    """Scan the letters with these IDs."""
    sorted_ids = sorted(set(ids))

    def fetch(dlq: DeadLetters, position: EntryID) -> Sequence[DeadLetter]:
        rest = range(bisect_right(sorted_ids, position), len(sorted_ids))
        listed = dlq.listed
        present = (listed[sorted_ids[at]] for at in rest if sorted_ids[at] in listed)
        return list(islice(present, STEP))

    return Scan(Filters(), MIN_ID - 1, attrgetter("id"), fetch)


def _filter_by_entry(
    letters: Sequence[DeadLetter], filters: Filters, stream: Stream, nodes: list[Node]
) -> Iterator[DeadLetter]:
    """Yield the letters whose entries pass TEXT, TASK and KEY. A quick search of each
    node's payload rules out most of them."""
    likely = [node for node in nodes if filters.may_match_node(node.payload)]
    for letter in letters if likely else ():
        is_likely = any(node.first <= letter.id <= node.last for node in likely)
        if is_likely and filters.matches_entry(stream.entry(letter.id)):
            yield letter


def _up_to(last: DeadLetter, letters: Sequence[DeadLetter]) -> Sequence[DeadLetter]:
    """Return the letters up to and including ``last``."""
    if last is letters[-1]:
        return letters
    return letters[: next(at for at, each in enumerate(letters, 1) if each is last)]
