"""A group at a glance: its figures, and the state that they come to.

Who looks at ten thousand groups must not wait for the disk: nothing is read for it. Of
a group that left memory, ``Remains`` has a few numbers.
"""

from __future__ import annotations

from contextlib import suppress
from enum import IntEnum
from typing import TYPE_CHECKING, Final

from felixresp.engine.errors import NotResident
from felixresp.engine.ids import EntryID
from felixresp.engine.rates import MINUTE_MS, MINUTES
from felixresp.engine.streams.gaps import next_known

if TYPE_CHECKING:
    from felixresp.engine.groups.dead_letter_rate import DeadLetterRate
    from felixresp.engine.groups.group import Group


class State(IntEnum):
    """Worst first. Those before PAUSED need a look, and that one where entries wait."""

    FULL = 0  # Its list of dead letters is: nothing is handed out.
    STUCK = 1  # Too much is finished above the cursor: new entries are kept back.
    UNREAD = 2  # Nobody asks for what waits.
    BEHIND = 3  # More comes in than gets done.
    CAP = 4  # As many are in flight as may be, and others wait.
    DYING = 5  # Entries became dead letters within the last hour.
    PAUSED = 6
    RUNS = 7
    IDLE = 8


STATES: Final = {state: state.name.lower().encode() for state in State}
_BEHIND_MINUTES: Final = 5
_LOOKS_MAX: Final = 1000  # So many entries are looked for at once, to say who is gone.


class Remains:
    """What is known of the records of a group that left memory. Nothing was in work."""

    __slots__ = ("deaths", "letters", "oldest", "owed", "taken", "workers")

    def __init__(self, group: Group) -> None:
        self.owed = len(group.owed)
        self.oldest = next(group.pending_from(), 0)
        self.letters = len(group.dead_letters.listed)
        self.deaths = group.dead_letters.deaths
        self.workers = len(group.consumers)
        self.taken = group.stream.length - group.passed - _unread(group)


class Figures:
    """Of one group at ``now_ms``. Entry IDs have the system's clock, which is ahead of
    that by ``ahead_ms``."""

    __slots__ = (
        "dead_hour", "dead_letters", "delayed", "finished_rate", "group", "in_work",
        "oldest_ms", "owed", "state", "unread", "waiting", "workers",
    )  # fmt: skip

    def __init__(self, group: Group, now_ms: int, ahead_ms: int = 0) -> None:
        self.group = group
        remains = group.remains
        if remains is None:
            letters = group.dead_letters
            self.owed, self.delayed = len(group.owed), len(group.delayed)
            self.in_work = len(group.pending) - self.owed - self.delayed
            self.workers, self.dead_letters = len(group.consumers), len(letters.listed)
            self.unread = _unread(group)
            self.waiting = self.unread + self.owed - _vanished(group)
            oldest = next(group.pending_from(), 0) if group.pending else 0
            deaths = letters.deaths
        else:
            self.owed, self.delayed, self.in_work = remains.owed, 0, 0
            self.workers, self.dead_letters = remains.workers, remains.letters
            above = group.stream.length - group.passed
            self.unread = max(above - remains.taken, 0)
            self.waiting = self.unread + self.owed
            oldest, deaths = remains.oldest, remains.deaths
        if self.unread > 0:
            new = _first_new(group)
            oldest = min(oldest, new) if oldest else new
        # The oldest entry that waits or is in work came then; 0 where there is none.
        self.oldest_ms = max((oldest >> 64) - ahead_ms, 1) if oldest else 0
        self.dead_hour = deaths.within_hour(now_ms) if deaths.newest_ms else 0
        rates, done = group.ledger.rates, group.activity.finished_since_sample
        self.finished_rate = rates.per_second(group.number, done, now_ms)
        self.state = self._find_state(now_ms)

    @property
    def name(self) -> bytes:
        return STATES[self.state]

    @property
    def needs_look(self) -> bool:
        if self.state == State.PAUSED:
            return self.waiting > 0
        return self.state < State.PAUSED

    def since_ms(self, now_ms: int) -> int:
        """Since when it is in this state; 0 if that is not known."""
        group, rates = self.group, self.group.ledger.rates
        since_ms = 0
        match self.state:
            case State.FULL:
                since_ms = _deaths(group).newest_ms
            case State.UNREAD:
                since_ms = self._alone_ms() + MINUTE_MS
            case State.BEHIND:
                over = _minutes_behind(group) - _BEHIND_MINUTES
                since_ms = rates.end_ms - over * MINUTE_MS
            case State.STUCK | State.CAP:
                since_ms = group.activity.at_limit_since_ms
            case State.DYING:
                since_ms = _deaths(group).began_ms(now_ms)
            case State.PAUSED:
                since_ms = group.paused_ms
            case State.IDLE:
                ended_ms = rates.ended_ms(group.number)
                since_ms = ended_ms and min(ended_ms + MINUTE_MS, now_ms)
            case State.RUNS:
                pass  # It may have begun with any entry.
        return since_ms

    def _find_state(self, now_ms: int) -> State:
        held_up = self._held_up(now_ms)
        if held_up is not None:
            return held_up
        if self.dead_hour:
            return State.DYING
        if self.group.paused:
            return State.PAUSED
        works = self.in_work or self.delayed or self.finished_rate
        return State.RUNS if works or self.waiting > 0 else State.IDLE

    def _held_up(self, now_ms: int) -> State | None:
        """Where entries do not get done as they should."""
        group = self.group
        is_full, is_ahead = is_capped(group), is_acked_ahead(group)
        group.activity.note_limit(now_ms, is_reached=is_full or is_ahead)
        if self.dead_letters >= group.settings.group_max_dead_letters:
            return State.FULL
        if self.waiting <= 0:
            return None
        if group.paused:  # Nothing else helps until somebody resumes it.
            return State.PAUSED
        if is_ahead and self.unread:
            return State.STUCK
        return self._too_slow(now_ms) or (State.CAP if is_full else None)

    def _too_slow(self, now_ms: int) -> State | None:
        """Where there are too few workers, or none."""
        if self._is_alone(now_ms):
            return State.UNREAD
        return State.BEHIND if self._is_behind() else None

    def _is_alone(self, now_ms: int) -> bool:
        """For a minute entries wait, and nobody asks. Who works for long need not; a
        claim of somebody who is gone lapses."""
        if self.in_work and self.group.mode.leases:
            return False
        return now_ms >= self._alone_ms() + MINUTE_MS

    def _alone_ms(self) -> int:
        """Since then entries wait, and nobody asked for any."""
        group = self.group
        began_ms = max(group.activity.positioned_ms, group.ledger.rates.began_ms)
        return max(group.activity.last_poll_ms, began_ms, self.oldest_ms)

    def _is_behind(self) -> bool:
        """For minutes more came in than got done, and more waits than that takes."""
        group = self.group
        if self.waiting <= group.ledger.rates.last(group.number):
            return False
        return _minutes_behind(group, _BEHIND_MINUTES) == _BEHIND_MINUTES


