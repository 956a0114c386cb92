"""Pub/sub subscriptions, and the outbox of published messages.

A message's recipients are fixed when it is published. It is sent after the reply of the
command or EXEC that published it, and so waits for that command's commit.

All other shards together count as one more listener, whose messages server/bus/
forwards. They get keyspace events only while a client of their plain port has a
subscription that can match an event.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Sequence
from enum import Enum
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from felixresp.commands.glob import Glob
from felixresp.commands.ports import PortKind
from felixresp.config import KEY_EVENTS
from felixresp.engine.changes import Change
from felixresp.engine.keys.events import events
from felixresp.engine.keys.subkey_events import SUBKEY_CHANNELS, subkey_messages
from felixresp.protocol.reply import Push, Simple

if TYPE_CHECKING:
    from felixresp.commands.context import Client
    from felixresp.commands.users.user import User


_NAME_BYTES = 300  # Approximate overhead of a subscription, besides its name.
_MATCHED_BYTES_MAX = 4096  # Longer channel names are not matched against patterns.
_EVENT_PREFIXES = (b"__keyspace@", b"__keyevent@", b"__subkey")
_WILDCARD = re.compile(rb"[*?\[\\]")
OTHER_SHARDS = 0  # Stands for the other shards in a list of client IDs.


class Kind(Enum):
    """The kind of a subscription. The value is the prefix of its reply types."""

    CHANNEL = b""
    PATTERN = b"p"
    SHARD = b"s"  # Only SPUBLISH sends to shard channels, and no pattern matches them.


class Subscriptions:
    """One client's subscriptions, oldest first, each with the user who made it. The
    client may have authenticated as another user since."""

    __slots__ = ("bytes", "names")

    def __init__(self) -> None:
        self.names: dict[Kind, dict[bytes, User]] = {kind: {} for kind in Kind}
        self.bytes = 0

    def count(self, kind: Kind) -> int:
        return len(self.names[kind])

    def has_user(self, name: bytes) -> bool:
        """Whether the user with this name has made any of the subscriptions."""
        users = (user for names in self.names.values() for user in names.values())
        return any(user.name == name for user in users)


class Message(NamedTuple):
    """An outgoing message.

    ``position`` is the number of changes that its command or EXEC had made when it was
    published. It puts messages and keyspace events into the right order.
    """

    position: int
    push: Push | Simple  # A line for MONITOR is a simple string.
    listeners: Sequence[int]  # Client IDs.


class Channels:
    """All subscriptions of the server. The sender drains ``outbox``."""

    def __init__(self) -> None:
        self.outbox: list[Message] = []
        self._subscribers: dict[Kind, dict[bytes, dict[int, None]]] = {
            kind: {} for kind in Kind
        }
        self.client_count = 0  # Clients that have at least one subscription.
        self._matchers: dict[bytes, Callable[[bytes], object]] = {}
        self.has_other_shards = self.other_shards_want_events = False
        # For each client ID, how many of its subscriptions want the keyspace events of
        # all shards.
        self.event_listeners: Counter[int] = Counter()

    def names(self, kind: Kind) -> Sequence[bytes]:
        """The channels or patterns that have a subscriber."""
        return list(self._subscribers[kind])

    def count(self, kind: Kind, name: bytes) -> int:
        """The number of subscribers of a channel or pattern."""
        return len(self._subscribers[kind].get(name, ()))

    def subscribe(self, client: Client, kind: Kind, name: bytes) -> None:
        if client.subscriptions is None:
            client.subscriptions = Subscriptions()
            self.client_count += 1
        subscriptions = client.subscriptions
        is_repeated = name in subscriptions.names[kind]
        subscriptions.names[kind][name] = client.user
        if is_repeated:
            return

        subscriptions.bytes += size_bytes(name)
        self._subscribers[kind].setdefault(name, {})[client.id] = None

        if wants_all_events(client, kind, name):
            self.event_listeners[client.id] += 1
        if kind is Kind.PATTERN and name not in self._matchers:
            self._matchers[name] = Glob(name).matches

    def unsubscribe(self, client: Client, kind: Kind, name: bytes) -> None:
        subscriptions = client.subscriptions
        if subscriptions is None or name not in subscriptions.names[kind]:
            return

        del subscriptions.names[kind][name]
        subscriptions.bytes -= size_bytes(name)
        if not any(subscriptions.names.values()):
            client.subscriptions = None
            self.client_count -= 1

        if wants_all_events(client, kind, name):
            self.event_listeners[client.id] -= 1
            if not self.event_listeners[client.id]:
                del self.event_listeners[client.id]

        listeners = self._subscribers[kind][name]
        del listeners[client.id]
        if not listeners:
            del self._subscribers[kind][name]
            if kind is Kind.PATTERN:
                del self._matchers[name]

    def leave(self, client: Client) -> None:
        """Remove all of the client's subscriptions."""
        if client.subscriptions is not None:
            for kind, names in client.subscriptions.names.items():
                for name in list(names):
                    self.unsubscribe(client, kind, name)

    def publish(self, channel: bytes, message: bytes, position: int = 0) -> int:
        """Publish a message and return the number of deliveries on this shard."""
        if self.has_other_shards and (
            self.other_shards_want_events or not is_event_channel(channel)
        ):
            self.outbox.append(
                Message(position, Push((channel, message)), (OTHER_SHARDS,))
            )
        return self._publish_here(channel, message, position)

    def receive(self, channel: bytes, message: bytes) -> None:
        """Deliver a message that was published on another shard.

        Its keyspace events go only to clients of the plain port, not to cluster
        clients.
        """
        start = len(self.outbox)
        self._publish_here(channel, message, 0)
        if is_event_channel(channel):
            for at in range(start, len(self.outbox)):
                queued = self.outbox[at]
                wanted = [
                    id_ for id_ in queued.listeners if id_ in self.event_listeners
                ]
                self.outbox[at] = queued._replace(listeners=wanted)

    def _publish_here(self, channel: bytes, message: bytes, position: int) -> int:
        """Queue a message for this shard's subscribers; return the number of copies.

        A client gets one copy per matching pattern. A very long channel name is not
        matched against patterns.
        """
        deliveries = self._send(
            Kind.CHANNEL, channel, Push((b"message", channel, message)), position
        )
        if len(channel) > _MATCHED_BYTES_MAX:
            return deliveries

        for pattern, match in self._matchers.items():
            if match(channel):
                push = Push((b"pmessage", pattern, channel, message))
                deliveries += self._send(Kind.PATTERN, pattern, push, position)
        return deliveries

    def publish_shard(self, channel: bytes, message: bytes, position: int = 0) -> int:
        push = Push((b"smessage", channel, message))
        return self._send(Kind.SHARD, channel, push, position)

    def pass_on(self, slot: int, channel: bytes, message: bytes, position: int) -> None:
        """Send a shard channel's message to the shard of that slot."""
        push = Push((channel, message, b"%d" % slot))
        self.outbox.append(Message(position, push, (OTHER_SHARDS,)))

    def announce(self, changes: Sequence[Change], classes: str) -> None:
        """Publish the keyspace events of one command or EXEC.

        ``classes`` is the setting notify-keyspace-events, which selects the events.
        """
        has_subscribers = self._subscribers[Kind.CHANNEL] or self._matchers
        if not (has_subscribers or self.other_shards_want_events):
            return

        if "A" in classes:
            classes += KEY_EVENTS
        has_subkey_events = not SUBKEY_CHANNELS.isdisjoint(classes)

        for event in events(changes):
            position, kind, name, db, key = event
            if kind in classes:
                if "K" in classes:
                    self.publish(b"__keyspace@%d__:%b" % (db, key), name, position)
                if "E" in classes:
                    self.publish(b"__keyevent@%d__:%b" % (db, name), key, position)
                if has_subkey_events:
                    for channel, text in subkey_messages(
                        changes[position], event, classes
                    ):
                        self.publish(channel, text, position)

        # A PUBLISH inside EXEC belongs between the events of the commands around it.
        self.outbox.sort(key=attrgetter("position"))

    def _send(self, kind: Kind, name: bytes, push: Push, position: int) -> int:
        listeners = self._subscribers[kind].get(name)
        if listeners is None:
            return 0
        self.outbox.append(Message(position, push, tuple(listeners)))
        return len(listeners)


def is_event_channel(channel: bytes) -> bool:
    return channel.startswith(_EVENT_PREFIXES)


def wants_all_events(client: Client, kind: Kind, name: bytes) -> bool:
    """Tell whether a subscription needs the keyspace events of all shards: it is on the
    plain port, and can match an event's channel."""
    if client.port_kind is not PortKind.PLAIN or kind is Kind.SHARD:
        return False
    if kind is Kind.CHANNEL:
        return is_event_channel(name)

    literal = _WILDCARD.split(name, maxsplit=1)[0]
    return is_event_channel(literal) or any(
        prefix.startswith(literal) for prefix in _EVENT_PREFIXES
    )


def size_bytes(name: bytes) -> int:
    return len(name) + _NAME_BYTES
