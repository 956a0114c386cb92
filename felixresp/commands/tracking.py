"""Caches in clients: who read which key, and is told when it changes.

A change sends one message to each client that read the key, and forgets that they did:
whoever reads it again hears of the next change. The message is queued behind the reply
that the client has in its cache, and leaves when the change is on the disk. With BCAST
nothing is remembered: the client is told of every key that begins as it asked.

As in Redis, a key is known by its name alone, whichever database it is in. Here groups
are a part of their stream: what XPENDING answered is not true for ever.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from felixresp.commands.channels import Message
from felixresp.engine.changes import Change, Flushed, Renamed, Swapped
from felixresp.engine.keys.events import homes
from felixresp.protocol.reply import Push, Reply

if TYPE_CHECKING:
    from felixresp.commands.command import Command
    from felixresp.commands.context import Client, Context

_CHANNEL = b"__redis__:invalidate"  # Clients with RESP2 know messages by it.
_BYTES_MAX = 128 * 1024 * 1024  # Names of keys and their readers take no more.
_READER_BYTES = 50
_FORGOTTEN_MAX = 100  # For each key that is read, where a setting makes room scarce.


class Tracking:
    """How one client wants to be told. ``options`` are words of CLIENT TRACKING."""

    __slots__ = (
        "alone",
        "broken",
        "client",
        "excepted",
        "options",
        "prefixes",
        "target",
    )

    def __init__(
        self,
        client: Client,
        options: frozenset[bytes],
        prefixes: Iterable[bytes],
        target: int,
    ) -> None:
        self.client = client
        self.alone = frozenset((client.id,))  # The readers of a key that it alone read.
        self.options = options
        self.prefixes = sorted(prefixes)  # It has some with BCAST, and only then.
        self.target = target  # The client with this ID is told in its place; 0: none.
        self.broken = False  # That client was gone when it had to be told.
        self.excepted = False  # CLIENT CACHING said so of the next command.

    @property
    def remembers(self) -> bool:
        """Whether the client is to hear of the keys that it reads now."""
        return not self.prefixes and self.excepted == (b"OPTIN" in self.options)

    @property
    def flags(self) -> str:
        """In CLIENT LIST."""
        return "t" + "R" * self.broken + "B" * bool(self.prefixes)

    def end_command(self, name: bytes, *, waits: bool = False) -> None:
        """What CLIENT CACHING said holds for one command, or one transaction. One that
        waits may be answered later: then too much is remembered, never too little."""
        opted_in = b"OPTIN" in self.options
        if self.client.queued is None and not name.startswith(b"client"):
            self.excepted = self.excepted and waits and opted_in


class Tracker:
    """Every client that keeps a cache, in ``clients`` by its ID."""

    def __init__(self, outbox: list[Message], connected: Mapping[int, Client]) -> None:
        self.clients: dict[int, Tracking] = {}
        self._outbox = outbox
        self._connected = connected
        self._readers: OrderedDict[bytes, set[int] | frozenset[int]] = OrderedDict()
        self._bytes = 0  # They are those of the keys' names, and of further readers.
        self.reader_count = 0  # Each reader of each key counts.
        self._told = 0  # So many of the changes that are not handed out yet.
        self._author = 0  # The client that made these; 0 is anybody without a cache.
        self._broadcasts: dict[int, Tracking] = {}

    @property
    def key_count(self) -> int:
        """So many keys are remembered."""
        return len(self._readers)

    @property
    def prefix_count(self) -> int:
        return len({p for each in self._broadcasts.values() for p in each.prefixes})

    def start(self, tracking: Tracking) -> None:
        client = tracking.client
        client.tracking = self.clients[client.id] = tracking
        client.choose_path()
        if tracking.prefixes:
            self._broadcasts[client.id] = tracking

    def stop(self, client: Client) -> None:
        client.tracking = None
        client.choose_path()
        self.clients.pop(client.id, None)
        self._broadcasts.pop(client.id, None)
        if not self.clients:  # Nobody will ask what changed until now.
            self._told = self._author = 0
            self._forget_readers()

    def note(self, ctx: Context, command: Command, request: Sequence[bytes]) -> None:
        """A client that keeps a cache ran this command. What changed until now is told
        first: its next value of a key is a newer one."""
        client, changes = ctx.client, ctx.keyspace.ledger.changes
        if len(changes) > self._told:
            self._author = client.id
            self._tell(changes[self._told :])
            self._told = len(changes)
        tracking = client.tracking
        if command.reads and command.keys and tracking and tracking.remembers:
            for key in command.keys.find(request):
                self._remember(key, tracking)
            self._make_room(ctx.settings.tracking_table_max_keys)

    def follow(self, changes: Sequence[Change]) -> None:
        """These changes are on their way to the store."""
        if len(changes) > self._told:
            self._tell(changes[self._told :])
        if self._broadcasts:
            self._broadcast(sorted(_changed(changes)))
        self._told = self._author = 0

    def reset(self) -> None:
        """The memory is another one: nobody can say what changed."""
        self._told = self._author = 0
        self._tell_all()

    def _tell(self, changes: Sequence[Change]) -> None:
        """Those who have read what changed."""
        if any(isinstance(change, Flushed | Swapped) for change in changes):
            self._tell_all()
            return
        for key in _changed(changes):
            for client_id in sorted(self._forget(key)):
                tracking = self.clients.get(client_id)
                if tracking and not tracking.prefixes:
                    self._send_change(tracking, [key])

    def _broadcast(self, keys: Sequence[bytes]) -> None:
        for tracking in self._broadcasts.values():
            for prefix in tracking.prefixes:
                found = [key for key in keys if key.startswith(prefix)]
                if found:
                    self._send_change(tracking, found)

    def _tell_all(self) -> None:
        """No cached value holds."""
        self._forget_readers()
        for tracking in self.clients.values():
            self._send(tracking, None)

    def _send_change(self, tracking: Tracking, keys: Sequence[bytes]) -> None:
        if tracking.client.id != self._author or b"NOLOOP" not in tracking.options:
            self._send(tracking, keys)

    def _send(self, tracking: Tracking, keys: Reply) -> None:
        """In RESP2 a client can be told only as one that listens to channels."""
        client = tracking.client
        if tracking.target:
            target = self._connected.get(tracking.target)
            if target is None:
                tracking.broken = True
                if client.resp == 3:
                    broken = Push((b"tracking-redir-broken", tracking.target))
                    self._queue(client, broken)
                return
            if target.resp == 2 and target.subscriptions is not None:
                self._queue(target, Push((b"message", _CHANNEL, keys)))
            client = target
        if client.resp == 3:
            self._queue(client, Push((b"invalidate", keys)))

    def _queue(self, client: Client, message: Push) -> None:
        self._outbox.append(Message(0, message, (client.id,)))

    # --- who read what

    def _remember(self, key: bytes, tracking: Tracking) -> None:
        client_id = tracking.client.id
        readers = self._readers.get(key)
        if readers is None:
            self._readers[key] = tracking.alone
            self._bytes += len(key)
        elif client_id in readers:
            return
        else:
            if isinstance(readers, frozenset):
                readers = self._readers[key] = set(readers)
            readers.add(client_id)
            self._bytes += _READER_BYTES
        self.reader_count += 1

    def _make_room(self, keys_max: int) -> None:
        """The oldest keys go, and who read them is told: nobody may cache them on."""
        left = _FORGOTTEN_MAX
        while self._bytes > _BYTES_MAX or (left and 0 < keys_max < len(self._readers)):
            left -= left > 0
            oldest = next(iter(self._readers))
            for reader in self._forget(oldest):
                if reader in self.clients:
                    self._send(self.clients[reader], [oldest])

    def _forget(self, key: bytes) -> Iterable[int]:
        """Those who read it."""
        readers = self._readers.pop(key, None)
        if readers is None:
            return ()
        self.reader_count -= len(readers)
        self._bytes -= len(key) + _READER_BYTES * (len(readers) - 1)
        return readers

    def _forget_readers(self) -> None:
        self._readers.clear()
        self._bytes = self.reader_count = 0


def _changed(changes: Sequence[Change]) -> Iterable[bytes]:
    keys: dict[bytes, None] = {}
    for change, (_, key) in zip(changes, homes(changes), strict=True):
        if isinstance(change, Flushed | Swapped):
            continue  # All were told.
        if isinstance(change, Renamed):
            keys[change.old_key] = None
        if change.DURABLE:
            keys[key] = None
    return keys
