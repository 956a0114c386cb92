"""A naive model of one stream with a schedule, and of groups with lanes: plain sets.

It knows no nodes, masks or look-ahead. Every question is answered by going through
everything.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field, replace

CLAIMED, DELAYED, OWED = "claimed", "delayed", "owed"
SUSPENDED = "suspended"
HELD = CLAIMED, DELAYED, SUSPENDED  # These hold their key.
VISIBILITY_MS = 1000
PERIOD_MS = 30_000  # Of single replies.
UNTIL_RESUMED = 10**18
Fields = dict[str, str]


@dataclass
class Pending:
    fields: Fields  # Kept here, because the entry may be deleted.
    state: str = OWED
    until_ms: int = 0
    attempts: int = 0
    handout: int = 0
    is_first_claim: bool = False
    redriven: bool = False
    nacked: bool = False  # A nack ended its latest attempt; SILENT ends none.
    may_have_started: bool = False  # In a delivery that XNACK UNSTARTED did not undo.


@dataclass
class Limits:
    """A group's settings. A rate or breaker is (count, ms)."""

    key_field: str = ""
    priority_field: str = ""
    key_max_in_flight: int = 1
    rate: tuple[int, int] | None = None
    key_rate: tuple[int, int] | None = None
    breaker: tuple[int, int] | None = None
    max_age_ms: int = 0
    max_attempts: int = 0
    poison_isolation: str = "yes"

    def words(self) -> list[str]:
        words = []
        for name, value in vars(self).items():
            text = "{} {}".format(*value) if isinstance(value, tuple) else str(value)
            words += [name.replace("_", "-"), "none" if value is None else text]
        return words

    @property
    def has_lanes(self) -> bool:
        return bool(self.key_field or self.priority_field)

    def key(self, fields: Fields) -> str:
        return fields.get(self.key_field, "")

    def priority(self, fields: Fields) -> int:
        text = fields.get(self.priority_field, "")
        return max(-100, min(100, int(text))) if re.fullmatch(r"-?\d+", text) else 0


@dataclass(frozen=True)
class Rule:
    """A key's pause, by the wall clock, and its own limits. Each is 0 for none."""

    until_ms: int = 0
    in_flight: int = 0
    rate: int = 0


