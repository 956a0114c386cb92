"""Convert times between the monotonic clock in memory and the system clock on disk.

The two agree until the system clock is set. From then on, a time is shifted by
``Ledger.wall_ahead_ms`` when it is written, and back when it is read. Otherwise the
next process, whose clocks agree again, would misread it by the size of the jump.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from felixresp.engine.changes import (
    Change,
    Charged,
    Claimed,
    Configured,
    Delivered,
    Died,
    Extended,
    HandedBack,
    Lapsed,
    ProducersSet,
    Refunded,
    Remembered,
    Restored,
    Sought,
    Tally,
    WindowsShifted,
)
from felixresp.engine.groups.stored.times import shift_letter, shift_tally
from felixresp.engine.ids import EntryID
from felixresp.engine.ledger import shift
from felixresp.engine.streams.producers import Tracked


def shift_tracked(tracked: Tracked, by_ms: int) -> Tracked:
    if not by_ms:
        return tracked
    return tracked._replace(since_ms=shift(tracked.since_ms, by_ms))


# --- changes


def shift_change(change: Change, by_ms: int) -> Change:
    """Return a copy with shifted times, or the change itself if it has none."""
    shifted = _SHIFTED.get(type(change))
    return change if shifted is None else shifted(change, by_ms)


def _tallies(tallies: dict[EntryID, Tally], by_ms: int) -> dict[EntryID, Tally]:
    return {id_: shift_tally(tally, by_ms) for id_, tally in tallies.items()}


def _delivered(c: Delivered, by_ms: int) -> Change:
    place = c.target, c.member, c.ids, c.head, c.entries_read, c.entries_up_to_head
    times = shift(c.now_ms, by_ms), shift(c.deadline_ms, by_ms)
    return Delivered(*place, *times, c.nonce)


def _claimed(c: Claimed, by_ms: int) -> Change:
    times = shift(c.idle_since_ms, by_ms), shift(c.began_ms, by_ms)
    tallies, deadline_ms = _tallies(c.tallies, by_ms), shift(c.deadline_ms, by_ms)
    return Claimed(c.target, c.member, tallies, *times, deadline_ms, c.nonce, c.outcome)


def _extended(c: Extended, by_ms: int) -> Change:
    times = shift(c.idle_since_ms, by_ms), shift(c.deadline_ms, by_ms)
    return Extended(c.target, c.ids, *times)


def _handed_back(c: HandedBack, by_ms: int) -> Change:
    redeliver_at_ms = {id_: shift(ms, by_ms) for id_, ms in c.redeliver_at_ms.items()}
    tallies = _tallies(c.tallies, by_ms)
    now_ms = shift(c.now_ms, by_ms)
    return replace(c, redeliver_at_ms=redeliver_at_ms, tallies=tallies, now_ms=now_ms)


def _timed(c: Lapsed | Sought | Restored | WindowsShifted, by_ms: int) -> Change:
    return replace(c, now_ms=shift(c.now_ms, by_ms))


def _charged(c: Charged, by_ms: int) -> Change:
    return Charged(c.target, c.keys, c.count, c.at_ms + by_ms, c.window_ms, c.slot_ms)


def _refunded(c: Refunded, by_ms: int) -> Change:
    return replace(c, at_ms=c.at_ms + by_ms)


def _configured(c: Configured, by_ms: int) -> Change:
    return replace(c, deadline_ms=shift(c.deadline_ms, by_ms))


def _died(c: Died, by_ms: int) -> Change:
    return replace(c, letters=tuple(shift_letter(each, by_ms) for each in c.letters))


def _remembered(c: Remembered, by_ms: int) -> Change:
    return replace(c, tracked=shift_tracked(c.tracked, by_ms))


def _producers_set(c: ProducersSet, by_ms: int) -> Change:
    tracked = [shift_tracked(each, by_ms) for each in c.history.tracked]
    return replace(c, history=replace(c.history, tracked=tracked))


_SHIFTED: Final[dict[type[Change], Callable[[Any, int], Change]]] = {
    Delivered: _delivered,
    Claimed: _claimed,
    Extended: _extended,
    HandedBack: _handed_back,
    Lapsed: _timed,
    Sought: _timed,
    WindowsShifted: _timed,
    Restored: _timed,
    Configured: _configured,
    Charged: _charged,
    Refunded: _refunded,
    Died: _died,
    Remembered: _remembered,
    ProducersSet: _producers_set,
}
