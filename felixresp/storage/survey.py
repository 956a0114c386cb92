"""The state of a store's shards, as a supervisor or a tool reads it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple, Protocol

from felixresp.shard_map import Process, Shard
from felixresp.storage.base import StoreError

# By shard, the names of the nodes for its primary and its standby.
Homes = Mapping[int, tuple[str, ...]]


class NameTaken(StoreError):
    """Another live node has this one's name."""


class Machine(NamedTuple):
    """A node's address. Shard K listens at ``port`` + K."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


def node_of(process: Process, shard: int) -> Machine:
    return Machine(process.host, process.port - shard)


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
    # A digest of the users and settings, which should be the same in all shards.
    digest: str
    pruned: int  # The number of slots, once no key of another slot is stored; or 0.


class Survey(NamedTuple):
    shards: Sequence[Shard]  # Without their processes.
    running: Mapping[int, Sequence[Running]]  # By shard.
    machines: Mapping[Machine, bool]  # Whether each is alive.
    clones: Sequence[Shard]  # New shards that a split is making; no slots yet.
    # Shards that a split has cloned. Their primaries must stop, so that it can finish.
    cloned: Sequence[int]
    # The nodes with a name, and the address of each one that is alive.
    names: Mapping[str, Machine | None] = MappingProxyType({})
    homes: Homes = MappingProxyType({})
    # Pairs of live nodes, of which the first gets no answer from the second.
    unreachable: Sequence[tuple[Machine, Machine]] = ()
    stale: Sequence[int] = ()  # Shards whose PostgreSQL has not answered lately.

    def owners(self) -> set[Machine]:
        """The nodes with a live primary."""
        return {
            node_of(each.process, shard)
            for shard, running in self.running.items()
            for each in running
            if each.owns and not each.silent
        }

    def unnamed(self) -> list[Machine]:
        """The live nodes without a name."""
        named = set(self.names.values())
        return [at for at, alive in self.machines.items() if alive and at not in named]


class StoredMap(Protocol):
    """A store's shard map. The coroutines raise StoreError."""

    place: str  # How messages name the store.
    secret: str  # Known after ``create``.

    async def create(self, count: int, *, is_target: bool = False) -> None:
        """Give an empty store ``count`` shards, and one with data a single shard. An
        existing map stays. Only the target of a restore or move may be unfinished."""
        ...

    async def renew(self, host: str, port: int, *, alive: bool) -> Machine:
        """Tell the other nodes about this one. The store fills in an empty host.
        Raises NameTaken."""
        ...

    async def save_homes(self, old: Homes, new: Homes) -> None:
        """Replace the homes ``old`` by ``new``, unless another node changed them."""
        ...

    async def report_unreachable(self, here: Machine, peers: Sequence[Machine]) -> None:
        """Record that ``here`` gets no answer from ``peers``. Surveys show that for the
        next few seconds."""
        ...

    async def survey(self) -> Survey: ...

    async def save_reports(self, reports: Mapping[int, Report]) -> None: ...

    async def read_reports(self) -> Mapping[int, Report]: ...

    def close(self) -> None: ...