@dataclass
class Group:
    entries: dict[int, Fields]  # The stream's.
    limits: Limits
    new: set[int]
    pending: dict[int, Pending] = field(default_factory=dict)
    dead: set[int] = field(default_factory=set)
    once_suspended: set[int] = field(default_factory=set)
    ahead: set[int] = field(default_factory=set)  # Once above the head, and not new.
    rules: dict[str, Rule] = field(default_factory=dict)
    # When timed pauses ended, since the last change of any rule.
    ended_ms: dict[str, int] = field(default_factory=dict)
    # Since the last start:
    handed: list[tuple[int, str]] = field(default_factory=list)  # When, and which key.
    refundable: dict[int, tuple[int, str]] = field(default_factory=dict)  # By claim.
    failures: int = 0
    probe_ms: int | None = None  # While the breaker is open.
    probe: int | None = None
    first_single_ms: int | None = None

    def having(self, *states: str) -> set[int]:
        return {id_ for id_, item in self.pending.items() if item.state in states}

    @property
    def owed(self) -> set[int]:
        return self.having(OWED) & self.entries.keys()

    @property
    def backlog(self) -> int:
        return len(self.new) + len(self.owed) + len(self.having(*HELD))

    def is_undelivered(self, id_: int) -> bool:
        item = self.pending.get(id_)
        if item is None:
            return id_ in self.new
        return not (item.may_have_started or item.redriven)

    def needs(self, id_: int) -> bool:
        return id_ in self.new or id_ in self.pending or id_ in self.dead

    def key(self, id_: int) -> str:
        return self.limits.key(self.entries[id_])

    def is_too_old(self, id_: int, wall_ms: int) -> bool:
        redriven = id_ in self.pending and self.pending[id_].redriven
        age_ms = wall_ms - (id_ >> 64)
        return 0 < self.limits.max_age_ms < age_ms and not redriven

    def is_exhausted(self, id_: int) -> bool:
        attempts = self.pending[id_].attempts if id_ in self.pending else 0
        return 0 < self.limits.max_attempts <= attempts

    def goes_alone(self, id_: int) -> bool:
        """Its next attempt is the last, and no nack has ended the one before."""
        item, limits = self.pending.get(id_), self.limits
        if item is None or item.nacked or limits.poison_isolation == "no":
            return False
        return 3 <= limits.max_attempts == item.attempts + 1

    def period_may_be_over(self, now_ms: int) -> bool:
        """Few runs last so long. The other model knows when a period ends."""
        first_ms = self.first_single_ms
        return first_ms is not None and now_ms >= first_ms + PERIOD_MS

    # --- rules of single keys

    def rule(self, key: str) -> Rule:
        return self.rules.get(key, Rule())

    def is_paused(self, key: str) -> bool:
        return bool(self.limits.key_field and self.rule(key).until_ms)

    def in_flight_max(self, key: str) -> int:
        return self.rule(key).in_flight or self.limits.key_max_in_flight

    def end_pauses(self, wall_ms: int) -> None:
        for key, rule in self.rules.items():
            if 0 < rule.until_ms <= wall_ms:
                self.ended_ms[key] = rule.until_ms
                self.rules[key] = replace(rule, until_ms=0)

    # --- who may go

    def key_is_full(self, key: str, *, with_deleted: bool) -> bool:
        """A deleted entry in flight holds its key, but only until a rebuild."""
        in_flight = sum(
            self.limits.key(self.pending[id_].fields) == key
            for id_ in self.having(*HELD)
            if with_deleted or id_ in self.entries
        )
        return bool(key) and 0 < self.in_flight_max(key) <= in_flight

    def rate_is_used(self, now_ms: int, key: str | None = None) -> bool:
        """The key's rate, or without a key the group's."""
        rate = self.limits.rate if key is None else self.limits.key_rate
        if rate is None or key == "":
            return False
        count, window_ms = rate
        recent = [k for at_ms, k in self.handed if at_ms > now_ms - window_ms]
        if key is None:
            return len(recent) >= count
        return recent.count(key) >= (self.rule(key).rate or count)

    def breaker_holds(self, now_ms: int) -> bool:
        return self.probe_ms is not None and now_ms < self.probe_ms

    def may_hand_out(self, now_ms: int) -> bool:
        held_back = self.rate_is_used(now_ms) or self.breaker_holds(now_ms)
        return not held_back and bool(self.open_lanes(now_ms))

    def open_lanes(self, now_ms: int) -> dict[str, int]:
        """The rank of each lane that has work and is surely open."""
        ranks: dict[str, int] = {}
        for id_ in self.new | self.owed:
            key, rank = self.key(id_), self.rank(id_)
            ranks[key] = max(rank, ranks.get(key, rank))
        return {
            key: rank
            for key, rank in ranks.items()
            if not self.key_is_full(key, with_deleted=True)
            and not self.rate_is_used(now_ms, key)
            and not self.is_paused(key)
        }

    def rank(self, id_: int) -> int:
        return self.limits.priority(self.entries[id_])

    def lane(self, key: str) -> set[int]:
        return {id_ for id_ in self.new | self.owed if self.key(id_) == key}

    def may_be_next(self, id_: int, now_ms: int) -> bool:
        """The owed entry is its lane's first retry, and no open lane ranks higher."""
        if id_ not in self.entries:  # A lane notices that only when it takes the entry.
            return self.limits.has_lanes
        key = self.key(id_)
        if self.is_paused(key):
            return False
        if self.key_is_full(key, with_deleted=False) or self.rate_is_used(now_ms, key):
            return False
        lane = self.lane(key)
        first = min(lane & self.owed, key=lambda other: (-self.rank(other), other))
        rank = max(map(self.rank, lane))
        return id_ == first and all(rank >= r for r in self.open_lanes(now_ms).values())

    def keeps_its_key(self, id_: int) -> bool:
        """In strict order, nothing new overtakes a retry."""
        is_strict = bool(self.key(id_)) and self.in_flight_max(self.key(id_)) == 1
        item = self.pending[id_] if is_strict and id_ in self.owed else None
        return item is not None and (item.attempts > 0 or id_ in self.once_suspended)

    # --- what happens to entries

    def finish(self, id_: int) -> None:
        self.new.discard(id_)
        self.pending.pop(id_, None)

    def acknowledge(self, id_: int) -> None:
        self.finish(id_)
        self.dead.discard(id_)
        self.failures, self.probe_ms, self.probe = 0, None, None

    def refund(self, id_: int) -> None:
        if id_ in self.refundable:
            at_ms, key = self.refundable.pop(id_)
            self.handed.remove((at_ms, key))
            if id_ == self.probe:
                self.probe_ms, self.probe = at_ms, None

    def kill(self, id_: int) -> None:
        self.finish(id_)
        if id_ in self.entries:
            self.dead.add(id_)

    def retry(self, id_: int, until_ms: int = 0) -> None:
        item = self.pending[id_]
        if id_ not in self.entries or self.is_exhausted(id_):
            self.kill(id_)
        elif until_ms:
            item.state, item.until_ms = DELAYED, until_ms
        else:
            item.state = OWED

    def suspend(self, id_: int, until_ms: int) -> None:
        item = self.pending[id_]
        item.attempts -= 1
        item.state, item.until_ms, item.nacked = SUSPENDED, until_ms, True
        if id_ not in self.once_suspended:
            self.failures, self.probe_ms, self.probe = 0, None, None
        self.once_suspended.add(id_)
        if id_ not in self.entries:
            self.finish(id_)

    def count_failure(self, now_ms: int) -> None:
        self.failures += 1
        if self.limits.breaker is not None and self.probe_ms is None:
            count, wait_ms = self.limits.breaker
            if self.failures >= count:
                self.probe_ms = now_ms + wait_ms

    def deadlines(self) -> list[int]:
        return [self.pending[id_].until_ms for id_ in self.having(*HELD)]

    def pass_deadlines(self, now_ms: int) -> None:
        lapsed = set()
        for id_, item in list(self.pending.items()):
            if item.state in (DELAYED, SUSPENDED) and item.until_ms <= now_ms:
                item.state = OWED
            elif item.state == CLAIMED and item.until_ms <= now_ms:
                lapsed.add(item.handout)
                item.nacked = False
                self.retry(id_)
        for _ in lapsed:
            self.count_failure(now_ms)

    def restart(self) -> None:
        self.failures, self.probe_ms = 0, None
        self.refundable, self.probe = {}, None
        self.first_single_ms = None


