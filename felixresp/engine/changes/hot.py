"""The changes of any subject that are made thousands of times a second.

This file is compiled, and they are plain classes: mypyc leaves a dataclass's
``__init__`` interpreted.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar

from felixresp.engine.ids import EntryID

if TYPE_CHECKING:
    from felixresp.engine.changes.groups import Tally
    from felixresp.engine.collections.collection import Collection
    from felixresp.engine.groups.consumers.handouts import Member
    from felixresp.engine.groups.group import Group
    from felixresp.engine.streams.stream import Stream
    from felixresp.engine.strings.string_value import String
    from felixresp.engine.value import Value

# ruff: noqa: A002, PLR0913, PLR0917 - the arguments are the fields


class Created:
    """An empty value was created under a key; a rename may follow at once."""

    __slots__ = ("db", "key", "target")
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = True
    WATCHED: ClassVar[bool] = True
    KIND: ClassVar[int] = 1
    event: ClassVar[bytes] = b"new"

    def __init__(self, target: Value, db: int, key: bytes) -> None:
        self.target = target
        self.db = db
        self.key = key


class Dropped:
    """The key was removed: DEL, FLUSH, expiry, or overwritten."""

    __slots__ = ("event", "target")
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = True
    WATCHED: ClassVar[bool] = True
    KIND: ClassVar[int] = 2

    def __init__(self, target: Value, event: bytes = b"del") -> None:
        self.target = target
        self.event = event


class ExpirySet:
    __slots__ = ("event", "expire_ms", "target")
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = True
    KIND: ClassVar[int] = 4

    def __init__(
        self, target: Value, expire_ms: int | None, event: bytes = b"expire"
    ) -> None:
        self.target = target
        self.expire_ms = expire_ms  # Unix time; None for no expiry.
        self.event = event


class StringSet:
    __slots__ = ("data", "event", "target")
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = True
    WATCHED: ClassVar[bool] = True
    KIND: ClassVar[int] = 5

    def __init__(self, target: String, data: bytes, event: bytes = b"set") -> None:
        self.target = target
        self.data = data
        self.event = event


class Edited:
    """A collection changed. Its type defines the operation ``op`` and its arguments.

    The arguments, ``words``, state the result: for HINCRBY the sum, for SPOP the
    members that were removed. They are encoded only at the commit, so nobody may change
    the list after it is recorded.
    """

    __slots__ = ("event", "op", "target", "words")
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = True
    WATCHED: ClassVar[bool] = True
    KIND: ClassVar[int] = 59

    def __init__(
        self, target: Collection, op: int, words: list[bytes], event: bytes = b""
    ) -> None:
        self.target = target
        self.op = op
        self.words = words
        self.event = event


class Appended:
    """An entry was appended to the stream."""

    __slots__ = ("entry", "id", "opens", "size", "target")
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = True
    WATCHED: ClassVar[bool] = True
    KIND: ClassVar[int] = 6
    event: ClassVar[bytes] = b"xadd"

    def __init__(
        self, target: Stream, id: EntryID, entry: bytes, size: int, opens: bool
    ) -> None:
        self.target = target
        self.id = id
        self.entry = entry  # Raw RESP.
        self.size = size  # Bytes that it would take in Redis's listpack.
        self.opens = opens  # Whether it starts a new node.


class _Delivery:
    """Base of delivery changes. Replies wait for their commit only if the group's
    claims are durable."""

    __slots__ = ("target",)
    DURABLE: ClassVar[bool] = True
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    event: ClassVar[bytes] = b""

    def __init__(self, target: Group) -> None:
        self.target = target

    @property
    def MUST_WAIT(self) -> bool:  # noqa: N802 - a column of the change table
        return self.target.durable_claims


class Delivered(_Delivery):
    """New entries were delivered for the first time."""

    __slots__ = (
        "deadline_ms",
        "entries_read",
        "entries_up_to_head",
        "head",
        "ids",
        "member",
        "nonce",
        "now_ms",
    )  # fmt: skip
    KIND: ClassVar[int] = 15

    def __init__(
        self,
        target: Group,
        member: Member,
        ids: list[EntryID],
        head: EntryID,
        entries_read: int | None,
        entries_up_to_head: int,
        now_ms: int,
        deadline_ms: int,
        nonce: int = 0,
    ) -> None:
        self.target = target
        self.member = member
        self.ids = ids  # Ascending, never empty.
        self.head = head
        self.entries_read = entries_read
        self.entries_up_to_head = entries_up_to_head
        self.now_ms = now_ms
        self.deadline_ms = deadline_ms  # 0 if the claim does not expire.
        self.nonce = nonce  # The random part of the receipts; 0 if there are none.


class Claimed(_Delivery):
    """Pending entries changed owner, or their counts changed."""

    __slots__ = (
        "began_ms",
        "deadline_ms",
        "idle_since_ms",
        "member",
        "nonce",
        "outcome",
        "tallies"
    )  # fmt: skip
    KIND: ClassVar[int] = 16

    def __init__(
        self,
        target: Group,
        member: Member,
        tallies: dict[EntryID, Tally],
        idle_since_ms: int,
        began_ms: int,
        deadline_ms: int,
        nonce: int = 0,
        outcome: bytes = b"",
    ) -> None:
        self.target = target
        self.member = member
        self.tallies = tallies
        self.idle_since_ms = idle_since_ms  # Start of their idle time.
        self.began_ms = began_ms  # Start of the attempt; a heartbeat keeps it.
        self.deadline_ms = deadline_ms
        self.nonce = nonce
        self.outcome = outcome  # How the previous claim ended; empty if it continues.


class Extended(_Delivery):
    """These claims were extended to a new deadline."""

    __slots__ = ("deadline_ms", "idle_since_ms", "ids")
    KIND: ClassVar[int] = 24

    def __init__(
        self,
        target: Group,
        ids: tuple[EntryID, ...],
        idle_since_ms: int,
        deadline_ms: int,
    ) -> None:
        self.target = target
        self.ids = ids
        self.idle_since_ms = idle_since_ms
        self.deadline_ms = deadline_ms


class Finished:
    """These entries are done: acked, skipped, or read with NOACK."""

    __slots__ = ("ids", "target")
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = True
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 19
    event: ClassVar[bytes] = b""

    def __init__(self, target: Group, ids: list[EntryID]) -> None:
        self.target = target
        self.ids = ids


class ReadAhead:
    """The look-ahead moved the head past the entries in ``masks``, which stay new."""

    __slots__ = ("entries_read", "entries_up_to_head", "head", "masks", "target")
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = False
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 53
    event: ClassVar[bytes] = b""

    def __init__(
        self,
        target: Group,
        masks: dict[EntryID, int],
        head: EntryID,
        entries_read: int | None,
        entries_up_to_head: int,
    ) -> None:
        self.target = target
        self.masks = masks  # A bit for each entry, by its stream node's first ID.
        self.head = head
        self.entries_read = entries_read
        self.entries_up_to_head = entries_up_to_head


class Taken:
    """These entries, which the look-ahead had passed over, are no longer new. They are
    finished, unless the change before this one made them pending."""

    __slots__ = ("masks", "target")
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = False
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    KIND: ClassVar[int] = 54
    event: ClassVar[bytes] = b""

    def __init__(self, target: Group, masks: dict[EntryID, int]) -> None:
        self.target = target
        self.masks = masks  # A bit for each entry, by its stream node's first ID.


class Charged:
    """Deliveries count for a rate limit: ``count`` for each of ``keys``. These are
    ordering keys, or the empty key for the rate of the whole group."""

    __slots__ = ("at_ms", "count", "keys", "slot_ms", "target", "window_ms")
    DURABLE: ClassVar[bool] = True
    MUST_WAIT: ClassVar[bool] = False
    WAKES: ClassVar[bool] = False
    WATCHED: ClassVar[bool] = False
    # Journaled as a Lapsed without entries: see skippable_codec.py.
    KIND: ClassVar[int] = 23
    event: ClassVar[bytes] = b""

    def __init__(
        self,
        target: Group,
        keys: list[bytes],
        count: int,
        at_ms: int,
        window_ms: int,
        slot_ms: int,
    ) -> None:
        self.target = target
        self.keys = keys
        self.count = count
        self.at_ms = at_ms
        self.window_ms = window_ms
        self.slot_ms = slot_ms
