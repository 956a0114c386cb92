"""Once a minute: what came into the streams that changed, what their groups got done,
and which of them are at a limit. It goes a few groups at a time.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from felixresp.engine.groups.overview import is_acked_ahead, is_capped
from felixresp.engine.rates import next_minute
from felixresp.engine.streams.stream import Stream

if TYPE_CHECKING:
    from felixresp.engine.ledger import Ledger
    from felixresp.engine.value import Value


_SLICE: Final = 500  # So many streams and groups are looked at together.


class RateSampler:
    """``look`` is called when it is due, and says when that is again."""

    def __init__(self) -> None:
        self._steps: Iterator[int] | None = None

    def look(self, ledger: Ledger, now_ms: int) -> int:
        if self._steps is None:
            self._steps = _count(ledger, ledger.begin_minute(now_ms), now_ms)
        left = _SLICE
        for looked in self._steps:
            left -= looked
            if left <= 0:
                return now_ms
        self._steps = None
        return next_minute(now_ms)


def _count(ledger: Ledger, moved: dict[Value, int], now_ms: int) -> Iterator[int]:
    """Yields how many it looked at."""
    rates = ledger.rates
    while moved:
        stream, before = moved.popitem()
        if not isinstance(stream, Stream) or not ledger.holds(stream):
            continue
        if stream.entries_added > before:
            rates.add(stream.number, stream.entries_added - before)
        yield 1
        for group in list(stream.groups.values()):
            finished = group.activity.sample_finished()
            if finished:
                rates.add(group.number, finished)
            is_reached = is_capped(group) or is_acked_ahead(group)
            group.activity.note_limit(now_ms, is_reached=is_reached)
            yield 1
    while forgotten := rates.forget_old(_SLICE):
        yield forgotten
