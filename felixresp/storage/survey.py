"""The state of a store's shards, as a supervisor or a tool reads it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple, Protocol

from felixresp.shard_map import Process, Shard


class Machine(NamedTuple):
    """A node's address. Shard K listens at ``port`` + K."""

    host: str
    port: int


class Running(NamedTuple):
    """A shard's primary, or one of its standbys."""

    process: Process
    owns: bool
    silent: bool  # Its heartbeat is late.
    ready: bool = True  # False for a standby that is still loading the data.


class Report(NamedTuple):
    """A primary's latest figures."""

    keys: int
    rate: int  # Commands per second.
    cross_slot_s: int  # Unix time of the last request that broke a slot rule, or 0.
    digest: str  # Of the users and settings, which all shards should share.
    pruned: int  # The number of slots, once no key of another slot is stored; or 0.


class Survey(NamedTuple):
    shards: Sequence[Shard]  # Without their processes.
    running: Mapping[int, Sequence[Running]]  # By shard.
    machines: Mapping[Machine, bool]  # Whether each is alive.
    clones: Sequence[Shard]  # Those that a split is making; they have no slots yet.
    cloned: Sequence[int]  # Their primaries are to stop, so that the split can end.


class StoredMap(Protocol):
    """A store's shard map. The coroutines raise StoreError."""

    place: str  # For messages.
    secret: str  # Known after ``create``.

    async def create(self, count: int) -> None:
        """Give an empty store ``count`` shards, and one with data a single shard. An
        existing map stays."""
        ...

    async def mark_unfinished(self, *, unfinished: bool) -> None:
        """While a tool fills the shards, and for good if it fails, ``create`` raises
        Unfinished."""
        ...

    async def renew(self, host: str, port: int, *, alive: bool) -> Machine:
        """Tell the other nodes about this one. The store fills in an empty host."""
        ...

    async def survey(self) -> Survey: ...

    async def save_reports(self, reports: Mapping[int, Report]) -> None: ...

    async def read_reports(self) -> Mapping[int, Report]: ...

    def close(self) -> None: ...
