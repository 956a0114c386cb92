"""Changes of a consumer group. Deliveries and acks are in hot.py."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from felixresp.engine.ids import EntryID

if TYPE_CHECKING:
    from felixresp.engine.groups.consumers.handouts import Consumer
    from felixresp.engine.groups.dlq.dead_letters import DeadLetter
    from felixresp.engine.groups.group import Group
    from felixresp.engine.groups.lanes.key_rules import KeyRule

COUNT_MAX = 2**63 - 1  # The highest count that a client may set.


class Tally(NamedTuple):
    """The delivery counters of one pending entry."""

    attempts: int
    deliveries: int
    first_ms: int  # Time of the first delivery; a redrive resets it.

    def again(self, now_ms: int, *, attempts: int = 1, deliveries: int = 1) -> Tally:
        """Count another delivery, capped at what a RESP integer can hold."""
        return Tally(
            min(self.attempts + attempts, COUNT_MAX),
            min(self.deliveries + deliveries, COUNT_MAX),
            self.first_ms or now_ms,
        )

    def undone(self, times: int = 1) -> Tally:
        """Take back the last ``times`` deliveries."""
        return Tally(
            max(self.attempts - times, 0),
            max(self.deliveries - times, 0),
            self.first_ms,
        )


# fmt: off
@dataclass(slots=True)
class GroupCreated:
    """A group was created.

    Head and counts are copies, as the group may change again in the same batch.
    """
    target: Group
    head: EntryID
    entries_read: int | None
    entries_up_to_head: int  # Live entries at or below the head.
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 10
    event: ClassVar[bytes] = b"xgroup-create"


@dataclass(slots=True)
class GroupDestroyed:
    target: Group
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = True
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 11
    event: ClassVar[bytes] = b"xgroup-destroy"


@dataclass(slots=True)
class GroupMoved:
    """XGROUP SETID, XCLAIM LASTID: the group's head moved to ``head``."""
    target: Group
    head: EntryID
    entries_read: int | None
    entries_up_to_head: int
    event: bytes = b"xgroup-setid"
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 12

    @property
    def WAKES(self) -> bool:  # noqa: N802 - a column of the change table
        # Redis wakes no blocked client for this, so mode redis does not either.
        return self.target.mode.leases


@dataclass(slots=True)
class ConsumerCreated:
    target: Group
    consumer: Consumer
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 13
    event: ClassVar[bytes] = b"xgroup-createconsumer"


@dataclass(slots=True)
class ConsumerDeleted:
    """The consumer was deleted; its claims were already released or settled."""
    target: Group
    consumer: Consumer
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    # If its entries are redelivered, the HandedBack before this change wakes readers.
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 14
    event: ClassVar[bytes] = b"xgroup-delconsumer"


@dataclass(slots=True)
class Forced:
    """XCLAIM or XNACK FORCE made these entries pending, with no owner yet."""
    target: Group
    ids: tuple[EntryID, ...]
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 17
    event: ClassVar[bytes] = b""


@dataclass(slots=True)
class Passed:
    """The head moved over entries that need no ack (NOACK, deleted entries).

    They count as finished, and the cursor moves too.
    """
    target: Group
    head: EntryID
    entries_read: int | None
    entries_up_to_head: int
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 18
    event: ClassVar[bytes] = b""


@dataclass(slots=True)
class Died:
    """These entries were finished and moved to the dead-letter queue."""
    target: Group
    letters: tuple[DeadLetter, ...]
    outcome: bytes  # How the claim ended, if one was still held.
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 20
    event: ClassVar[bytes] = b"xdead"


@dataclass(slots=True)
class Redriven:
    """Dead letters left the DLQ and await redelivery, with their attempts reset."""
    target: Group
    ids: tuple[EntryID, ...]
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = True
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 21
    event: ClassVar[bytes] = b""


@dataclass(slots=True)
class Discarded:
    """Dead letters were removed from the DLQ for good."""
    target: Group
    ids: tuple[EntryID, ...]
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = True  # A full DLQ may have capacity again.
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 22
    event: ClassVar[bytes] = b""


@dataclass(slots=True)
class Lapsed:
    """Claims expired: the entries await redelivery, listed under their last owner."""
    target: Group
    ids: tuple[EntryID, ...]
    now_ms: int
    outcome: bytes  # Empty if the reply was never sent, which counts as no attempt.
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = False
    WAKES: ClassVar[bool] = True
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 23
    event: ClassVar[bytes] = b""


@dataclass(slots=True)
class Refunded:
    """A delivery whose job was never started no longer counts for a rate limit."""
    target: Group
    key: bytes
    at_ms: int  # When the delivery was counted.
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = False
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    # Journaled as a Lapsed without entries: see skippable_codec.py.
    KIND: ClassVar[int] = 23
    event: ClassVar[bytes] = b""


@dataclass(slots=True)
class WindowsShifted:
    """The system clock was set, so the times in the rate limits' windows must move."""
    target: Group
    by_ms: int  # 0 if the clock was set while no server ran.
    now_ms: int  # Any later time in a window is moved back to this one.
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = False
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    # Journaled as a Lapsed without entries: see skippable_codec.py.
    KIND: ClassVar[int] = 23
    event: ClassVar[bytes] = b""


@dataclass(slots=True)
class HandedBack:
    """Claims were released: the entries await redelivery, now or after a delay."""
    target: Group
    redeliver_at_ms: dict[EntryID, int]  # When each delay ends; 0 to redeliver now.
    tallies: dict[EntryID, Tally]  # Entries missing here keep their counts.
    now_ms: int
    outcome: bytes
    reason: bytes
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = True
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 25
    event: ClassVar[bytes] = b""


@dataclass(slots=True)
class Due:
    """Delays ended: the entries await redelivery. This is not journaled, because it
    follows from the stored times."""
    target: Group
    ids: tuple[EntryID, ...]
    DURABLE: ClassVar[bool] = False
    MUST_WAIT: ClassVar[bool] = False
    WAKES: ClassVar[bool] = True
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 0
    event: ClassVar[bytes] = b""


@dataclass(slots=True)
class Sought:
    """XGROUP SEEK: restart at ``head``, discarding every claim, delay and count."""
    target: Group
    head: EntryID
    entries_read: int | None
    entries_up_to_head: int
    now_ms: int
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = True
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 26
    event: ClassVar[bytes] = b"xgroup-setid"


@dataclass(slots=True)
class Configured:
    """Replaces all of the group's own settings and its paused flag."""
    target: Group
    own: dict[str, str]  # Names without the ``group-`` prefix.
    paused: bool
    learned_visibility_ms: int
    deadline_ms: int  # Given to existing claims if the group switches to lease mode.
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = False  # A Ready change follows if polls may resume.
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 27
    event: ClassVar[bytes] = b""


@dataclass(slots=True)
class KeyRuleChanged:
    """Replaces one ordering key's rule, and ends the pauses due by ``wall_ms``."""
    target: Group
    rule: KeyRule
    wall_ms: int
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = False  # A Ready change follows, which wakes readers.
    WATCHED: ClassVar[bool] = False
    # Journaled as a Lapsed without entries: see skippable_codec.py.
    KIND: ClassVar[int] = 23
    event: ClassVar[bytes] = b""


@dataclass(slots=True)
class Ready:
    """Throttled polls may try again: capacity was freed, or settings changed."""
    target: Group
    DURABLE: ClassVar[bool] = False
    MUST_WAIT: ClassVar[bool] = False
    WAKES: ClassVar[bool] = True
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 0
    event: ClassVar[bytes] = b""
# fmt: on
