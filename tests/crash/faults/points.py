"""Names for messages that stay the same from run to run, whatever the timing."""

from __future__ import annotations

import zlib
from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from tests.storage.postgresql.messages import Message

IDLE = "idle"  # The phase whose statements are the periodic ones.


class Point(NamedTuple):
    """A message at which a fault can be injected."""

    phase: str
    server: str
    previous: str
    statement: str
    kind: str
    occurrence: int

    @property
    def name(self) -> str:
        digest = zlib.crc32(f"{self.previous}\0{self.statement}".encode())
        return f"{self.phase}/{self.server}/{digest:08x}/{self.occurrence}/{self.kind}"

    @property
    def message(self) -> tuple[str, str, str]:
        return self.previous, self.statement, self.kind


class Namer:
    """Turns the messages of one phase into points.

    A statement that repeats on a connection with the same parameters is a poll, and
    yields the same points again. All rows of a result are one point too.
    """

    def __init__(self, phase: str) -> None:
        self._phase = phase
        self._occurrences: dict[object, dict[object, int]] = defaultdict(dict)

    def point(self, server: str, message: Message) -> Point:
        key = server, message.previous, message.statement, message.kind
        seen = self._occurrences[key]
        execution = message.connection, hash(message.parameters)
        return Point(self._phase, *key, seen.setdefault(execution, len(seen) + 1))


def without_repeats(recorded: Iterable[Point]) -> list[Point]:
    """Each point once, and heartbeats and polls only in the idle phase."""
    points = list(dict.fromkeys(recorded))
    periodic = {point.message for point in points if point.phase == IDLE}
    return [
        point
        for point in points
        if point.message not in periodic
        or (point.phase == IDLE and point.occurrence == 1)
    ]
