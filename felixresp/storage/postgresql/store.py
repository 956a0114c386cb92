"""The store of several servers: journal and checkpoint as rows in PostgreSQL.

Commits go from the server's own loop, past which nothing waits for them; a thread does
what the server has to wait for, or writes checkpoints. A server that lost the data to
another one cannot open it again: it starts anew, and stands by.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from felixresp.clock import boot_seconds
from felixresp.collector import no_search
from felixresp.config import MiB, Settings
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.recovery import evict_idle_groups
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.nodes import Node
from felixresp.engine.streams.stream import Stream
from felixresp.storage.base import (
    Batch,
    Failure,
    Recovered,
    Statistics,
    StoreError,
    TakenOver,
    new_keyspace,
)
from felixresp.storage.codec import encode_changes
from felixresp.storage.frames import Position
from felixresp.storage.postgresql.commits import Commits, Fenced, Lost
from felixresp.storage.postgresql.connecting import TROUBLE, Address
from felixresp.storage.postgresql.ownership import Owned, Ownership
from felixresp.storage.postgresql.record_table import RecordTable
from felixresp.storage.postgresql.recovery import Ahead, Recovery
from felixresp.storage.postgresql.schema import make_tables
from felixresp.storage.postgresql.setting_table import SettingTable
from felixresp.storage.postgresql.worker import Worker
from felixresp.storage.records import State
from felixresp.storage.saving import Saving
from felixresp.storage.shared import Kept, Owner, Peer, SharedStore

_LOG = logging.getLogger(__name__)
_LOOK_MS: Final = 100  # While commits are on their way, someone looks after them.
_CHECKPOINT_BYTES_MAX: Final = 16 * MiB
# A successor may take so long to load the data. Docker kills what takes 10 s to stop.
_RETIRE_S: Final = 7.0
_HANGS_S: Final = 10.0  # A loop that does nothing for so long is taken for dead.


class _Limits:
    """Those of the settings, but with less to apply for a server that takes over."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings

    @property
    def checkpoint_seconds(self) -> int:
        return self._settings.checkpoint_seconds

    @property
    def checkpoint_bytes(self) -> int:
        return min(self._settings.checkpoint_bytes, _CHECKPOINT_BYTES_MAX)

    @property
    def journal_max_bytes(self) -> int:
        return self._settings.journal_max_bytes


