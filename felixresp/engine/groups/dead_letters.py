"""Dead letters: pointers to entries that a group gave up on.

A listed letter is finished for the group; the entry stays in the stream. A
redriven one is off the list and owed, and its record is kept until the entry
is finished or dies again, so that a crash in between loses neither.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import repeat
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from felixresp.engine.changes import Died, Discarded, Finished, Redriven, Tally
from felixresp.engine.groups.dead_letter_index import DeadLetterIndex
from felixresp.engine.groups.dead_letter_rate import NO_DEATHS, DeadLetterRate
from felixresp.engine.ids import MIN_ID, EntryID
from felixresp.engine.rates import MINUTE_MS, MINUTES
from felixresp.engine.streams.gaps import gone_among, note_skips

if TYPE_CHECKING:
    from felixresp.engine.groups.group import Group


TOO_LATE_MS: Final = 2**64  # No letter died then.
_HOUR_MS: Final = MINUTES * MINUTE_MS
_TEXTS_MAX: Final = 1000
_texts: Final[dict[bytes, bytes]] = {}
_id = attrgetter("id")
_death = attrgetter("dead_ms", "id")
_dead_ms = attrgetter("dead_ms")
_NO_LETTERS: Final = DeadLetterIndex(_id)  # All groups without dead letters share it.


@dataclass(frozen=True, slots=True)
class DeadLetter:
    """Why an entry is dead; times are unix ms."""

    id: EntryID
    attempts: int
    cause: bytes  # It is b"attempts" or b"consumer".
    reason: bytes
    consumer: bytes  # This one held it last.
    first_delivered_ms: int
    dead_ms: int
    redriven: int  # It was put back so often before.


def ids_of(letters: Sequence[DeadLetter]) -> list[EntryID]:
    return [letter.id for letter in letters]


def shared(text: bytes) -> bytes:
    """An equal one that other letters have, if there was one lately. Most have the same
    few reasons: so they take less memory, and are counted sooner."""
    if len(_texts) >= _TEXTS_MAX:
        _texts.clear()
    return _texts.setdefault(text, text)


class DeadLetters:
    """The letters of one group: listed ones, and redriven ones."""

    __slots__ = (
        "by_death", "by_id", "deaths", "listed", "redriven", "told_half", "told_max"
    )  # fmt: skip

    def __init__(self) -> None:
        self.listed: dict[EntryID, DeadLetter] = {}
        self.redriven: dict[EntryID, DeadLetter] = {}
        # The listed ones again. Places among them are an ID, and a time with an ID.
        self.by_id = self.by_death = _NO_LETTERS
        self.deaths = NO_DEATHS
        # The operator knows that the list is half full, or full with so many.
        self.told_half = False
        self.told_max = 0

    def add(self, *letters: DeadLetter) -> None:
        self._take(ids_of(letters))
        self._begin()
        for letter in sorted(letters, key=_id):  # So most come behind all others.
            self.redriven.pop(letter.id, None)
            self.listed[letter.id] = letter
            self.by_id.add(letter)
            self.by_death.add(letter)
        self.deaths.add(map(_dead_ms, letters))

    def restore(self, letter: DeadLetter, *, listed: bool) -> None:
        """Bring one back that was stored; put_in_order() follows the last one."""
        (self.listed if listed else self.redriven)[letter.id] = letter

    def put_in_order(self) -> None:
        if self.listed:
            self._begin()
            letters = sorted(self.listed.values(), key=_id)
            self.by_id.fill(letters)
            # Those of one ms stay in the order of their IDs.
            letters.sort(key=_dead_ms)
            self.by_death.fill(letters)
            newest = next(self.died_since(0))
            hour = self.died_since(newest.dead_ms - _HOUR_MS)
            self.deaths.add(map(_dead_ms, hour))

    def _begin(self) -> None:
        if self.by_id is _NO_LETTERS:
            self.by_id, self.by_death = DeadLetterIndex(_id), DeadLetterIndex(_death)
            self.deaths = DeadLetterRate()

    def remove(self, ids: Iterable[EntryID]) -> list[DeadLetter]:
        """Those that were listed."""
        removed = self._take(ids)
        self.told_max = 0
        if not self.listed:
            self.told_half = False
        return removed

    def _take(self, ids: Iterable[EntryID]) -> list[DeadLetter]:
        found = map(self.listed.pop, ids, repeat(None))
        taken = [letter for letter in found if letter is not None]
        if taken:
            self.by_id.remove(taken)
            self.by_death.remove(taken)
            self.deaths.remove(map(_dead_ms, taken))
        return taken

    def redrive(self, ids: Iterable[EntryID]) -> None:
        letters = self.remove(ids)
        self.redriven.update(zip(map(_id, letters), letters, strict=True))

    def between(self, start: EntryID, end: EntryID) -> Iterator[DeadLetter]:
        """Listed letters with start <= ID <= end, in ID order."""
        place = start - 1
        while some := self.by_id.above(place, end):
            yield from some
            place = some[-1].id

    def died_since(self, dead_ms: int) -> Iterator[DeadLetter]:
        """Listed letters, newest death first."""
        place, end = (TOO_LATE_MS, MIN_ID), (dead_ms, MIN_ID)
        while some := self.by_death.below(place, end):
            yield from some
            place = _death(some[-1])


def redrive(group: Group, ids: Iterable[EntryID]) -> int:
    """Put listed letters back whose entry is present; returns how many.

    Raises NotResident.
    """
    listed = group.dead_letters.listed
    known = [id_ for id_ in dict.fromkeys(ids) if id_ in listed]
    gone = gone_among(group.stream, known)
    wanted = tuple([id_ for id_ in known if id_ not in gone] if gone else known)
    if wanted:
        group.record(Redriven(group, wanted))
    return len(wanted)


def discard(group: Group, ids: Iterable[EntryID]) -> int:
    """Take letters off the list for good; returns how many."""
    listed = group.dead_letters.listed
    wanted = tuple([id_ for id_ in dict.fromkeys(ids) if id_ in listed])
    if wanted:
        group.record(Discarded(group, wanted))
    return len(wanted)


def record_losses(
    group: Group,
    gone: Sequence[EntryID],
    letters: Sequence[DeadLetter],
    how: bytes = b"takeover",
) -> None:
    if gone:
        group.activity.skipped += len(gone)
        group.ledger.counts["entries_skipped"] += len(gone)
        note_skips(group, gone)
        group.record(Finished(group, list(gone)))
    if letters:
        counts, died = group.ledger.counts, len(letters)
        by_consumer = sum([letter.cause == b"consumer" for letter in letters])
        counts["entries_dead"] += died
        counts["entries_dead_by_consumer"] += by_consumer
        counts["entries_dead_by_attempts"] += died - by_consumer
        group.record(Died(group, tuple(letters), how))
        tell_filling(group)
    if group.starved and (gone or letters):
        group.ready()


def letters_for(
    group: Group,
    ids: Sequence[EntryID],
    now_ms: int,
    *,
    cause: bytes = b"attempts",
    reason: bytes | None = None,
    tallies: Mapping[EntryID, Tally] | None = None,
) -> Sequence[DeadLetter]:
    """What the list will say of these pending entries."""
    letters = []
    for id_ in ids:
        attempts, _, first_ms = tallies[id_] if tallies else group.tally(id_)
        before = group.dead_letters.redriven.get(id_)
        letters.append(
            DeadLetter(
                id=id_,
                attempts=attempts,
                cause=cause,
                reason=shared(group.reason(id_) if reason is None else reason),
                consumer=group.last_consumer(id_),
                first_delivered_ms=first_ms,
                dead_ms=now_ms,
                redriven=before.redriven + 1 if before else 0,
            )
        )
    return letters


def is_list_full(group: Group) -> bool:
    return len(group.dead_letters.listed) >= group.settings.group_max_dead_letters


def tell_filling(group: Group) -> None:
    """The operator hears once that the list is half full, and once that it is full."""
    letters, most = group.dead_letters, group.settings.group_max_dead_letters
    count = len(letters.listed)
    if count >= most:
        if letters.told_max != most:
            letters.told_half, letters.told_max = True, most
            group.ledger.notices.append(
                f"{group} hands out nothing: its list of dead letters is full;"
                f" XDLQ REDRIVE or XDLQ DISCARD some"
            )
    elif 2 * count >= most and not letters.told_half:
        letters.told_half = True
        group.ledger.notices.append(
            f"{group} has {count} dead letters: with {most} it will hand out no more;"
            f" XDLQ LIST says why they died"
        )
