"""The model's constants and types."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

CLAIMED, DELAYED, OWED = "claimed", "delayed", "owed"
SUSPENDED = "suspended"
NACKED = b"fail", b"fatal", b"suspend"
LEASE, REDIS = "lease", "redis"
NEVER = 2**63 - 1  # the deliveries that Redis shows after FATAL
GROUPS = (b"workers", b"others")
DEFAULT, OPS = b"default", b"ops"  # users

Member = tuple[bytes, bytes]  # consumer, user


class Attempt(NamedTuple):
    consumer: bytes
    began_ms: int
    ended_ms: int
    outcome: bytes
    reason: bytes


@dataclass
class Ask:
    """Who asks for what, when. Each verb reads the fields that it has."""

    consumer: bytes
    now_ms: int
    user: bytes = DEFAULT
    client: int = 0
    count: int = 1
    bytes_max: int = 2**63
    # polls
    no_ack: bool = False
    receipts: bool = False  # XPOLL
    visibility_ms: int | None = None
    reclaim: bool = False
    claim_ms: int | None = None  # CLAIM's min-idle-time
    idle_order: Sequence[int] = ()  # where two are idle for equally long
    # claims
    min_idle_ms: int = 0
    idle_ms: int = 0
    retry_count: int | None = None
    force: bool = False
    just_id: bool = False
    last_id: int = 0

    @property
    def member(self) -> Member:
        return self.consumer, self.user


@dataclass
class Nacked:
    """What an XNACK asks for."""

    mode: bytes
    delay_ms: int | None = None
    reason: bytes = b""
    retry_count: int | None = None
    force: bool = False
    member: Member | None = None  # CONSUMER
    suspend: bool = False
    unstarted: bool = False


@dataclass
class Pending:
    """One entry that was handed out and not settled, or was put back."""

    state: str = OWED
    member: Member | None = None  # who holds it, or held it last
    idle_since_ms: int = 0
    began_ms: int = 0
    deadline_ms: int = 0  # 0: none
    until_ms: int = 0  # of a delay
    client: int = 0
    charged: bool = False  # a history read on another connection has cost its attempt
    inherited: bool = False  # its member has connected anew since it got it
    outlived: bool = False  # and has then only polled, so this did not kill it
    refetched_ms: int = 0  # when its worker last fetched it again in a new timeout
    has_own_deadline: bool = False  # the client chose the deadline
    nonce: int = 0
    handout: int = 0  # entries with the same number share a claim
    left_ms: int = -1  # when its member disconnected
    timer_ms: int = 0
    leased_ms: int = 0  # when the group went into mode lease under this claim
    counts_down: bool = False  # its grace period after a restart
    reserved_for: int = 0
    attempts: int = 0
    deliveries: int = 0
    first_ms: int = 0
    story: list[Attempt] = field(default_factory=list)

    @property
    def consumer(self) -> bytes:
        return self.member[0] if self.member else b""

    @property
    def reason(self) -> bytes:
        """Why it was last handed back; empty where nobody said."""
        told = (a.reason for a in self.story[::-1] if a.outcome != b"suspend")
        return next(filter(None, told), b"")

    @property
    def last_consumer(self) -> bytes:
        """Who holds it, or who held it last."""
        told = (a.consumer for a in self.story[::-1] if a.consumer)
        return self.consumer or next(told, b"")

    def count(self, attempts: int, deliveries: int) -> None:
        self.attempts += attempts
        self.deliveries = min(self.deliveries + deliveries, NEVER)

    def tell(
        self, now_ms: int, outcome: bytes, reason: bytes = b"", *, always: bool = False
    ) -> None:
        """How the attempt ended, if there was one."""
        if outcome == b"suspend":
            self.story[:] = [a for a in self.story if a.outcome != outcome]
        if self.state == CLAIMED or outcome == b"suspend" or always:
            began_ms = self.began_ms if self.member else now_ms
            told = self.consumer, began_ms, now_ms, outcome, reason
            self.story.append(Attempt(*told))
            del self.story[:-16]

    @property
    def timed_from_ms(self) -> int:
        return max(self.idle_since_ms, self.leased_ms)

    def last_until(self, deadline_ms: int) -> None:
        self.deadline_ms = self.timer_ms = deadline_ms
        self.left_ms, self.counts_down = -1, False

    def count_down(self, now_ms: int) -> None:
        self.idle_since_ms, self.counts_down = now_ms, True
        self.timer_ms = min(self.deadline_ms, now_ms + 1000)

    def owe(self) -> None:
        self.state, self.reserved_for, self.until_ms = OWED, 0, 0

    def let_go(self, until_ms: int = 0, state: str = DELAYED) -> None:
        """Nobody's; owed, or delayed until then."""
        self.owe()
        self.member, self.idle_since_ms, self.began_ms, self.nonce = None, 0, 0, 0
        self.handout = 0
        self.last_until(0)
        if until_ms:
            self.state, self.until_ms = state, until_ms


@dataclass
class Letter:
    """A dead letter."""

    attempts: int
    cause: bytes
    reason: bytes
    consumer: bytes
    first_ms: int
    dead_ms: int
    redriven: int
    story: list[Attempt]
