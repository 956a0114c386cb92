"""What a store has, beside all else, that several servers share.

One of them owns the data, and the others stand by.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import NamedTuple

from felixresp.engine.keys.keyspace import Keyspace


class Owner(NamedTuple):
    """Where the server listens that owns the data."""

    host: str
    port: int


class Peer(NamedTuple):
    """A server that stands by. A port that it does not have is 0."""

    id: str
    host: str
    redirect_port: int
    sentinel_port: int


class SharedSettings(NamedTuple):
    """A value that was set at run time. The server had started with the other one."""

    started: bytes
    value: bytes


class SharedStore(ABC):
    node: str  # This server's ID among them has 40 hex digits.

    @property
    @abstractmethod
    def secret(self) -> str:
        """Only servers with this store know it. Empty until the store has answered."""

    @property
    @abstractmethod
    def peers(self) -> Sequence[Peer]:
        """The other servers that are alive."""

    @property
    @abstractmethod
    def sure_until_s(self) -> float:
        """Nobody else owns the data before then, on clock.boot_seconds."""

    @abstractmethod
    def loaded_ahead(self) -> Keyspace | None:
        """One that has most of the data already, to be opened next; it is asked for
        once."""

    @abstractmethod
    def stand_by(
        self, port: int, follow: Callable[[Owner | None], None], *, rejoin: bool
    ) -> Awaitable[None]:
        """Until this server owns the data; it listens on ``port``. ``follow`` is told
        who does meanwhile. With ``rejoin`` this process has used the store before, and
        waits out what a first start would refuse. Raises StoreError."""

    @abstractmethod
    def retire(self) -> Awaitable[None]:
        """Until another server is ready to take over, or none will be soon."""

    @abstractmethod
    def kept(self) -> Mapping[bytes, SharedSettings]:
        """What owners of the data were set to at run time, by name. Raises
        StoreError."""

    @abstractmethod
    def keep(self, changed: Mapping[bytes, SharedSettings | None]) -> None:
        """For the next owner: all of it, or nothing where it raises StoreError. None is
        a value that is not kept any more."""
