"""Dead letters in an order, which stays cheap to change however many there are."""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any, final

if TYPE_CHECKING:
    from felixresp.engine.groups.dead_letters import DeadLetter

RUN_MAX = 1000  # Letters stand in runs of so many at most.
_Place = Any  # It is what the key gives: no two letters have the same one.


@final
class DeadLetterIndex:
    """Letters ascend by a key. To add or remove some moves those of their runs only."""

    __slots__ = ("_key", "_runs", "_starts")

    def __init__(self, key: Callable[[DeadLetter], _Place]) -> None:
        self._key = key
        self._runs: list[list[DeadLetter]] = []  # None of them is empty.
        self._starts: list[_Place] = []  # What is in a run is not below its start.

    def fill(self, order: list[DeadLetter]) -> None:
        """With all that there are; they are in order."""
        starts = range(0, len(order), RUN_MAX)
        self._runs = [order[at : at + RUN_MAX] for at in starts]
        self._starts = [self._key(run[0]) for run in self._runs]

    def add(self, letter: DeadLetter) -> None:
        key, runs, starts = self._key, self._runs, self._starts
        place = key(letter)
        if not runs or place > key(runs[-1][-1]):  # It is so for nearly all.
            if runs and len(runs[-1]) < RUN_MAX:
                runs[-1].append(letter)
            else:
                runs.append([letter])
                starts.append(place)
            return
        at = self._run_of(place)
        run = runs[at]
        insort(run, letter, key=key)
        starts[at] = min(starts[at], place)
        if len(run) > RUN_MAX:
            upper = run[RUN_MAX // 2 :]
            del run[RUN_MAX // 2 :]
            runs.insert(at + 1, upper)
            starts.insert(at + 1, key(upper[0]))

    def remove(self, letters: Iterable[DeadLetter]) -> None:
        """All of them are there."""
        gone, done = sorted(letters, key=self._key), 0
        while done < len(gone):
            place = self._key(gone[done])
            at = self._run_of(place)
            run = self._runs[at]
            first = bisect_left(run, place, key=self._key)
            stop = first
            while stop < len(run) and done < len(gone) and run[stop] is gone[done]:
                stop += 1
                done += 1
            del run[first:stop]
            if not run:
                del self._runs[at], self._starts[at]

    def above(self, place: _Place, end: _Place) -> Sequence[DeadLetter]:
        """The next ones above the place, up to the end, ascending: of one run. There is
        none only where that was all."""
        key, at = self._key, self._run_of(place)
        for run in self._runs[at : at + 2]:
            first = bisect_right(run, place, key=key)
            found = run[first : bisect_right(run, end, first, key=key)]
            if found:
                return found
        return ()

    def below(self, place: _Place, end: _Place) -> Sequence[DeadLetter]:
        """The next ones below the place, down to the end, descending; as above()."""
        key, at = self._key, self._run_of(place)
        for run in reversed(self._runs[max(at - 1, 0) : at + 1]):
            stop = bisect_left(run, place, key=key)
            found = run[bisect_left(run, end, 0, stop, key=key) : stop]
            if found:
                return found[::-1]
        return ()

    def sample(self, count: int) -> Sequence[DeadLetter]:
        """About so many, from all parts. They begin at another place in each run, so
        that what comes in a fixed rhythm is among them."""
        step = sum(map(len, self._runs)) // count + 1
        found: list[DeadLetter] = []
        for at, run in enumerate(self._runs):
            found += run[at % step :: step]
        return found

    def count_above(self, place: _Place) -> int:
        runs = self._runs[self._run_of(place) :]
        if not runs:
            return 0
        return sum(map(len, runs)) - bisect_right(runs[0], place, key=self._key)

    def _run_of(self, place: _Place) -> int:
        """The last run that starts at or below it, else the first."""
        return max(bisect_right(self._starts, place) - 1, 0)