class PostgresStore(SharedStore):
    """Implements storage.base.Store."""

    partitions = 1

    def __init__(
        self, address: Address, settings: Settings, loop: asyncio.AbstractEventLoop
    ) -> None:
        self.on_durable: Callable[[int], None] = lambda _: None
        self.on_failure: Callable[[Failure], None] = lambda _: None
        self.statistics = Statistics()
        self.place = address.shown
        self.secret = ""
        self._address = address
        self._settings = settings
        self._loop = loop
        self.node = secrets.token_hex(20)
        on_loss = partial(loop.call_soon_threadsafe, self._on_end, Fenced())
        self._ownership = Ownership(address, self.node, self._lives, on_loss)
        self._kept = SettingTable(address, self.node, lambda: self.secret)
        self._alive_s = boot_seconds()
        self._loading = False
        self._port = settings.port
        self._seq = self._granted = self._recovered_seq = 0
        self._acquired = self._fenced = self._joined = False
        self.behind = False  # No checkpoint begins while this is set.
        self.urgent = False  # While this is, one begins at once.
        self._owned: Owned | None = None  # From standing by until it is opened.
        self._ahead: Ahead | None = None
        self._begun: Recovery | None = None

    # --- owning the data

    async def stand_by(self, port: int, follow: Callable[[Owner | None], None]) -> None:
        self._port = port
        self._join()

        def follow_here(owner: Owner | None) -> None:
            self._loop.call_soon_threadsafe(follow, owner)

        try:
            self._owned = await self._worker.start(self._own(follow_here))
        except TROUBLE as trouble:
            raise self._unusable(trouble) from trouble

    def _join(self) -> None:
        if not self._joined:
            self._joined = True
            self._worker = Worker()
            self._records = RecordTable(
                self._address, self._worker, lambda: self._commits.epoch
            )
            self._commits: Commits = Commits(
                self._address,
                self.node,
                self._loop,
                self._on_written,
                self._on_end,
                self._records.went_back,
            )

    def _lives(self) -> bool:
        """Called by the thread: the loop is to show that it goes on."""
        self._loop.call_soon_threadsafe(self._show_life)
        return self._loading or boot_seconds() - self._alive_s < _HANGS_S

    def _show_life(self) -> None:
        self._alive_s = boot_seconds()

    @property
    def sure_until_s(self) -> float:
        return self._ownership.sure_until_s

    @property
    def peers(self) -> Sequence[Peer]:
        return self._ownership.peers

    async def _own(self, follow: Callable[[Owner | None], None]) -> Owned:
        async with self._address.connected() as connection:
            copies = await self._address.check(connection)
            self.secret = await make_tables(connection)
        self.place = f"{self._address.shown} ({copies} copies of what is answered)"
        settings = self._settings
        ports = self._port, settings.redirect_port, settings.sentinel_port
        await self._ownership.join(settings.announce_ip, *ports)
        return await self._ownership.wait(follow, self._expect)

    def _expect(self, end: bool) -> bool:
        """Have most of the data here when the owner's end is near."""
        if self._ahead is None:
            if end:
                self._ahead = Ahead(self._records, new_keyspace(self._settings))
        elif not end and not self._ahead.is_alive():
            self._ahead = None  # The owner is back.
        return self._ahead is not None and self._ahead.is_ready

    async def retire(self) -> None:
        with suppress(*TROUBLE):
            async with asyncio.timeout(_RETIRE_S):
                while self._saving.running:
                    await asyncio.sleep(_LOOK_MS / 1000)
                # Another checkpoint would end what a successor has begun.
                self.behind = True
                await self._worker.start(self._ownership.retire())

    def _unusable(self, trouble: Exception) -> StoreError:
        reason = str(trouble) or repr(trouble)
        return StoreError(f"cannot use {self._address.shown}: {reason}")

    # --- what was set at run time

    def kept(self) -> Mapping[bytes, Kept]:
        try:
            return self._worker.call(self._kept.read())
        except TROUBLE as trouble:
            raise self._unusable(trouble) from trouble

    def keep(self, changed: Mapping[bytes, Kept | None]) -> None:
        self._worker.call(self._kept.keep(changed))

    # --- opening

    def loaded_ahead(self) -> Keyspace | None:
        ahead, self._ahead = self._ahead, None
        if ahead is None or self._owned is None:
            return None
        self._loading = True
        self._begun = ahead.result(self._owned.seq)
        return self._begun.keyspace if self._begun is not None else None

    def open(self, keyspace: Keyspace) -> Recovered:
        if self._fenced:
            msg = "another server has taken over"
            raise TakenOver(msg)
        self._join()
        self._loading = True
        try:
            with no_search():
                return self._open(keyspace)
        except TROUBLE as trouble:
            self.abandon()
            raise self._unusable(trouble) from trouble
        except StoreError:
            self.abandon()
            raise
        finally:
            self._loading = False
            self._show_life()

    def _open(self, keyspace: Keyspace) -> Recovered:
        owned, self._owned = self._owned, None
        if owned is None:
            owned = self._worker.call(self._own(lambda _: None))
        recovery, self._begun = self._begun, None
        if recovery is None or recovery.keyspace is not keyspace:
            recovery = Recovery(self._records, keyspace)
        recovery.go_on(owned.seq)
        self._keyspace = keyspace
        self._recovered_seq = recovery.last_seq
        self._commits.begin(owned, self._recovered_seq, recovery.replayed_bytes)
        self._saving = Saving(
            keyspace, self._records, self, _Limits(self._settings), self.statistics
        )
        self._acquired = False
        self.behind = False
        self.urgent = recovery.replayed_bytes > 0  # The next owner would do it again.
        keyspace.ledger.cache.shrink(self._settings.cache_max_bytes)
        return recovery.recovered(clean=owned.clean)

    # --- the store's interface

    def acquire(self, partition: int) -> int:  # noqa: ARG002 - there is only one
        if self._acquired:
            owned = self._worker.call(self._own(lambda _: None))
            self._commits.begin(owned, self._recovered_seq, self._commits.added_bytes)
        self._acquired = True
        self._granted = self._commits.epoch
        return self._granted

    def begin(self, batches: Sequence[Batch]) -> bool:  # noqa: ARG002
        """What is submitted is on its way at once."""
        return False

    def submit(self, batches: Sequence[Batch]) -> int:
        for batch in batches:
            if batch.epoch != self._granted:
                self.on_failure(Failure([0], unknown=False))
                return self._seq
            self._seq += 1
            self._commits.add(encode_changes(batch.changes, batch.encoded), self._seq)
        if batches and self._saving.due and not self._saving.running:
            self._saving.cut()
        return self._seq

    def _on_written(self, number: int) -> None:
        self.statistics.commits += 1
        self.on_durable(number)

    def _on_end(self, failure: Fenced | Lost) -> None:
        if not self._fenced:  # Both a beat and a commit may notice it.
            self._fenced = isinstance(failure, Fenced)
            if not self._fenced:
                _LOG.error("%s", failure)
            self.on_failure(Failure([0], unknown=not self._fenced))

    def keep_up(self) -> None:
        self._saving.press_on()

    def read(self, stream: Stream, nodes: Iterable[Node]) -> None:
        self._records.read(stream.number, nodes, self._keyspace.ledger.cache)

    def evict_groups(self, streams: Iterable[Stream], now_ms: int) -> None:
        # With no checkpoint running, what did not change since the last is stored.
        if not self._saving.running:
            for stream in streams:
                evict_idle_groups(stream, now_ms)

    def read_groups(self, groups: Iterable[Group]) -> None:
        self._records.read_groups(groups)

    def writable(self) -> bool:
        # A checkpoint fails when PostgreSQL restarts, and the next one follows soon.
        full = self._saving.tail_bytes > self._settings.journal_max_bytes
        return not (self._saving.far_behind or (full and self._saving.failing))

    def exhausted(self) -> bool:
        return False

    def trouble(self) -> str:
        if self._saving.far_behind:
            return "journal-max-bytes were written since the last checkpoint, and more"
        return self._saving.failing

    def tick(self, now_ms: int, *, all_submitted: bool = False) -> int | None:
        self._commits.look()
        delay_ms = self._saving.advance(now_ms, all_submitted=all_submitted)
        self._keyspace.ledger.cache.shrink(self._settings.cache_max_bytes)
        if self._commits.at_rest:
            return delay_ms
        return _LOOK_MS if delay_ms is None else min(delay_ms, _LOOK_MS)

    @property
    def journal_bytes(self) -> int:
        return self._saving.tail_bytes

    @property
    def saving(self) -> bool:
        return self._saving.pending

    def rest(self) -> None:
        """It keeps next to nothing."""

    def checkpoint(self, *, wait: bool) -> bool:
        if wait:
            return self._saving.save()
        self._saving.ask()
        return True

    def close(self) -> None:
        if self._joined:
            if not self._fenced:
                # Who stands by goes on with the frames: another checkpoint takes time.
                clean = self._commits.at_rest and bool(self.peers)
                clean = clean or self._saving.save(clean=True)
                with suppress(*TROUBLE):  # Else the next owner waits for a while.
                    self._worker.call(self._ownership.give_back(clean=clean))
            self.abandon()

    def abandon(self) -> None:
        """Let go of everything at once, as a crash does."""
        self._joined = False
        self._commits.close()
        self._records.close()
        self._worker.call(self._kept.close())
        self._worker.close()

    @property
    def image(self) -> RecordTable:
        return self._records

    # --- the journal, as checkpoints see it

    @property
    def written_bytes(self) -> int:
        return self._commits.added_bytes

    short = False

    def mark(self, *, clean: bool) -> State:
        position = Position(self._commits.cut(), 0, 0)
        number = self._keyspace.ledger.next_number
        return State(position, number, self._commits.epoch, clean)

    def forget(self, state: State) -> None:  # noqa: ARG002
        """The checkpoint has deleted the frames that it holds."""
        self.urgent = False

    def look(self) -> None:
        """PostgreSQL minds its own disk."""
