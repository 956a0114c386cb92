"""What the clients and tasks note, and what is stored in the end.

All hosts share one monotonic clock.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Literal

VISIBILITY_MS = 6000

Outcome = Literal["ok", "failed", "unknown"]


@dataclass(frozen=True, slots=True)
class Operation:
    """A request. It has ``failed`` if it was not sent or got an error reply."""

    kind: str
    tag: str  # The hash tag of its keys. Each shard has one.
    value: Any  # What it writes, or the ID of its entry.
    started_ns: int
    returned_ns: int
    outcome: Outcome = "ok"
    reply: Any = None  # Or the text of the error.
    client: str = ""

    @property
    def is_ok(self) -> bool:
        return self.outcome == "ok"

    @property
    def has_effect(self) -> bool:
        """A write that changes nothing answers 0 or nil."""
        return self.is_ok and bool(self.reply)

    @property
    def may_have_effect(self) -> bool:
        return self.has_effect or self.outcome == "unknown"

    @property
    def entries(self) -> list[Any]:
        """What a "poll" or a "read" has delivered. Each begins with its ID."""
        if not self.has_effect:
            return []
        return self.reply if self.kind == "poll" else self.reply[0][1]


@dataclass(frozen=True, slots=True)
class Stored:
    """The keys of one tag, after the last job has ended."""

    jobs: dict[bytes, bytes]  # Each entry's value, by its ID.
    once: dict[bytes, bytes]  # The same for the stream of XADDONCE.
    pushed: list[bytes]  # Both lists.
    dead: set[bytes]  # The IDs of dead letters' entries.


@dataclass(frozen=True, slots=True)
class TaskNote:
    """An enqueue that was answered, or a run that has ended."""

    kind: Literal["enqueue", "run"]
    key: int
    number: int  # It counts the enqueues.
    started_ns: int
    ended_ns: int