def blocked_since(group: Group, reason: bytes) -> int:
    """Since when what ``blocked_by`` says is so; 0 if that is not known."""
    if reason == b"dead-letters":
        return _deaths(group).newest_ms
    if reason == b"paused":
        return group.paused_ms
    return group.activity.at_limit_since_ms


def is_capped(group: Group) -> bool:
    return group.in_flight >= group.settings.group_max_in_flight


def is_acked_ahead(group: Group) -> bool:
    """As the group says, but it reads no node for it: then the node with the cursor
    counts as finished."""
    try:
        return group.is_acked_ahead
    except NotResident:
        stream = group.stream
        node = stream.nodes[stream.node_index(group.cursor)]
        return group.has_acked_ahead(stream.count_until(node.last))


def _deaths(group: Group) -> DeadLetterRate:
    return group.remains.deaths if group.remains else group.dead_letters.deaths


def _unread(group: Group) -> int:
    """New entries. None of those that were taken out of turn counts as gone, where it
    takes reading or long to tell."""
    above = group.stream.length - group.passed
    if group.head >= group.out_of_turn:
        return above
    letters = group.dead_letters
    if len(group.pending) + len(group.ahead) + len(letters.listed) <= _LOOKS_MAX:
        with suppress(NotResident):
            return group.unread
    # Most may be dead letters, after a step back: they are not gone through one by one.
    taken = letters.by_id.count_above(group.head)
    taken += len(group.ahead) - sum(map(letters.listed.__contains__, group.ahead))
    taken += sum([id_ > group.head for id_ in group.pending])
    return max(above - taken, 0)


def _vanished(group: Group) -> int:
    """Owed entries that left the stream, as far as that is known."""
    if not group.owed or group.starting:
        return 0
    if group.vanished is None and len(group.owed) > _LOOKS_MAX:
        return 0
    try:
        return group.count_vanished()
    except NotResident:
        return 0


def _first_new(group: Group) -> EntryID:
    """What was added first of what is new. Where a node would have to be read for that,
    it is what the last checkpoint knew, or else the last that it may be."""
    stream, head = group.stream, group.head
    known = next_known(stream, head)
    if known is not None:
        return known
    if group.new_from > head:
        return group.new_from
    return stream.nodes[stream.node_index(max(head, stream.nodes[0].first))].last


def _minutes_behind(group: Group, most: int = MINUTES) -> int:
    """For so many minutes up to the last whole one more came in than got done."""
    rates = group.ledger.rates
    added, done = rates.hour(group.stream.number, most), rates.hour(group.number, most)
    count = 0
    for came, went in zip(reversed(added), reversed(done), strict=True):
        if came <= went:
            break
        count += 1
    return count
