"""The extra interface of a store that several servers share, for failover.

One server is the primary and owns the data; the others are standbys.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Generator, Sequence
from typing import NamedTuple

from felixresp.engine.keys.keyspace import Keyspace
from felixresp.storage.checkpoint.backup_file import UserRows
from felixresp.storage.checkpoint.checkpointer import Checkpointer
from felixresp.storage.formats.records import State


class Primary(NamedTuple):
    """The address of the primary."""

    host: str
    port: int


class Peer(NamedTuple):
    """A standby. A port that it does not listen on is 0."""

    id: str
    host: str
    port: int
    redirect_port: int
    sentinel_port: int


class Slots(NamedTuple):
    """A shard's slots; ``pruned`` if it is known to hold no key of other slots."""

    first: int
    last: int
    pruned: bool


class SharedStore(ABC):
    # A shard's slots, as read when the store was last opened.
    slots: Slots | None = None
    # While this returns False, the server stays a standby.
    may_take_over: Callable[[], bool] | None = None
    # If this returns True, the server lets another standby take over first.
    gives_way: Callable[[], bool] | None = None
    port: int  # Where this server listens; 0 for a tool.
    node: str  # This server's ID: 40 hex digits.

    @property
    @abstractmethod
    def secret(self) -> str:
        """A secret shared by this store's servers; empty until the store answers."""

    @property
    @abstractmethod
    def peers(self) -> Sequence[Peer]:
        """The other live servers."""

    @property
    @abstractmethod
    def lease_until_s(self) -> float:
        """The end of this primary's lease, on clock.boot_seconds."""

    @abstractmethod
    def is_ready_standby(self) -> bool:
        """Whether this standby has loaded the data, or cannot as the store is down."""

    @abstractmethod
    def keep_alive(self) -> None:
        """Keep the heartbeats going although the event loop is blocked."""

    @abstractmethod
    def take_standby_keyspace(self) -> Keyspace | None:
        """Hand over the keyspace that this server kept up to date as a standby, for the
        next ``open``. Returns None if there is none, or it was handed over before."""

    @abstractmethod
    def stand_by(
        self, port: int, follow: Callable[[Primary | None], None], *, rejoin: bool
    ) -> Awaitable[None]:
        """Wait as a standby, listening on ``port``, until this server is the primary.

        Meanwhile ``follow`` is called with the current primary. ``rejoin`` means that
        this process has used the store before, so it waits out conditions that would
        fail a first start. Raises StoreError.
        """

    @abstractmethod
    def retire(self) -> Awaitable[None]:
        """Wait until a standby is ready for failover, or none will be soon."""

    @property
    @abstractmethod
    def checkpointer(self) -> Checkpointer:
        """The checkpointer of the open keyspace."""

    @abstractmethod
    def backup_chunks(
        self, state: State | None = None, users: UserRows = frozendict()
    ) -> Generator[bytes | None]:
        """Yield the last checkpoint and ``users`` as a backup file, and None while the
        next chunk is not there yet. Raises StoreError, also if the stored checkpoint is
        not the one with ``state``."""
