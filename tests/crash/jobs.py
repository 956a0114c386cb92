"""Job queues outside streams: every answered push is received, or is still there."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

Call = Callable[..., Any]  # Sends one command through redis-py.
WAIT_S = 0.2


class Queue(NamedTuple):
    """One way to pass jobs on."""

    push: Callable[[Call, bytes], object]
    take: Callable[[Call], Sequence[bytes]]  # What the worker received.
    left: Callable[[Call], Sequence[bytes]]  # What is still on the server.


def _listed(*keys: str) -> Callable[[Call], Sequence[bytes]]:
    return lambda call: [job for key in keys for job in call("LRANGE", key, 0, -1)]


def _pop(call: Call) -> Sequence[bytes]:
    return (call("BRPOP", "kill:none", "kill:popped", WAIT_S) or ())[1:]


def _pop_several(call: Call) -> Sequence[bytes]:
    reply = call("BLMPOP", WAIT_S, 1, "kill:several", "LEFT", "COUNT", 3)
    return reply[1] if reply else ()


def _move(call: Call) -> Sequence[bytes]:
    job = call("BLMOVE", "kill:moved", "kill:active", "LEFT", "RIGHT", WAIT_S)
    return [job] if job else ()


QUEUES = (
    Queue(
        lambda call, job: call("LPUSH", "kill:popped", job),
        _pop,
        _listed("kill:popped"),
    ),
    Queue(
        lambda call, job: call("RPUSH", "kill:several", job),
        _pop_several,
        _listed("kill:several"),
    ),
    Queue(
        lambda call, job: call("RPUSH", "kill:moved", job),
        _move,
        _listed("kill:moved", "kill:active"),
    ),
)


@dataclass(slots=True)
class Jobs:
    """What clients noted of these queues. Every job is unique."""

    sent: set[bytes] = field(default_factory=set)
    answered: set[bytes] = field(default_factory=set)
    received: Counter[bytes] = field(default_factory=Counter)

    def merge(self, other: Jobs) -> None:
        self.sent |= other.sent
        self.answered |= other.answered
        self.received += other.received

    def violations(self, left: Sequence[bytes]) -> Iterator[str]:
        known = {*self.received, *left}
        for job in sorted(self.answered - known):
            yield f"{job.decode()}: its push was answered and it is gone"
        for job in sorted(known - self.sent):
            yield f"{job.decode()} came and nobody pushed it"

    def lines(self) -> list[str]:
        again = self.received.total() - len(self.received)
        return [
            f"pushes answered          {len(self.answered)}",
            f"jobs received            {len(self.received)}",
            f"  and received again     {again}",
        ]
