"""What the groups of a stream come to in an overview, and what all streams do."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from felixresp.engine.groups.overview import Figures, State
from felixresp.engine.rates import MINUTES
from felixresp.engine.streams.stream import Stream

_GROUPS_MAX: Final = 20  # A row shows no more of them.
_HOURS_MAX: Final = 100


class Row:
    """A stream, and what its groups come to."""

    __slots__ = (
        "added_rate", "dead_letters", "finished_hour", "finished_rate", "group_count",
        "groups", "in_work", "needs_look", "oldest_ms", "state", "stream", "waiting",
    )  # fmt: skip

    def __init__(self, stream: Stream, now_ms: int) -> None:
        self.stream = stream
        rates = stream.ledger.rates
        added = stream.entries_added - rates.moved.get(stream, stream.entries_added)
        self.added_rate = rates.per_second(stream.number, added, now_ms)
        self.state, self.needs_look = State.IDLE, False
        self.waiting = self.in_work = self.dead_letters = self.group_count = 0
        self.oldest_ms, self.finished_rate = 0, 0.0
        self.groups: list[Figures] = []
        self.finished_hour: Sequence[int] = ()

    def take(self, group: Figures) -> None:
        self.state = min(self.state, group.state)
        self.needs_look |= group.needs_look
        self.waiting = max(self.waiting, group.waiting)
        self.in_work += group.in_work
        self.dead_letters += group.dead_letters
        if group.oldest_ms:
            self.oldest_ms = min(self.oldest_ms or group.oldest_ms, group.oldest_ms)
        if not self.group_count or group.finished_rate < self.finished_rate:
            self.finished_rate = group.finished_rate
        self.group_count += 1

    def take_hour(self, finished: Sequence[int]) -> None:
        """That of the group that finished least is the stream's."""
        if not self.finished_hour or sum(finished) < sum(self.finished_hour):
            self.finished_hour = finished

    def keep(self, group: Figures) -> None:
        """Among the worst groups, if it is one of them."""
        self.groups.append(group)
        if len(self.groups) >= 2 * _GROUPS_MAX:
            self.groups = self.worst()

    def worst(self) -> list[Figures]:
        return sorted(self.groups, key=_group_order)[:_GROUPS_MAX]


def _group_order(group: Figures) -> tuple[int, int, bytes]:
    return group.state, -group.waiting, group.group.name


class Sums:
    """Of all rows."""

    def __init__(self) -> None:
        self.states = dict.fromkeys(State, 0)
        self.streams = self.to_look_at = self.with_dead_letters = 0
        self.waiting = self.in_work = self.dead_letters = self.oldest_ms = 0
        self.added_rate = self.finished_rate = 0.0

    def take(self, row: Row) -> None:
        self.streams += 1
        self.states[row.state] += 1
        self.to_look_at += row.needs_look
        self.with_dead_letters += row.dead_letters > 0
        self.waiting += row.waiting
        self.in_work += row.in_work
        self.dead_letters += row.dead_letters
        self.added_rate += row.added_rate
        self.finished_rate += row.finished_rate
        if row.oldest_ms:
            self.oldest_ms = min(self.oldest_ms or row.oldest_ms, row.oldest_ms)


class Hours:
    """Their sum, minute by minute. To add many at once is several times as fast."""

    def __init__(self) -> None:
        self._hours: list[Sequence[int]] = [[0] * MINUTES]

    def take(self, hour: Sequence[int]) -> None:
        if hour:
            self._hours.append(hour)
            if len(self._hours) > _HOURS_MAX:
                self._hours = [self.total()]

    def total(self) -> Sequence[int]:
        return list(map(sum, zip(*self._hours, strict=True)))
