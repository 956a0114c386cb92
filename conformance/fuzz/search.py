"""Looks for a sequence that two servers answer differently, and makes it short."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass
from itertools import takewhile
from operator import eq

from .. import servers
from ..servers import ServerDidNotStart, Target
from ..wire import Connection
from .lockstep import Played, play
from .sentences import Move, Speaker, is_fixed, is_timeless

SEQUENCE_MOVES = 300
SHOWN_BYTES = 300  # of a reply, around its first difference
# Scheduling settings that must change no reply: no entry has the unique field, no
# stream reaches the limit, and a group in mode redis ignores the rest.
SCHEDULING_FLAGS = (
    "--stream-unique-field=once",
    "--stream-max-backlog=1000000",
    "--group-key-field=f",
    "--group-priority-field=f",
    "--group-key-rate=1 86400000",
    "--group-rate=1 86400000",
    "--group-breaker=1 86400000",
    "--group-max-age-ms=1",
)
Differs = Callable[[list[Move]], bool]


@dataclass(frozen=True, slots=True)
class Found:
    """A sequence that gives a difference: its seed, and how it goes when short."""

    seed: int
    protocol: int
    played: Played

    def __str__(self) -> str:
        """A case, and what came at its end."""
        assert self.played.difference is not None
        subject, reference = self.played.difference
        same = sum(
            1 for _ in takewhile(bool, map(eq, subject, reference, strict=False))
        )
        start = max(0, same - SHOWN_BYTES // 2)
        shown = slice(start, start + SHOWN_BYTES)
        lines = (
            f"== found by the fuzz (seed {self.seed}, RESP{self.protocol})",
            *self.played.steps,
            f"# felixresp: {subject[shown]!r}",
            f"# reference: {reference[shown]!r}",
        )
        return "\n".join(lines)


class Search:
    """``start`` starts felixresp: again when a sequence has ended it."""

    def __init__(
        self, start: Callable[[], AbstractContextManager[Target]], reference: Target
    ) -> None:
        self._start = start
        self._reference = reference
        self._running = ExitStack()
        self._subject = self._running.enter_context(start())
        self._known = _commands(self._subject) & _commands(reference)

    def __enter__(self) -> Search:
        return self

    def __exit__(self, *_: object) -> None:
        self._running.close()

    def run(self, seed: int, protocol: int) -> Found | int:
        """The replies that were compared, or the difference."""
        moves = Speaker(seed, self._known).moves(SEQUENCE_MOVES)
        played = self._play(protocol, moves)
        if played.difference is None:
            return played.replies

        settings, *rest = moves  # they outlast a sequence: each has to begin with them

        def differs(fewer: list[Move]) -> bool:
            return self._play(protocol, [settings, *fewer]).difference is not None

        again = self._play(protocol, [settings, *shrink(rest, differs)])
        return Found(seed, protocol, again if again.difference else played)

    def _play(self, protocol: int, moves: Sequence[Move]) -> Played:
        played = play((self._subject, self._reference), protocol, moves)
        if played.difference and not _answers(self._subject):
            self._running.close()
            self._subject = self._running.enter_context(self._start())
        return played


def shrink(moves: Iterable[Move], differs: Differs) -> list[Move]:
    """Leave out what the difference does not need: commands, then words."""
    left = [part for move in moves for part in _parts(move)]
    size = len(left) // 2
    while size:
        at = 0
        while at < len(left):
            fewer = left[:at] + left[at + size :]
            if differs(fewer):
                left = fewer
            else:
                at += size
        size //= 2
    for at in range(len(left)):
        _shorten(left, at, differs)
    return left


def _parts(move: Move) -> list[Move]:
    """Commands that need not stay together."""
    if is_fixed(move):
        return [move]
    return [Move(move.connection, (command,)) for command in move.commands]


def _shorten(moves: list[Move], at: int, differs: Differs) -> None:
    """Leave out words of the one command of this move."""
    place = 1
    while not is_fixed(move := moves[at]):
        words = move.commands[0].split(" ")
        if place >= len(words):
            break
        command = " ".join(words[:place] + words[place + 1 :])
        moves[at] = Move(move.connection, (command,))
        if not (is_timeless(command) and differs(moves)):
            moves[at] = move
            place += 1


def _commands(target: Target) -> set[str]:
    with Connection(target.host, target.port) as connection:
        names = connection.call(b"COMMAND", b"LIST").parts or ()
    return {name.text.decode().lower() for name in names}


def _answers(target: Target) -> bool:
    try:
        servers.target(target.name, target.host, target.port)
    except ServerDidNotStart:
        return False
    return True
