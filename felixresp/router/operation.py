"""What an operation over several shards works with. It does no I/O itself.

An operation is a generator. It sends requests to shards through its Caller, and returns
the client's reply. To wait, it yields calls, and is resumed once any of them is done.
If it yields no call, it is resumed after the other clients' turns.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable, Sequence
from typing import Final, Protocol

from felixresp.shard_map import DATABASE_SLOTS, ShardMap
from felixresp.slots import hash_slot

HOLD_S: Final = 4.0  # Wait for a primary; most clients time out after 5 s.
NO_PRIMARY: Final = b"-TRYAGAIN shard %d has no owner that answers\r\n"
# A key in a client's notes: the client prefers an error to waiting for a shard that is
# down.
FAILS_FAST: Final = "fails fast"


class Call:
    """One request to a shard. ``reply`` is one whole reply in the client's protocol.

    If the call has ``failed``, the reply is an error. A failed call that was ``sent``
    may have run. The client goes on without the reply of one that is ``abandoned``.
    """

    def __init__(self, shard: int) -> None:
        self.shard = shard
        self.done = False
        self.failed = False
        self.sent = True
        self.abandoned = False
        self.reply = b""


def no_primary(shard: int) -> Call:
    call = Call(shard)
    call.done = call.failed = True
    call.sent, call.reply = False, NO_PRIMARY % shard
    return call


Operation = Generator[Sequence[Call], None, bytes]


def all_of(calls: Iterable[Call]) -> Generator[Sequence[Call]]:
    for call in calls:
        if not call.done:
            yield (call,)


class Shards:
    """Finds the ID of the shard that has a slot, a key or a database."""

    def __init__(self, shard_map: ShardMap) -> None:
        self.map = shard_map
        self.ids = sorted(shard_map.by_id)

    def of_slot(self, slot: int) -> int:
        return self.map.slot_ids[slot]

    def of_key(self, key: bytes) -> int:
        return self.of_slot(hash_slot(key))

    def of_db(self, db: int) -> int:
        return self.of_slot(DATABASE_SLOTS[db])

    def is_local(self, shard: int) -> bool:
        return self.map.is_local(self.map.by_id[shard])


class Caller(Protocol):
    """The client of an operation. ``home`` is the shard of its database."""

    id: int
    db: int
    resp: int
    home: int
    shards: Shards
    notes: dict[str, object]  # Kept for the client's later operations, until RESET.

    def ask(
        self, shard: int, request: Sequence[bytes], *, interruptible: bool = False
    ) -> Call:
        """Send a request as the client. One that may block is ``interruptible``."""
        ...

    def ask_permission(self, shard: int, request: Sequence[bytes]) -> Call:
        """Ask whether the client may send this request, which is not run."""
        ...

    def interrupt(self, call: Call) -> None:
        """Make the shard's newest call answer as at its timeout, if it blocks."""
        ...

    def abandon(self, call: Call) -> None:
        """Do not wait for this call. The shard may still run it."""
        ...

    def withdraw(self, call: Call) -> bool:
        """Abandon the call; return True if that was in time for it not to be sent."""
        ...

    def give_back(self, shard: int) -> Call:
        """Ask the shard to undo what its newest call delivers. It replies 1 if so."""
        ...

    def tick(self, awaited: Iterable[Call] = ()) -> Call:
        """Return a call that is done at the next health check, to wait with a timeout.
        A shard becomes late if an ``awaited`` call stays unanswered for a few
        checks."""
        ...

    def now_s(self) -> float: ...

    def is_late(self, shard: int) -> bool:
        """Whether a prompt answer of the shard is overdue. If that lasts, the shard
        ``is_down``."""
        ...

    def is_down(self, shard: int) -> bool: ...

    def is_behind(self, shard: int) -> bool:
        """Whether the shard has yet to answer an abandoned call."""
        ...

    def has_used(self, shard: int) -> bool: ...

    def close(self) -> None:
        """Disconnect the client."""
        ...
