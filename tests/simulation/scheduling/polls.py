"""Checks each entry of a poll's reply against the model, and delivers it there too.

The model does not predict which of two equal lanes goes first. It says what may go.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from tests.simulation.promises import Promise, require
from tests.simulation.scheduling.model import (
    CLAIMED,
    OWED,
    VISIBILITY_MS,
    Group,
    Pending,
)


@dataclass
class Turns:
    """For each open lane: its rank, and the lanes that went while it stood there."""

    standing: dict[str, tuple[int, set[str]]] = field(default_factory=dict)

    def follow(self, group: Group, now_ms: int) -> None:
        before = self.standing
        self.standing = {
            key: before[key] if before.get(key, [None])[0] == rank else (rank, set())
            for key, rank in group.open_lanes(now_ms).items()
        }

    def give_back(self, key: str) -> None:
        for _, went in self.standing.values():
            went.discard(key)

    def take(self, key: str, rank: int) -> None:
        self.standing.pop(key, None)
        for other, (other_rank, went) in self.standing.items():
            if other_rank == rank:
                require(
                    Promise.FAIR_TURNS, key not in went, f"{key!r} before {other!r}"
                )
                went.add(key)


@dataclass
class Poll:
    group: Group
    now_ms: int
    handout: int
    no_ack: bool
    turns: Turns | None  # Only if the engine has read all entries into lanes.

    def check(self, ids: list[int], count: int) -> None:
        group, now_ms = self.group, self.now_ms
        is_single = self._check_alone(ids)
        for id_ in ids:
            self._check_allowed(id_)
            self._check_order(id_)
            if self.turns is not None and group.probe_ms is None:
                self._check_choice(id_, self.turns)
            elif self.turns is not None:  # A probe is its key's turn too.
                self.turns.standing.pop(group.key(id_), None)
            self._hand_out(id_)
        if self.turns is not None and len(ids) < count and not is_single:
            last = filter(group.goes_alone, group.having(OWED))
            is_cut = bool(ids) and any(group.may_be_next(id_, now_ms) for id_ in last)
            is_all = is_cut or not group.may_hand_out(now_ms)
            require(Promise.NOTHING_HELD_BACK, is_all, group)

    def _check_alone(self, ids: list[int]) -> bool:
        """Returns whether the reply is a last attempt's own."""
        group = self.group
        if not any(map(group.goes_alone, ids)):
            return False
        if group.first_single_ms is None:
            group.first_single_ms = self.now_ms
        if not group.period_may_be_over(self.now_ms):
            require(Promise.LAST_ALONE, len(ids) == 1, ids)
        return len(ids) == 1

    def _check_allowed(self, id_: int) -> None:
        group, now_ms = self.group, self.now_ms
        require(Promise.NOT_AFTER_ACK, id_ in group.new | group.owed, id_)
        require(Promise.BOUND, not group.is_exhausted(id_), id_)
        key = group.key(id_)
        require(Promise.KEY_PAUSED, not group.is_paused(key), key)
        require(Promise.KEY_LIMIT, not group.key_is_full(key, with_deleted=False), key)
        require(Promise.RATE, not group.rate_is_used(now_ms), id_)
        require(Promise.RATE, not group.rate_is_used(now_ms, key), key)
        require(Promise.BREAKER, not group.breaker_holds(now_ms), id_)

    def _check_order(self, id_: int) -> None:
        group = self.group
        key, rank, is_new = group.key(id_), group.rank(id_), id_ in group.new
        lane = group.lane(key)
        equals = {other for other in lane if group.rank(other) == rank}
        first = min(equals & (group.new if is_new else group.owed))
        require(Promise.KEY_ORDER, id_ == first, f"{id_} before {first}")
        if not is_new:
            highest = max(map(group.rank, lane & group.owed))
            require(Promise.PRIORITY, rank == highest, id_)
        elif (
            key or group.probe_ms is None
        ):  # A probe without a key passes owed entries.
            require(Promise.OWED_FIRST, not equals & group.owed, id_)
            require(Promise.KEY_ORDER, not any(map(group.keeps_its_key, lane)), id_)

    def _check_choice(self, id_: int, turns: Turns) -> None:
        group, key = self.group, self.group.key(id_)
        ranks, lane = group.open_lanes(self.now_ms), group.lane(key)
        rank = max(map(group.rank, lane))
        require(Promise.PRIORITY, rank >= max(ranks.values(), default=rank), ranks)
        if not any(map(group.keeps_its_key, lane)):
            require(Promise.PRIORITY, group.rank(id_) == rank, id_)
        turns.follow(group, self.now_ms)
        turns.take(key, rank)

    def _hand_out(self, id_: int) -> None:
        group = self.group
        group.handed.append((self.now_ms, group.key(id_)))
        if group.probe_ms is not None and group.limits.breaker is not None:
            group.probe_ms = self.now_ms + group.limits.breaker[1]
            group.probe = id_
        if self.no_ack:
            group.finish(id_)
            return
        group.refundable[id_] = group.handed[-1]
        group.new.discard(id_)
        if id_ not in group.pending:  # A seek has made it new.
            group.once_suspended.discard(id_)
        item = group.pending.setdefault(id_, Pending(group.entries[id_]))
        item.state, item.until_ms = CLAIMED, self.now_ms + VISIBILITY_MS
        item.attempts += 1
        item.is_first_claim, item.may_have_started = not item.may_have_started, True
        item.handout = self.handout
