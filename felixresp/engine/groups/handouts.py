"""Who holds what: consumers, members, their hand-outs and their connections.

What is gone is forgotten at once: a connection may outlive any number of
streams, groups and consumers that it used.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple

from felixresp.engine.ids import EntryID

if TYPE_CHECKING:
    from felixresp.engine.groups.group import Group


DEFAULT_USER = b"default"
WAITS_UNKNOWN = -1


class Consumer:
    """A durable name, and the hand-outs that still have pending entries."""

    __slots__ = (
        "_newest", "_older", "active_ms", "members", "name", "noted", "number",
        "seen_ms", "waits_ms",
    )  # fmt: skip

    def __init__(self, number: int, name: bytes) -> None:
        self.number = number
        self.name = name
        self.seen_ms = 0
        self.active_ms = -1
        self.noted: object = None  # See Cut.note().
        # It leaves others so long before it takes their work over; no restart needs it.
        self.waits_ms = WAITS_UNKNOWN
        # Most have one hand-out at a time, for which a dict takes too long.
        self._newest: HandOut | None = None
        self._older: dict[HandOut, None] = {}
        self.members: dict[bytes, Member] = {}

    @property
    def handouts(self) -> list[HandOut]:
        """The oldest is the first."""
        return [*self._older, self._newest] if self._newest else [*self._older]

    @property
    def holds_any(self) -> bool:
        return bool(self._newest or self._older)

    def hold(self, handout: HandOut) -> None:
        if self._newest is not None:
            self._older[self._newest] = None
        self._newest = handout

    def release(self, handout: HandOut) -> None:
        if handout is self._newest:
            self._newest = None
        else:
            self._older.pop(handout, None)

    @property
    def pending(self) -> int:
        return sum(handout.live for handout in self.handouts)

    @property
    def is_connected(self) -> bool:
        return any(member.connections for member in self.members.values())

    def member(self, user: bytes) -> Member:
        member = self.members.get(user)
        if member is None:
            member = self.members[user] = Member(self, user)
        return member


class Attachment:
    """What one connection did as one member. The connection may keep it, to find the
    member again; once that is over, it has neither group nor member."""

    __slots__ = ("group", "member", "reclaimed", "reserved")

    def __init__(self, group: Group, member: Member) -> None:
        self.group: Group | None = group
        self.member: Member | None = member
        self.reclaimed = False  # Its one RECLAIM is used up.
        self.reserved: list[EntryID] = []  # They descend; some may be settled.

    def member_for(self, group: Group, name: bytes, user: bytes) -> Member | None:
        """Its member, if that is the one meant."""
        member = self.member
        if member is None or self.group is not group:
            return None
        return member if member.consumer.name == name and member.user == user else None

    def end(self) -> None:
        self.group = self.member = None
        self.reserved.clear()


class Member:
    """A consumer name together with the user that uses it: who owns a claim."""

    __slots__ = ("connections", "consumer", "since_ms", "user")

    def __init__(self, consumer: Consumer, user: bytes) -> None:
        self.consumer = consumer
        self.user = user
        self.connections: dict[int, Attachment] = {}  # Client IDs are the keys.
        self.since_ms = 0  # It has been connected without a break since then.

    def handouts(self) -> list[HandOut]:
        return [h for h in self.consumer.handouts if h.member is self]


class Departure:
    """A member whose last connection closed; it may come back until ``due_ms``."""

    __slots__ = ("due_ms", "handouts")

    def __init__(self, due_ms: int) -> None:
        self.due_ms = due_ms
        self.handouts: list[HandOut] | None = None  # They are still to be looked at.


class Attempt(NamedTuple):
    """One time an entry was held, and how that ended; times are unix ms."""

    consumer: bytes
    began_ms: int
    ended_ms: int
    how: bytes
    reason: bytes


class HandOut:
    """Entries given to one member at once: one shared claim.

    One object for the whole batch keeps a claim small; an entry whose claim
    changes gets a hand-out of its own.
    """

    __slots__ = (
        "began_ms",
        "charged",
        "chosen",
        "client_id",
        "consumer",
        "deadline_ms",
        "group",
        "handed_ms",
        "ids",
        "left",
        "live",
        "member",
        "nonce",
        "returns_ms",
    )

    def __init__(
        self,
        group: Group,
        member: Member | None,
        ids: list[EntryID],
        handed_ms: int,
        began_ms: int,
    ) -> None:
        self.group = group
        self.member = member  # None means that nobody holds it: redriven, handed back.
        self.consumer = None if member is None else member.consumer
        self.ids = ids
        self.handed_ms = handed_ms  # The idle time starts then.
        self.began_ms = began_ms  # The attempt began then.
        self.live = len(ids)  # So many entries still point here.
        self.deadline_ms = 0
        self.client_id = 0  # This connection got it.
        self.charged = False  # A history read elsewhere has cost its attempt.
        self.chosen = False  # The client chose the deadline.
        self.nonce = 0  # Its receipts have it; 0 means that none was given.
        self.left = False  # Its member is gone, and that set the deadline.
        self.returns_ms = 0  # This is the deadline again when the member is back.
        if self.consumer is not None:
            self.consumer.hold(self)
        if group.idle_order is not None:
            group.idle_order.add(self)

    def end_early(self, deadline_ms: int) -> None:
        """Its member is gone: the claim ends then, unless the member comes back."""
        self.returns_ms, self.left = self.deadline_ms, True
        self.deadline_ms = deadline_ms

    def let_go(self) -> None:
        """One entry does not point here any more."""
        self.live -= 1
        if not self.live:
            self.end()

    def end(self) -> None:
        """No entry points here any more."""
        if self.consumer is not None:
            self.consumer.release(self)

    def part(self, ids: list[EntryID]) -> HandOut:
        """The same claim on some of its entries, to be changed by itself."""
        part = HandOut(self.group, self.member, ids, self.handed_ms, self.began_ms)
        part.client_id, part.charged = self.client_id, self.charged
        part.nonce, part.chosen = self.nonce, self.chosen
        part.deadline_ms = self.deadline_ms
        return part


class Connections:
    """By client id."""

    __slots__ = ("_members",)

    def __init__(self) -> None:
        self._members: dict[int, dict[Member, Group]] = {}

    def __len__(self) -> int:
        return sum(map(len, self._members.values()))

    def add(self, client_id: int, group: Group, member: Member) -> None:
        member.connections[client_id] = Attachment(group, member)
        self._members.setdefault(client_id, {})[member] = group

    def close(self, client_id: int) -> Iterable[tuple[Member, Group]]:
        """Those it counted for; the caller takes it from them."""
        return self._members.pop(client_id, {}).items()

    def forget(self, consumer: Consumer) -> None:
        """The consumer is gone."""
        for member in consumer.members.values():
            for client_id, attachment in member.connections.items():
                attachment.end()
                members = self._members[client_id]
                del members[member]
                if not members:
                    del self._members[client_id]
            member.connections.clear()

    def forget_group(self, group: Group) -> None:
        """The group is gone."""
        for consumer in group.consumers.values():
            self.forget(consumer)


def is_armed(item: tuple[int, int, HandOut]) -> bool:
    """Whether this item of ``deadlines`` still speaks of a claim's deadline."""
    return bool(item[2].live) and item[2].deadline_ms == item[0]
