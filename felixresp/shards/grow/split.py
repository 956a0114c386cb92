"""Split one shard in PostgreSQL while its nodes serve.

The shard is cloned, and the new shard's processes follow the clone as standbys. Then
the primary stops and leaves the data to this process, which copies the last frames and
changes the map. The split takes effect with that commit: a crash of any process before
it leaves the store as it was. Afterwards each half drops the keys of the other when it
opens.
"""

from __future__ import annotations

import asyncio
from typing import Final

from felixresp.clock import seconds
from felixresp.shard_map import Shard
from felixresp.shards.grow.clone import Clone, Outdated
from felixresp.storage.base import StoreError
from felixresp.storage.postgresql.connection.connecting import Address
from felixresp.storage.postgresql.connection.link import Link, Links
from felixresp.storage.postgresql.connection.orphans import GROW_NAME
from felixresp.storage.postgresql.failover import read_primary
from felixresp.storage.postgresql.schema import (
    SHARDED_FORMAT,
    allow_format_update,
    read_secret,
)
from felixresp.storage.postgresql.shards import split_locks
from felixresp.storage.postgresql.shards.map_copies import note_use
from felixresp.storage.postgresql.shards.shard_identity import (
    check_schema,
    read_expected,
)
from felixresp.storage.postgresql.shards.split_locks import SPLITTER
from felixresp.storage.postgresql.standby.last_polls import copy_polls
from felixresp.system.transfer_report import TransferReport

_SILENCE_S: Final = 15.0
_POLL_S: Final = 0.04
# How long to wait for a lock, which the session of a killed grow may hold until its
# statement ends.
_LOCK_S: Final = 10.0
_READY_S: Final = 120.0  # For processes to start, besides the time to load the data.

_SESSION: Final = {
    # These end the sessions, and so the locks, of a grow that froze or was cut off.
    "idle_session_timeout": "5min",
    "idle_in_transaction_session_timeout": "5min",
}
_SHORT_IDLE_TIMEOUT: Final = "set idle_session_timeout = '20s'"
_BEGIN: Final = "begin; set local idle_in_transaction_session_timeout = '5s'"

_SLOTS: Final = "select first_slot, last_slot from shard where id = $1"
_CLEAR: Final = "update shard set split_to = null, split_place = null, cloned = null"
_ANNOUNCE: Final = """
update shard set split_to = $2, split_place = nullif($3, '') where id = $1
"""
_SET_CLONED: Final = "update shard set cloned = $2 where id = $1"
_MACHINES: Final = "select count(*) from machine where seen > now() - interval '3 s'"
_PROCESSES: Final = """
select id, ready and not leaving from node where seen > now() - interval '1.5 s'
"""
# Locks the shard's row if no server owns the shard. A takeover waits for this lock.
_TAKE: Final = f"""
select epoch, seq, stopped_cleanly from partition
where id = 0 and coalesce(node, '{SPLITTER}') = '{SPLITTER}' for update
"""
_RELEASE: Final = "update partition set node = null where id = 0; commit"
# Changes the map, unless a later primary has taken over, as it can if _TAKE's lock was
# lost with its connection. Such a primary has either left its epoch in the map, or will
# read the new slots. A server without --shards leaves no epoch there, so for shard 0
# the table ``partition`` is checked too.
_SPLIT: Final = f"""
with halved as (
    update shard set last_slot = $4 - 1, split_to = null, split_place = null,
        cloned = null
    where id = $1 and epoch <= $2 and last_slot = $5
        and (id <> 0 or (select epoch from partition) <= $2)
    returning id),
raised as (
    update cluster set format = {SHARDED_FORMAT}
    where format < {SHARDED_FORMAT} and exists(select from halved))
insert into shard (id, first_slot, last_slot, place)
select $3, $4, $5, nullif($6, '') from halved returning id
"""


class _ToolLinks(Links):
    def next_name(self) -> str:
        """Use a name that is not a server's. Servers would end the transactions of a
        server without a heartbeat."""
        return GROW_NAME


def connect(address: Address) -> Link:
    return Link(_ToolLinks(address, ""), _SILENCE_S, **_SESSION)