@dataclass
class Cron:
    period_s: int
    next_ms: int
    set_or_ran_ms: int
    fields: Fields


@dataclass
class Stream:
    unique_field: str = ""
    retention: str = "limits"
    max_backlog: int = 0
    last_id: int = 0
    entries: dict[int, Fields] = field(default_factory=dict)
    scheduled: dict[int, tuple[int, Fields]] = field(default_factory=dict)  # By ticket.
    cron: dict[str, Cron] = field(default_factory=dict)
    groups: dict[str, Group] = field(default_factory=dict)
    unique: dict[str, int] = field(default_factory=dict)  # The value's ID or ticket.
    # These stopped waiting once, so their value may be forgotten by now.
    forgettable: set[int] = field(default_factory=set)

    def append(self, id_: int, fields: Fields) -> None:
        self.entries[id_] = fields
        self.last_id = max(self.last_id, id_)
        for group in self.groups.values():
            group.new.add(id_)

    def remember(self, id_: int, fields: Fields) -> None:
        if value := fields.get(self.unique_field):
            self.unique[value] = id_

    def delete(self, id_: int) -> None:
        self.entries.pop(id_, None)
        self.scheduled.pop(id_, None)
        for group in self.groups.values():
            group.new.discard(id_)

    def is_needed(self, id_: int) -> bool:
        groups = self.groups.values()
        return not groups or any(group.needs(id_) for group in groups)

    def is_young(self, age_ms: int) -> bool:
        groups = self.groups.values()
        return not any(0 < group.limits.max_age_ms / 4 < age_ms for group in groups)

    def waits(self, id_: int, wall_ms: int) -> bool:
        if id_ in self.scheduled:
            return self.is_young(wall_ms - self.scheduled[id_][0])
        return (
            id_ in self.entries
            and all(group.is_undelivered(id_) for group in self.groups.values())
            and self.is_young(wall_ms - (id_ >> 64))
        )

    def overdue(self, due_ms: int, last_due_ms: int, wall_ms: int) -> Fields:
        """The field that an entry gains if it is appended late."""
        has_max_age = any(group.limits.max_age_ms for group in self.groups.values())
        is_of_tasks = self.unique_field == "unique"
        is_late = is_of_tasks and has_max_age and wall_ms - due_ms >= 1000
        return {"outbox_ms": str(wall_ms - last_due_ms)} if is_late else {}

    def absorber(self, fields: Fields, wall_ms: int) -> int | None:
        """The waiting entry that has the same unique value."""
        id_ = self.unique.get(fields.get(self.unique_field, ""))
        if id_ is None or not self.waits(id_, wall_ms):
            return None
        own_ms = int(self.entries.get(id_, {}).get("outbox_ms", 0))
        older_ms = own_ms - int(fields.get("outbox_ms", 0))
        return id_ if self.waits(id_, wall_ms + older_ms) else None

    def is_full(self, *, later: bool) -> bool:
        backlogs = [group.backlog for group in self.groups.values()]
        size = max(backlogs, default=len(self.entries))
        return 0 < self.max_backlog <= (len(self.scheduled) if later else size)

    def due(self, wall_ms: int) -> list[int]:
        """The tickets that are due, in the order in which they must come."""
        order = sorted(
            (due_ms, ticket) for ticket, (due_ms, _) in self.scheduled.items()
        )
        return [ticket for due_ms, ticket in order if due_ms <= wall_ms]
