"""The shard map: which shard has which slots, and which processes run it.

Database 0 is spread by slots. Each of the other databases stays whole, in one slot.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from felixresp.slots import SLOT_COUNT, hash_slot

# The slot of each database. The four bits of its number are reversed, so that
# neighbouring databases lie on different shards.
DATABASE_SLOTS: Final[tuple[int, ...]] = tuple(
    int(f"{db:04b}"[::-1], 2) * (SLOT_COUNT // 16) for db in range(16)
)


def key_slot(db: int, key: bytes) -> int:
    return DATABASE_SLOTS[db] if db else hash_slot(key)


class Process(NamedTuple):
    """A server of a shard. One that is not ``supervised`` runs without --shards, while
    a store of one shard is migrated; its ``port`` is a plain one."""

    id: str
    host: str  # Empty if the data is in a directory: the process is on this machine.
    port: int
    supervised: bool = True


class Shard(NamedTuple):
    """A shard's slots and processes. Requests go to the first process: the primary, or
    the standby that is about to replace a silent primary."""

    id: int
    first_slot: int
    last_slot: int
    place: str = ""  # The URL of another PostgreSQL, without its password.
    processes: tuple[Process, ...] = ()


class ShardMap:
    """All shards, in the order of their slots. A map is never changed, only replaced.

    ``host`` and ``port`` are this node's address: shard K listens at ``port`` + K.
    ``clones`` are the shards that a split is making, which have no slots yet. For the
    shards in ``second``, this node's standby lets another node's take over first.
    """

    def __init__(
        self,
        shards: Sequence[Shard],
        host: str = "",
        port: int = 0,
        clones: Sequence[Shard] = (),
        second: Sequence[int] = (),
    ) -> None:
        self.second: list[int] = list(second)
        self.clones: list[Shard] = list(clones)
        self.shards: list[Shard] = sorted(shards, key=lambda shard: shard.first_slot)
        self.host = host
        self.port = port
        self.by_id: dict[int, Shard] = {shard.id: shard for shard in self.shards}
        self.slot_ids: bytes = b"".join(  # The shard's ID, by slot.
            bytes([shard.id]) * (shard.last_slot + 1 - shard.first_slot)
            for shard in self.shards
        )

    def shard_at(self, slot: int) -> Shard:
        return self.by_id[self.slot_ids[slot]]

    def shard_or_clone(self, id_: int) -> Shard | None:
        clones = [clone for clone in self.clones if clone.id == id_]
        return clones[0] if clones else self.by_id.get(id_)

    def is_local(self, shard: Shard) -> bool:
        """Whether the shard's requests go to a process of this node."""
        here = self.host, self.port + shard.id
        return any((first.host, first.port) == here for first in shard.processes[:1])

    def host_of(self, shard: Shard, own_host: str) -> str:
        """Where this node connects to the shard's first process. Its own announced
        address may work only from outside, as behind NAT."""
        host = shard.processes[0].host
        return own_host if not host or self.is_local(shard) else host


def parent_of(shard: int) -> int:
    """The shard that this one was split from. When N shards are doubled, shard K gives
    the upper half of its slots to shard K + N."""
    return shard - (1 << (shard.bit_length() - 1))


def even_shards(count: int) -> list[Shard]:
    """The shards of a store that has grown to ``count`` by splits, in the order of
    their IDs. A new store gets the same."""
    shards = [Shard(0, 0, SLOT_COUNT - 1)]
    for id_ in range(1, count):
        parent = shards[parent_of(id_)]
        middle = (parent.first_slot + parent.last_slot) // 2
        shards[parent.id] = Shard(parent.id, parent.first_slot, middle)
        shards.append(Shard(id_, middle + 1, parent.last_slot))
    return shards


class OwnShard:
    """What a server knows as one shard.

    The slots are read from the store whenever the server has taken ownership. ``map``
    is the supervisor's latest news, which may lag: it only says where others are.
    """

    def __init__(self, id_: int, secret: str, shard_map: ShardMap) -> None:
        self.id = id_
        self.secret = secret
        self.map = shard_map
        # This shard's row in the map when the process started.
        self.row = shard_map.shard_or_clone(id_) or Shard(id_, 0, -1)
        self.on_map: list[Callable[[], None]] = []  # Called when ``map`` was replaced.
        # Tells whether another shard is down.
        self.is_down: Callable[[int], bool] = lambda _: False

        self.first_slot = 0
        self.last_slot = -1
        # This shard has all slots. It then runs a plain client's requests that would
        # fail with several shards, and only counts them.
        self.has_all_slots = False
        # With a directory: a split may have left keys of other shards in the files.
        self.narrowed = True
        self.cross_slot_requests = 0
        self.logged: set[bytes] = set()  # Commands already logged as cross-slot.
        self.common_settings: dict[str, str] = {}  # From CONFIG SET for all shards.

    def take_slots(self, first_slot: int, last_slot: int) -> None:
        self.first_slot, self.last_slot = first_slot, last_slot
        self.has_all_slots = last_slot - first_slot + 1 == SLOT_COUNT

    def is_mapped(self) -> bool:
        """False while this is a clone that waits for the end of its split."""
        row = self.map.by_id.get(self.id)
        return row is not None and row.place == self.row.place

    def gives_way(self) -> bool:
        return self.id in self.map.second

    def has(self, slot: int) -> bool:
        return self.first_slot <= slot <= self.last_slot

    def follow(self, shard_map: ShardMap) -> None:
        self.map = shard_map
        for callback in self.on_map:
            callback()


def name_shards(ids: Sequence[int]) -> bytes:
    """Such as ``shard 1`` or ``shards 1, 3``, for an error's text."""
    noun = b"shard " if len(ids) == 1 else b"shards "
    return noun + b", ".join(b"%d" % id_ for id_ in sorted(ids))


def parse_shard(text: bytes) -> tuple[int, int] | None:
    """A shard's ID and the number of shards, from a text such as ``3/8``."""
    id_, _, count = text.partition(b"/")
    if len(text) < 10 and id_.isdigit() and count.isdigit() and int(id_) < int(count):
        return int(id_), int(count)
    return None