class Split:
    """One split, in which ``parent`` gives away the slots of ``new``. The steps raise
    Outdated, StoreError or one of PG_ERRORS; none may follow one that has failed."""

    def __init__(
        self, address: Address, parent: Shard, new: Shard, report: TransferReport
    ) -> None:
        self._parent, self._new = parent, new
        self._report = report
        self._map = connect(address.of_shard(0))
        self._source = connect(address.of_shard(parent.id, parent.place))
        self._target = connect(address.of_shard(new.id, new.place))
        self.clone = Clone(self._source, self._target, report.add_bytes)
        self._timeout_s = _READY_S

    async def run(self) -> None:
        self._report.begin_step(f"copying to shard {self._new.id}")
        await self.prepare()
        await self.copy()

        self._report.begin_step(f"starting shard {self._new.id}")
        await self.announce()
        epoch = await self.take_over()
        # Change the map before the release. Otherwise a standby could take over first.
        # The commit would then be refused, and the shard would have to be copied again.
        await self.commit(epoch)
        await self.release()
        await self.settle()

    def close(self) -> None:
        for link in (self._target, self._source, self._map):
            link.close()

    async def prepare(self) -> None:
        await _lock(self._map, split_locks.GROWING)
        ((_, last_slot),) = await self._map.fetch(_SLOTS, self._parent.id)
        if last_slot != self._new.last_slot:
            msg = "the map has changed"
            raise Outdated(msg)

        expected = await read_expected(self._map, self._parent.id)
        await check_schema(self._source, expected)
        await allow_format_update(self._map)
        await self._map.execute(_CLEAR)

        await self._target.address.check(self._target)
        await _lock(self._target, split_locks.cloning(self._new.id))
        await self.clone.make_tables(self._new, await read_secret(self._map))
        # Record now which map the new shard belongs to. The first node to start it
        # might be running on a copy of the map.
        if self._new.place:
            await note_use(self._map.address, self._target.address)

    async def copy(self) -> None:
        began_s = seconds()
        # Lock before the snapshot begins. Otherwise a later checkpoint could delete
        # frames that the clone needs. The lock waits for a checkpoint that has deleted
        # frames, but not committed yet.
        await _lock(self._source, split_locks.KEEP_FRAMES)
        await self.clone.begin_snapshot()
        while await self.clone.copy_records():
            # Only to keep the map's session from timing out.
            await self._wanted_processes()
        while await self.clone.copy_frames():
            await self._wanted_processes()
        self._timeout_s = _READY_S + 10 * (seconds() - began_s)

    async def announce(self) -> None:
        """Have the supervisors start the new shard's processes."""
        for link in (self._map, self._source):
            await link.execute(_SHORT_IDLE_TIMEOUT)
        await _lock(self._map, split_locks.SPLITTING)
        await self._map.execute(
            _ANNOUNCE, self._parent.id, self._new.id, self._new.place
        )

    async def take_over(self) -> int:
        """Have the primary stopped, and complete the clone. Returns the primary's
        epoch. Nobody takes the shard over until ``release``."""
        # ``stopping`` is the primary whose stop has been requested, if any.
        deadline_s, stopping = seconds() + self._timeout_s, None
        while True:
            behind = await self.clone.copy_frames()
            owner, _, _ = await read_primary(self._source)
            wanted = await self._wanted_processes()

            if owner == SPLITTER or (owner is None and not wanted):
                if (epoch := await self._finish_clone()) is not None:
                    return epoch
            elif stopping is not None and owner != stopping:
                # The primary has changed, and the new one may lack a standby. Withdraw
                # the request.
                stopping = None
                await self._map.execute(_SET_CLONED, self._parent.id, False)
            elif not (stopping or behind) and owner and not await self._lagging(wanted):
                stopping = owner
                # Lock before the request. Otherwise the primary could stop first, and a
                # standby would take over instead of this process.
                await _lock(self._source, split_locks.HAND_OVER)
                await self._map.execute(_SET_CLONED, self._parent.id, True)

            if seconds() > deadline_s:
                raise await self._timeout_error(wanted)
            if not behind:
                await asyncio.sleep(_POLL_S)

    async def _finish_clone(self) -> int | None:
        """Lock the shard and copy the rest. Returns its epoch, or None if a server has
        taken it over meanwhile."""
        await self._source.execute(_BEGIN)
        for epoch, seq, clean in await self._source.fetch(_TAKE):
            await self.clone.finish(seq, clean=clean)
            await copy_polls(self._source, epoch, self._target)
            return int(epoch)
        await self._source.execute("rollback")
        return None

    async def commit(self, epoch: int) -> None:
        if not await self._map.fetch(_SPLIT, self._parent.id, epoch, *self._new[:4]):
            msg = "a server took the shard over"
            raise Outdated(msg)

    async def release(self) -> None:
        await self._source.execute(_RELEASE)
        await self._source.execute("select pg_advisory_unlock_all()")

    async def settle(self) -> None:
        """Wait until both halves have their primary and their standby."""
        deadline_s = seconds() + self._timeout_s
        while wanted := await self._wanted_processes():
            owners = [await read_primary(link) for link in (self._source, self._target)]
            if all(owner for owner, _, _ in owners) and not await self._lagging(wanted):
                return
            if seconds() > deadline_s:
                raise await self._timeout_error(wanted)
            await asyncio.sleep(_POLL_S)

    async def _wanted_processes(self) -> int:
        """How many processes a shard should have."""
        ((machines,),) = await self._map.fetch(_MACHINES)
        return min(int(machines), 2)

    async def _lagging(self, wanted: int) -> list[int]:
        """The halves that lack a process, or one of whose standbys is still loading."""
        found = []
        for id_, link in (
            (self._parent.id, self._source),
            (self._new.id, self._target),
        ):
            owner, _, _ = await read_primary(link)
            rows = await link.fetch(_PROCESSES)
            if sum(ready or node == owner for node, ready in rows) < max(wanted, 1):
                found.append(id_)
        return found

    async def _timeout_error(self, wanted: int) -> StoreError:
        id_ = (await self._lagging(wanted) or [self._parent.id])[0]
        return StoreError(
            f"the processes of shard {id_} were not ready within"
            f" {self._timeout_s:.0f} s; see the nodes' logs, and run this again"
        )


async def _lock(link: Link, lock: str) -> None:
    """Hold the lock for the rest of the session."""
    deadline_s = seconds() + _LOCK_S
    while not await link.fetch(f"select 1 where pg_try_advisory_lock({lock})"):
        if seconds() > deadline_s:
            msg = f"another felixresp shards grow is at work in {link.address.shown}"
            raise StoreError(msg)
        await asyncio.sleep(_POLL_S)
