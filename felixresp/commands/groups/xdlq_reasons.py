"""Dead letters counted by why they died."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from operator import attrgetter
from typing import Final

from felixresp.engine.groups.dead_letters import DeadLetter
from felixresp.protocol.reply import Map, Reply

_KNOWN_MAX = 10_000  # Users write reasons, and each may be another one.
SAMPLE: Final = 2000  # So many letters show which reasons are frequent.


class _Alike:
    """The letters of one reason and cause."""

    __slots__ = ("cause", "count", "first_ms", "last_ms", "reason")

    def __init__(self, letter: DeadLetter) -> None:
        self.reason, self.cause = letter.reason, letter.cause
        self.count = self.first_ms = self.last_ms = 0


class Reasons:
    """Letters come newest death first. A reason is counted wholly or not at all: those
    that come first are, and those of ``sample``, which is taken from all of the list so
    that it has the frequent ones."""

    def __init__(self, sample: Iterable[DeadLetter]) -> None:
        self._by_attempts: dict[bytes, _Alike] = {}
        self._by_consumer: dict[bytes, _Alike] = {}
        self._met: list[_Alike] = []
        self._room = _KNOWN_MAX
        for letter in sample:
            self._of_cause(letter)[letter.reason] = _Alike(letter)

    def _of_cause(self, letter: DeadLetter) -> dict[bytes, _Alike]:
        return self._by_attempts if letter.cause == b"attempts" else self._by_consumer

    def add(self, letters: Sequence[DeadLetter]) -> None:
        for letter in letters:
            known = self._of_cause(letter)
            alike = known.get(letter.reason)
            if alike is None:
                if not self._room:
                    continue
                self._room -= 1
                alike = known[letter.reason] = _Alike(letter)
            if not alike.count:
                alike.last_ms = letter.dead_ms
                self._met.append(alike)
            alike.count += 1
            alike.first_ms = letter.dead_ms

    def rows(self, most: int) -> Sequence[Reply]:
        """Those with most letters first; among equals the latest."""
        return [
            Map(
                (
                    (b"reason", alike.reason),
                    (b"cause", alike.cause),
                    (b"count", alike.count),
                    (b"first", alike.first_ms),
                    (b"last", alike.last_ms),
                )
            )
            for alike in sorted(self._met, key=attrgetter("count"), reverse=True)[:most]
        ]
