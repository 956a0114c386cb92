"""Going over a group's dead letters, however many there are, in steps.

A step looks at so many letters, and reads so much of their entries, that the other
clients wait for a few milliseconds at most. Between two of them letters come and go:
one that stays is met once.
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
from felixresp.commands.groups.xdlq_filters import Filters
from felixresp.engine.groups.dead_letters import (
    TOO_LATE_MS,
    DeadLetter,
    DeadLetters,
    ids_of,
)
from felixresp.engine.groups.group import Group
from felixresp.engine.ids import MAX_ID, MIN_ID, EntryID
from felixresp.engine.streams.cache import need
from felixresp.engine.streams.gaps import fitting, fitting_to_ask
from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.stream import Stream

STEP = 4000  # So many letters are looked at together.
MOST = 1000  # So many of them are shown or changed together.
_STEP_BYTES = 256 * 1024  # About so much of their entries is read for that.
_NONE = Filters()
_Place = Any  # It is an ID, or a time with an ID.


class Look(Enum):
    """What is asked of the entry of a letter."""

    NONE = auto()
    PRESENCE = auto()  # Whether the stream still has it; for a walk by IDs.
    ENTRY = auto()  # Its fields: it is in memory then.


class Walk:
    """Where it is, and what comes next."""

    def __init__(
        self,
        filters: Filters,
        place: _Place,
        place_of: Callable[[DeadLetter], _Place],
        coming: Callable[[DeadLetters, _Place], Sequence[DeadLetter]],
    ) -> None:
        self.place = place  # What is up to there was looked at.
        self.looked = 0
        self.ended = False
        self._filters = filters
        self._place_of = place_of
        self._coming = coming  # Some that follow a place; none only at the end.

    def step(
        self, ctx: Context, group: Group, most: int = MOST, look: Look = Look.NONE
    ) -> Sequence[DeadLetter]:
        """The next ones that pass the filters: ``most`` of them or less, or none. There
        are not more than one may ``look`` at in a step."""
        letters, filters, stream = group.dead_letters, self._filters, group.stream
        some = self._next(letters, most)
        found = filters.pick(some)
        if filters.text is None:
            found = found[:most]
        else:
            look = Look.ENTRY
        fits = len(found)
        if look is Look.PRESENCE:
            fits = fitting_to_ask(stream, ids_of(found), _STEP_BYTES)
        elif look is Look.ENTRY:
            fits, nodes = fitting(stream, ids_of(found), _STEP_BYTES)
            ctx.at_once(partial(need, stream, [node.first for node in nodes]))
        if fits < len(found):
            found = found[:fits]
            some = _up_to(found[-1], some)
        if filters.text is not None:
            found = list(islice(_with_text(found, filters, stream, nodes), most))
        if len(found) == most:
            some = _up_to(found[-1], some)
        if some:
            self.looked += len(some)
            self.place = self._place_of(some[-1])
        self.ended = not self._coming(letters, self.place)
        return found

    def _next(self, letters: DeadLetters, most: int) -> Sequence[DeadLetter]:
        """So many that it is likely that all of them can be done with in a step."""
        count = STEP
        if self._filters.text is not None:
            count = min(count, MOST)
        elif self._filters == _NONE:
            count = min(count, most)
        some, place = list[DeadLetter](), self.place
        while len(some) < count and (more := self._coming(letters, place)):
            some += more
            place = self._place_of(more[-1])
        return some[:count]


def by_id(filters: Filters, start: EntryID = MIN_ID, end: EntryID = MAX_ID) -> Walk:
    """Lowest ID first."""
    return Walk(
        filters,
        start - 1,
        attrgetter("id"),
        lambda letters, place: letters.by_id.above(place, end),
    )


def by_death(filters: Filters) -> Walk:
    """Newest death first; none is looked at that died at another time."""
    end = filters.since_ms, MIN_ID
    return Walk(
        replace(filters, since_ms=0, until_ms=TOO_LATE_MS),
        (filters.until_ms, MIN_ID),
        attrgetter("dead_ms", "id"),
        lambda letters, place: letters.by_death.below(place, end),
    )


def named(ids: Sequence[EntryID]) -> Walk:
    """The letters of these entries."""
    order = sorted(set(ids))

    def coming(letters: DeadLetters, place: EntryID) -> Sequence[DeadLetter]:
        rest = range(bisect_right(order, place), len(order))
        listed = letters.listed
        there = (listed[order[at]] for at in rest if order[at] in listed)
        return list(islice(there, STEP))

    return Walk(Filters(), MIN_ID - 1, attrgetter("id"), coming)


def _with_text(
    letters: Sequence[DeadLetter], filters: Filters, stream: Stream, nodes: list[Node]
) -> Iterator[DeadLetter]:
    """Most nodes do not have it anywhere, which is soon seen."""
    likely = [node for node in nodes if filters.may_find(node.payload)]
    for letter in letters if likely else ():
        is_likely = any(node.first <= letter.id <= node.last for node in likely)
        if is_likely and filters.finds(stream.entry(letter.id)):
            yield letter


def _up_to(last: DeadLetter, letters: Sequence[DeadLetter]) -> Sequence[DeadLetter]:
    if last is letters[-1]:
        return letters
    return letters[: next(at for at, each in enumerate(letters, 1) if each is last)]
