"""The reference model of consumer groups: docs/concepts.md in plain Python.

Every call scans everything it needs, nothing is indexed, nothing is shared. The
engine must give the same results. The operations are in polls.py, settles.py and
deletions.py; poison.py may end a reply early.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import takewhile

from tests.simulation.model.words import (
    CLAIMED,
    DELAYED,
    LEASE,
    NACKED,
    REDIS,
    SUSPENDED,
    Ask,
    Letter,
    Member,
    Pending,
)

BACK_MS = 30  # who vanished has so long to come back: test_machine.py sees to it
# what mode redis knows no limit of
LIFTED: dict[str, int | str] = {
    "max-attempts": 0,
    "max-in-flight": 2**63,
    "max-poll-entries": 2**63,
    "max-dead-letters": 2**63,
    "learn-visibility": "no",
    "poison-isolation": "no",
    "consumer-expiry-ms": 2**63,
}


@dataclass
class Group:
    """What a group holds, and what happens to one entry of it."""

    entries: dict[int, bytes]  # the stream's: id -> raw entry
    server: dict[str, int | str]  # settings
    head: int = 0
    cursor: int = 0
    settled_cursor: int = 0  # it never moves back from here
    pending: dict[int, Pending] = field(default_factory=dict)
    finished_above_head: set[int] = field(default_factory=set)
    dead: dict[int, Letter] = field(default_factory=dict)
    redriven: dict[int, Letter] = field(default_factory=dict)  # as it was listed
    consumers: dict[bytes, int] = field(default_factory=dict)  # when it was seen
    unused: dict[bytes, int] = field(default_factory=dict)  # since when, at a look
    own: dict[str, int | str] = field(default_factory=dict)
    # connections of each member: client -> its one RECLAIM is used up
    connections: dict[Member, dict[int, bool]] = field(default_factory=dict)
    once_reserved: dict[int, set[int]] = field(default_factory=dict)  # by client
    since: dict[Member, int] = field(default_factory=dict)  # it is connected
    # so long each consumer leaves others before it takes their work over; after a
    # restart that is not known of those who were there
    waits: dict[bytes, int] = field(default_factory=dict)
    strangers: set[bytes] = field(default_factory=set)
    worked: set[bytes] = field(default_factory=set)  # they were handed something
    pollers: set[tuple[Member, int]] = field(default_factory=set)  # by XREADGROUP >
    have_read_history: set[Member] = field(default_factory=set)  # since they connected
    cut_short: set[Member] = field(default_factory=set)  # such a read of theirs was
    charged_ms: dict[Member, int] = field(default_factory=dict)  # by such a read
    single_until_ms: int = 0  # the end of the period of single replies
    met: set[str] = field(default_factory=set)  # for the counts of a long run
    paused: bool = False
    learned_ms: int = 0
    last_id_at_crash: int = 0
    capped: int = 0
    skipped: int = 0
    handouts: int = 0

    # --- what holds at any time

    def number(self, name: str) -> int:
        return int(self.setting(name))

    def setting(self, name: str) -> int | str:
        if self.mode == REDIS and name in LIFTED:
            return LIFTED[name]
        return self.own.get(name, self.server[name])

    @property
    def mode(self) -> str:
        return str(self.own.get("mode", LEASE))

    @property
    def leases(self) -> bool:
        return self.mode == LEASE

    @property
    def isolates(self) -> bool:
        return self.setting("poison-isolation") == "yes"

    @property
    def durable_claims(self) -> bool:
        return not self.leases or self.setting("durable-claims") == "yes"

    @property
    def visibility_ms(self) -> int:
        return self.number("visibility-timeout-ms")

    @property
    def visibility_max_ms(self) -> int:
        return max(self.number("max-visibility-ms"), self.visibility_ms)

    def having(self, *states: str) -> list[int]:
        return sorted(i for i, item in self.pending.items() if item.state in states)

    @property
    def in_flight(self) -> int:
        return len(self.having(CLAIMED, DELAYED))

    @property
    def room_in_flight(self) -> int:
        spared = self.redriven.keys() & self.having(DELAYED)
        return self.number("max-in-flight") - self.in_flight + len(spared)

    def held(self, member: Member) -> list[int]:
        """The member's standing claims."""
        return [i for i in self.having(CLAIMED) if self.pending[i].member == member]

    def new(self) -> list[int]:
        taken = {*self.pending, *self.finished_above_head, *self.dead}
        if not self.leases:  # to Redis what stands above the head is new
            taken = {*self.dead}
        return sorted(i for i in self.entries if i > self.head and i not in taken)

    def spent(self, id_: int) -> bool:
        return 0 < self.number("max-attempts") <= self.pending[id_].attempts

    @property
    def holds_back(self) -> bool:
        return self.paused or self.is_full

    @property
    def is_full(self) -> bool:
        blocks = self.own.get("dead-letters-full", "block") == "block"
        return blocks and len(self.dead) >= self.number("max-dead-letters")

    def next_deadline(self) -> int | None:
        times = [item.timer_ms for item in self.claimed() if item.timer_ms]
        times += [self.pending[i].until_ms for i in self.having(DELAYED, SUSPENDED)]
        return min(times, default=None)

    def claimed(self) -> list[Pending]:
        return [self.pending[i] for i in self.having(CLAIMED)]

    def is_waited_for(self, id_: int) -> bool:
        """Whether the cursor waits for the pending entry."""
        return id_ > self.cursor

    # --- what happens to one entry

    def advance(self) -> None:
        """The cursor goes up to the head, or to just below the first gap."""
        self.finished_above_head = {
            i for i in self.finished_above_head if i > self.head
        }
        gaps = [i - 1 for i in self.pending if self.is_waited_for(i)]
        self.cursor = max(self.cursor, min([self.head, *gaps]))

    def finish(self, id_: int) -> None:
        self.pending.pop(id_, None)
        self.redriven.pop(id_, None)
        # advance() forgets it where the head is past it
        self.finished_above_head.add(id_)
        self.advance()

    def skip(self, id_: int) -> None:
        self.skipped += 1
        self.finish(id_)

    def bury(
        self,
        id_: int,
        now_ms: int,
        outcome: bytes,
        cause: bytes = b"attempts",
        reason: bytes = b"",
    ) -> None:
        item, before = self.pending[id_], self.redriven.get(id_)
        reason = reason or item.reason
        consumer = item.last_consumer
        waited = any(a.outcome == b"suspend" for a in item.story[-1:])
        item.tell(now_ms, outcome, reason, always=waited)
        again = before.redriven + 1 if before else 0
        counts = item.attempts, cause, reason, consumer, item.first_ms, now_ms, again
        self.dead[id_] = Letter(*counts, item.story)
        self.finish(id_)

    def put_back(self, id_: int) -> None:
        letter = self.dead.pop(id_, None)
        if letter is not None:
            self.redriven[id_] = letter
        self.finished_above_head.discard(id_)
        self.pending[id_] = Pending(story=letter.story if letter else [])

    def force(self, id_: int, now_ms: int) -> None:
        """A finished entry gets a story, since its job has run."""
        is_finished = id_ not in self.dead and id_ not in self.new()
        self.put_back(id_)
        if is_finished and self.leases:
            self.pending[id_].tell(now_ms, b"silent", always=True)

    def hand_out(self, id_: int, ask: Ask, nonce: int, outcome: bytes) -> None:
        """A new attempt."""
        self.worked.add(ask.consumer)
        item = self.pending.setdefault(id_, Pending())
        item.tell(ask.now_ms, outcome)
        item.owe()
        item.state, item.member, item.client = CLAIMED, ask.member, ask.client
        item.idle_since_ms, item.began_ms = ask.now_ms - ask.idle_ms, ask.now_ms
        item.charged = item.inherited = item.outlived = False
        item.refetched_ms = 0
        item.has_own_deadline, item.nonce = ask.visibility_ms is not None, nonce
        item.handout = self.handouts
        item.first_ms = item.first_ms or ask.now_ms
        self.give_time(item, ask.now_ms, ask.visibility_ms)

    def beat(self, item: Pending, now_ms: int, idle_since_ms: int) -> None:
        """The same claim goes on, with its full time again."""
        before_ms, _ = self.end_of(item)
        item.idle_since_ms = idle_since_ms
        self.give_time(item, now_ms)
        if item.has_own_deadline:
            item.last_until(max(item.deadline_ms, before_ms))

    def give_time(
        self, item: Pending, now_ms: int, wanted_ms: int | None = None
    ) -> None:
        given_ms = self.visibility_ms
        if wanted_ms is not None:
            given_ms = min(wanted_ms, self.visibility_max_ms)
        item.last_until(now_ms + given_ms if self.leases else 0)
        item.leased_ms = 0

    def delay(self, id_: int, policy: str, now_ms: int) -> int:
        """When an entry that failed may go out again; 0 at once."""
        ms = backoff_ms(policy, max(self.pending[id_].attempts, 1))
        return now_ms + ms if ms else 0

    def next_handout(self) -> None:
        self.handouts += 1

    # --- time

    def expire(self, now_ms: int) -> None:
        for id_ in self.having(DELAYED, SUSPENDED):
            if self.pending[id_].until_ms <= now_ms:
                self.pending[id_].owe()
        due = [
            i for i in self.having(CLAIMED) if 0 < self.pending[i].timer_ms <= now_ms
        ]
        outcomes = {id_: self.end_of(self.pending[id_])[1] for id_ in due}
        for outcome in b"lapse", b"disconnect":
            ended = [id_ for id_ in due if outcomes[id_] == outcome]
            failed = [id_ for id_ in ended if self._lapse(id_, now_ms)]
            delays = {id_: self._random_delay_ms(id_, outcome) for id_ in failed}
            for id_ in failed:
                self._retry(id_, now_ms, outcome, delays[id_])

    def end_of(self, item: Pending) -> tuple[int, bytes]:
        """When and how the claim ends, unless it is renewed. Each run has a timeout
        that was set, which the default grace period spares."""
        if item.left_ms < 0:
            return item.deadline_ms, b"lapse"
        grace_ms = self.number("disconnect-grace-ms")
        if self.setting("claims-follow") == "connection":
            if grace_ms < 0:
                return item.left_ms + self.visibility_ms, b"lapse"
            return item.left_ms + grace_ms, b"disconnect"
        gone_ms = item.left_ms + (BACK_MS if grace_ms < 0 else grace_ms)
        latest_ms = max(item.deadline_ms, self.goes_on_until(item))
        if latest_ms <= gone_ms:
            return latest_ms, b"lapse"
        is_exact = item.has_own_deadline or self.setting("learn-visibility") == "no"
        outlasts = item.timed_from_ms + self.visibility_ms > gone_ms
        if grace_ms < 0 and (is_exact or outlasts):
            return max(item.deadline_ms, gone_ms), b"lapse"
        return gone_ms, b"disconnect"

    def _lapse(self, id_: int, now_ms: int) -> bool:
        """Return whether the attempt has failed, and the job needs a retry."""
        item = self.pending[id_]
        (end_ms, outcome), latest_ms = self.end_of(item), self.goes_on_until(item)
        if now_ms < end_ms and item.counts_down and self.durable_claims:
            item.count_down(now_ms)
        elif now_ms < end_ms:
            item.timer_ms = end_ms
        elif self.is_connected(item) and now_ms < latest_ms:
            item.last_until(min(now_ms + self.visibility_ms, latest_ms))
        elif id_ not in self.entries:
            self.skip(id_)
        elif self.spent(id_) and not self._is_set_grace(outcome):
            self.bury(id_, now_ms, outcome)
        else:
            return True
        return False

    def _is_set_grace(self, outcome: bytes) -> bool:
        """Such an end has no lapse-backoff, and only the next poll buries the job."""
        return outcome == b"disconnect" and self.number("disconnect-grace-ms") >= 0

    def _retry(self, id_: int, now_ms: int, outcome: bytes, random_ms: int) -> None:
        item, policy = self.pending[id_], str(self.setting("lapse-backoff"))
        item.tell(now_ms, outcome)
        if policy != "none" and not self._is_set_grace(outcome):
            item.let_go(self.delay(id_, policy, now_ms))
        elif random_ms:
            self.met.add("random delay")
            item.let_go(now_ms + random_ms)
        else:
            item.owe()

    def _random_delay_ms(self, id_: int, outcome: bytes) -> int:
        """A job that keeps expiring beside others of its consumer comes back later."""
        item = self.pending[id_]
        held = [one for one in self.pending.values() if one.consumer == item.consumer]
        if len(held) < 2 or not self.isolates or not self.number("max-attempts"):
            return 0
        timeout_ms = min(self.visibility_ms, 30_000)
        if self._is_set_grace(outcome):
            timeout_ms = min(timeout_ms, 3 * self.number("disconnect-grace-ms"))
        since_redrive = [a for a in item.story if a.began_ms >= item.first_ms]
        ends = [a.outcome for a in reversed(since_redrive) if a.outcome != b"silent"]
        lost = len([*takewhile(lambda end: end not in NACKED, ends)])
        span_ms = min(timeout_ms * 2**lost // 3, 300_000)
        return (
            self.number("dice") % max(span_ms, 1) if lost and not self.spent(id_) else 0
        )

    def is_connected(self, item: Pending) -> bool:
        return bool(item.member and self.connections.get(item.member))

    def goes_on_until(self, item: Pending) -> int:
        """While its member is connected."""
        if self.setting("claims-follow") == "connection":
            return item.began_ms + self.number("follow-max-ms")
        if item.has_own_deadline or self.setting("learn-visibility") != "yes":
            return 0
        waits_ms = self.waits.get(item.consumer, 0)
        return item.timed_from_ms + max(self.learned_ms, waits_ms)

    def forgotten(self) -> int:
        """What is left of the learned time once the engine looks."""
        if self.strangers:
            return self.learned_ms
        longest_ms = max(self.waits.values(), default=0)
        if longest_ms >= self.learned_ms:
            return self.learned_ms
        return longest_ms if longest_ms > self.visibility_ms else 0

    # --- restarts

    def restart(self, now_ms: int, tail: int, *, crashed: bool) -> None:
        """What memory held is gone; claims are over after a crash."""
        self._forget_clients()
        self.capped = self.skipped = 0
        kept = self.durable_claims or not crashed
        self.last_id_at_crash = 0 if kept else tail
        for item in self.pending.values():
            item.client = item.reserved_for = item.leased_ms = item.refetched_ms = 0
            item.charged = item.has_own_deadline = False
            latest_ms = now_ms + self.visibility_max_ms
            item.until_ms = min(item.until_ms, latest_ms)
            if item.state == CLAIMED and not (kept and self._may_stand(item, now_ms)):
                item.tell(now_ms, b"restart")
                item.owe()
            elif item.state == CLAIMED and self.leases:
                # its member has time to come back
                back_ms, most_ms = now_ms + self.visibility_ms, self.goes_on_until(item)
                item.deadline_ms = min(item.deadline_ms, latest_ms)
                grace_ms = min(
                    item.deadline_ms - item.idle_since_ms,
                    15_000,
                    self.visibility_max_ms,
                )
                if self.setting("claims-follow") == "connection":
                    item.deadline_ms = back_ms
                elif item.deadline_ms < min(back_ms, most_ms):
                    item.deadline_ms = min(back_ms, most_ms)
                item.last_until(item.deadline_ms)
                if self.durable_claims and item.deadline_ms < now_ms + grace_ms:
                    item.last_until(now_ms + grace_ms)
                    item.count_down(now_ms)
                item.has_own_deadline = item.deadline_ms > max(back_ms, most_ms)
        self.consumers = dict.fromkeys(self.consumers, now_ms)

    def _may_stand(self, item: Pending, now_ms: int) -> bool:
        """Its time is not over, or nobody could tell it that it was."""
        follows = self.setting("claims-follow") == "connection"
        if self.durable_claims or follows or item.deadline_ms > now_ms:
            return True
        return self.goes_on_until(item) > now_ms

    def _forget_clients(self) -> None:
        self.connections.clear()
        self.waits.clear()
        self.charged_ms.clear()
        self.single_until_ms = 0
        for item in self.pending.values():
            item.outlived = False
        self.strangers = set(self.consumers)

    def become_a_copy(self, now_ms: int) -> None:
        """It has no claims, but in mode redis, no receipts and no connections."""
        self._forget_clients()
        self.capped = self.skipped = self.last_id_at_crash = 0
        for item in self.pending.values():
            item.client = item.reserved_for = item.nonce = item.refetched_ms = 0
            item.charged = item.has_own_deadline = False
            if item.state in (DELAYED, SUSPENDED):
                item.until_ms = max(item.until_ms, now_ms)
            elif item.state == CLAIMED and self.leases:
                item.tell(now_ms, b"copy")
                item.owe()
        self.consumers = dict.fromkeys(self.consumers, now_ms)

    # --- what the engine may do a little later than here

    def adopt_head(self, head: int) -> None:
        """It may also stand on entries above ours that are not new."""
        self.head = max(head, self.head)
        self.advance()

    def adopt_period(self, before: Group, until_ms: int) -> None:
        """A poll may leave it running where all were in their first attempt."""
        all_first = all(item.deliveries == 1 for item in before.pending.values())
        if all_first and until_ms == before.single_until_ms:
            self.single_until_ms = until_ms

    def adopt_cursor(self, cursor: int) -> None:
        """It may also stand lower, where the next settle moves it on."""
        self.cursor = self.settled_cursor = cursor


@dataclass
class Model:
    """One stream and its groups."""

    server: dict[str, int | str]
    entries: dict[int, bytes] = field(default_factory=dict)
    groups: dict[bytes, Group] = field(default_factory=dict)
    last_id: int = 0

    def create(self, name: bytes, head: int) -> None:
        before = self.groups.get(name)
        group = Group(self.entries, self.server, head, head, head)
        if before is not None:  # replies of the group before are still out
            group.handouts = before.handouts
        self.groups[name] = group

    def restart(self, now_ms: int, *, crashed: bool) -> None:
        for group in self.groups.values():
            group.restart(now_ms, self.last_id, crashed=crashed)

    def delete(self, ids: Iterable[int]) -> None:
        for id_ in ids:
            del self.entries[id_]


def backoff_ms(policy: str, attempts: int) -> int:
    kind, *numbers = policy.split()
    if kind == "none":
        return 0
    if kind == "fixed":
        return int(numbers[0])
    if kind == "linear":
        return min(int(numbers[0]) * attempts, int(numbers[1]))
    grown = int(numbers[0]) * float(numbers[1]) ** (attempts - 1)
    return int(min(grown, int(numbers[2])))
