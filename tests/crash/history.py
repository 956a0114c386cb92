"""The history that clients record in a crash run, and its invariants.

Only the clients' own notes count, and one clock for all of them. A command whose
reply was lost proves nothing: it may or may not have happened.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from tests.crash.jobs import Jobs


@dataclass(frozen=True, slots=True)
class Poll:
    started_ns: int
    returned_ns: int
    ids: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class Ack:
    """``answer`` is None when the reply was lost."""

    entry_id: bytes
    returned_ns: int
    answer: int | None


@dataclass(slots=True)
class History:
    """Every thread writes its own; they are merged when all have ended."""

    sent: set[bytes] = field(default_factory=set)  # payloads, each of them unique
    # Of these more than one may have arrived: no answer came, and they name no ID.
    sent_again: set[bytes] = field(default_factory=set)
    added: dict[bytes, bytes] = field(default_factory=dict)  # answered id: payload
    added_ns: list[int] = field(default_factory=list)  # when the answers came
    polls: list[Poll] = field(default_factory=list)
    acks: list[Ack] = field(default_factory=list)
    jobs: Jobs = field(default_factory=Jobs)
    errors: list[str] = field(default_factory=list)
    reconnects: int = 0

    def merge(self, other: History) -> None:
        self.sent |= other.sent
        self.sent_again |= other.sent_again
        self.added |= other.added
        self.added_ns += other.added_ns
        self.polls += other.polls
        self.acks += other.acks
        self.jobs.merge(other.jobs)
        self.errors += other.errors
        self.reconnects += other.reconnects


@dataclass(frozen=True, slots=True)
class Final:
    """The server after the last entry was drained and it was killed once more."""

    entries: Mapping[bytes, bytes]  # id: payload
    last_id: bytes
    last_delivered_id: bytes
    lag: int | None
    pending: int
    returned: tuple[bytes, ...]  # what one more poll got
    jobs: Sequence[bytes] = ()  # what is left in the queues of jobs.py
    half_done: Sequence[str] = ()  # what shows that a script was stored in part


@dataclass(frozen=True, slots=True)
class Event:
    """Something that the clients should hardly notice."""

    name: str
    began_ns: int
    ended_ns: int
    claims_stand: bool  # Else what was handed out before may come again at once.


def violations(
    history: History, final: Final, events: Sequence[Event], visibility_ms: int
) -> Iterator[str]:
    """One line for each promise that was broken."""
    yield from history.errors
    yield from _lost(history, final)
    yield from history.jobs.violations(final.jobs)
    yield from final.half_done
    yield from delivered_after_ack(history.polls, history.acks)
    yield from delivered_while_claimed(history.polls, events, visibility_ms)
    yield from finished_twice(history.acks)
    yield from _skipped(history, final)
    if final.pending:
        yield f"{final.pending} entries are still pending"
    if final.last_delivered_id != final.last_id:
        yield (
            f"the group stands at {final.last_delivered_id.decode()},"
            f" the stream ends at {final.last_id.decode()}"
        )
    if final.lag != 0:
        yield f"the lag is {final.lag}"
    for entry_id in final.returned:
        yield f"{entry_id.decode()} came again after the last restart"


def _lost(history: History, final: Final) -> Iterator[str]:
    for entry_id, payload in history.added.items():
        if final.entries.get(entry_id) != payload:
            yield f"{entry_id.decode()}: its XADD was answered and it is gone"
    copies = Counter(final.entries.values())
    for payload, count in copies.items():
        if payload not in history.sent:
            yield f"{payload.decode()} is there and nobody sent it"
        elif count > 1 and payload not in history.sent_again:
            yield f"{payload.decode()} is there {count} times"


def delivered_after_ack(polls: Iterable[Poll], acks: Iterable[Ack]) -> Iterator[str]:
    """An answer of 0 also means finished: only what was received is ever acked."""
    finished_ns: dict[bytes, int] = {}
    for ack in acks:
        if ack.answer is not None:
            known = finished_ns.get(ack.entry_id, ack.returned_ns)
            finished_ns[ack.entry_id] = min(known, ack.returned_ns)
    for poll in polls:
        for entry_id in poll.ids:
            if finished_ns.get(entry_id, poll.started_ns) < poll.started_ns:
                yield f"{entry_id.decode()} was handed out after its ack was answered"


def delivered_while_claimed(
    polls: Iterable[Poll], events: Iterable[Event], visibility_ms: int
) -> Iterator[str]:
    """A claim stands for its time, unless the server that knew of it crashed."""
    crashes = [event for event in events if not event.claims_stand]
    # The server rounds the time of a delivery down to a whole millisecond.
    shortest_ns = (visibility_ms - 1) * 10**6
    claims: dict[bytes, Poll] = {}
    for poll in sorted(polls, key=lambda poll: poll.returned_ns):
        for entry_id in poll.ids:
            other, claims[entry_id] = claims.get(entry_id), poll
            if other is None:
                continue
            # Held replies leave together, so the server may have run either poll first.
            apart_ns = max(
                poll.returned_ns - other.started_ns, other.returned_ns - poll.started_ns
            )
            since_ns = min(other.started_ns, poll.started_ns)
            if apart_ns < shortest_ns and not any(
                crash.began_ns < poll.returned_ns and since_ns < crash.ended_ns
                for crash in crashes
            ):
                yield (
                    f"{entry_id.decode()} was handed out again within"
                    f" {apart_ns / 10**6:.1f} ms, while it was claimed"
                )


def finished_twice(acks: Iterable[Ack]) -> Iterator[str]:
    finished = Counter(ack.entry_id for ack in acks if ack.answer == 1)
    for entry_id, count in finished.items():
        if count > 1:
            yield f"{entry_id.decode()} was acked {count} times, each answered with 1"


def _skipped(history: History, final: Final) -> Iterator[str]:
    """With nothing pending, an entry that nobody acked was lost by the group."""
    acked = {ack.entry_id for ack in history.acks}
    for entry_id in final.entries:
        if entry_id not in acked:
            yield f"{entry_id.decode()} is finished and nobody ever acked it"
