"""Data with databases and a journal of its own, and what is done to it as a whole.

It is opened, loaded where it is not in memory, saved, opened again; its changes go to
the committer; claims and keys end when their time has come. It does not know who is
served: the server sets what is to be called, as it is for a store.

A store may spread the keys over numbered partitions, which the committer fills. Those
are shares of the data of one Partition, by the slots of its keys.

A node that cannot be read is lost: a loud line, a counter, and its entries are
gone from the stream, so that whoever wanted them goes on with the next ones. A
reply that had already promised them ends with its connection.
"""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Callable, Iterable
from typing import Final

from felixresp.clock import SystemClock
from felixresp.commands.error_texts import save_failed
from felixresp.config import Settings
from felixresp.engine.changes import Change
from felixresp.engine.due import NEVER
from felixresp.engine.errors import NotResident
from felixresp.engine.ids import format_id
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.streams.nodes import Node, Slice
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.trimming import lose
from felixresp.log import log_line, restart_process
from felixresp.protocol.reply import Error
from felixresp.server.backups import Backups
from felixresp.server.group_commit import Committer
from felixresp.server.turn import Turn
from felixresp.storage.base import (
    Failure,
    NoAnswer,
    Recovered,
    Store,
    StoreError,
    TakenOver,
    Unreadable,
    new_keyspace,
)
from felixresp.storage.shared import SharedStore

TICK_MS: Final = 10  # The store ticks this soon once it has something to do.
_UNSETTLED_MS: Final = 100  # It ticks this often while changes are on their way.
_EVICTION_SLICE: Final = 400  # So many streams and groups are looked at together.


class Partition:
    """``on_changes`` is called with what a command or a deadline changed, once it is on
    its way to the store; ``on_due`` when something comes to be due earlier;
    ``on_reopen`` when ``keyspace`` is another one, with whether changes were lost."""

    def __init__(
        self,
        store: Store,
        settings: Settings,
        clock: SystemClock,
        loop: asyncio.AbstractEventLoop,
        turn: Turn,
        fatal: Callable[[str], None],
    ) -> None:
        self.on_changes: Callable[[list[Change]], None] = lambda _: None
        self.on_due: Callable[[], None] = lambda: None
        self.on_reopen: Callable[[bool], None] = lambda _: None
        self.store = store
        self._settings = settings
        self._clock = clock
        self._turn = turn
        self._fatal = fatal
        self.keyspace, self.recovered = self._open()
        self.committer = Committer(store, settings, loop, turn, fatal)
        self.tick_due_ms = clock.now_ms()  # The store's next tick is due then.
        self.entries_lost = 0
        self._unseen: list[Stream] = []  # evict_groups() has these before it.
        self.backups = Backups(self)
        self.save_asked = False  # A client asked for a save that is not done yet.
        # This is the time of the last checkpoint, or of the start.
        self.saved_s = clock.wall_ms() // 1000
        self._checkpoints = store.statistics.checkpoints
        store.on_failure = self._on_failure

    # --- opening and closing

    def _open(self) -> tuple[Keyspace, Recovered]:
        """What the store has; the changes of starting again are the first ones."""
        keyspace = self._loaded_ahead() or new_keyspace(self._settings)
        keyspace.now_ms = self._clock.now_ms()
        recovered = self.store.open(keyspace)
        keyspace.take()
        keyspace.resume(self._clock.now_ms(), crashed=not recovered.clean)
        keyspace.ledger.caught_up_ms = 0
        return keyspace, recovered

    def _loaded_ahead(self) -> Keyspace | None:
        if not isinstance(self.store, SharedStore):
            return None
        keyspace = self.store.loaded_ahead()
        if keyspace is not None:  # Since then, what the last owner was set to came.
            keyspace.follow_settings(self._clock.now_ms())
        return keyspace

    def _open_again(self) -> None:
        """The memory as the store has it."""
        self.committer.abandon()
        before = self.keyspace
        try:
            self.keyspace, _ = self._open()
        except (NoAnswer, TakenOver) as failure:
            restart_process(str(failure))
        except (StoreError, OSError) as failure:
            self._fatal(f"the store cannot be opened again: {failure}")
            raise
        self.keyspace.count_on(before)
        self.on_due()

    def _on_failure(self, failure: Failure) -> None:
        """Batches for some of the store's partitions were lost, and so is all memory:
        what was done since may rest on them."""
        word = "may not have been" if failure.unknown else "were not"
        partitions = ", ".join(map(str, failure.partitions))
        log_line(f"changes of {partitions} {word} written", "error")
        self._open_again()
        self.on_reopen(True)

    def close(self) -> None:
        """A clean stop."""
        self.committer.commit()
        self.store.close()

    # --- changes

    def take_changes(self, now_ms: int) -> bool:
        """Take what was changed to the committer. False when the store lost it at
        once: nothing that saw it may be answered."""
        keyspace = self.keyspace
        changes = keyspace.take()
        while keyspace.ledger.notices:
            log_line(keyspace.ledger.notices.pop(0))
        if not changes:
            return True
        self.committer.add(changes, now_ms)
        if self.keyspace is not keyspace:
            return False
        if self.tick_due_ms == NEVER:
            self.tick_due_ms = now_ms + TICK_MS
        if not self._turn.running:
            keyspace.ledger.seal()
            self.on_due()
        self.on_changes(changes)
        return True

    def end_turn(self) -> None:
        """One commit for all that the turn changed."""
        if self.keyspace.ledger.full:  # Nodes are closed while the disk writes.
            self.committer.begin()
            self.keyspace.ledger.seal()
        if self.committer.due:
            self.committer.end_turn()
        if self.store.saving:  # A commit may have begun it.
            self.tick_soon()

    # --- time

    def end_claims(self, now_ms: int) -> None:
        """Claims whose deadline has come lapse. What arrived by then was served."""
        self.keyspace.ledger.caught_up_ms = now_ms
        while True:
            try:
                self.keyspace.expire_claims(now_ms)
                break
            except NotResident as missing:
                self.load(missing)
        self.take_changes(now_ms)

    def end_keys(
        self, now_ms: int, wall_ms: int, *, active: bool, paused: bool
    ) -> None:
        """Keys that are due by ``wall_ms`` count as gone; ``active``: some of them, or
        all, are dropped now; ``paused``: none is, even if somebody asks for it."""
        self.keyspace.keeps_late = paused
        if active and not paused:
            self.keyspace.expire_due(wall_ms)
        else:
            self.keyspace.expire_due(wall_ms, at_most=0)
        self.take_changes(now_ms)

    def tick_soon(self) -> None:
        """The store has something to do before long."""
        due_ms = self._clock.now_ms() + TICK_MS
        if self.tick_due_ms > due_ms:
            self.tick_due_ms = due_ms
            self.on_due()

    def tick(self, now_ms: int) -> None:
        """The store does what it has to do."""
        delay_ms = self.store.tick(now_ms, all_submitted=self.committer.at_rest)
        if delay_ms is None and not self.committer.at_rest:
            delay_ms = _UNSETTLED_MS
        self.tick_due_ms = NEVER if delay_ms is None else now_ms + delay_ms

    # --- what is not in memory

    def evict_groups(self, now_ms: int) -> bool:
        """Go on looking for groups that nobody uses; True once all were looked at."""
        unseen = self._unseen = self._unseen or self.keyspace.streams()
        some, left = [], _EVICTION_SLICE
        while unseen and left > 0:
            stream = unseen.pop()
            left -= 1 + len(stream.groups)
            if self.keyspace.ledger.holds(stream):
                some.append(stream)
        self.store.evict_groups(some, now_ms)
        return not unseen

    def load(self, missing: NotResident) -> None:
        """Bring the nodes in; one that is damaged is not missed any more."""
        try:
            self.store.read_groups(missing.groups)
            self._read(missing.stream, missing.nodes)
        except Unreadable as damage:
            self._lose(missing.stream, damage)

    def read_slice(self, part: Slice) -> bytes:
        """The bytes of a deferred part, which is done with then, also when it
        raises Unreadable."""
        try:
            if not part.node.resident:
                self._read(part.stream, [part.node])
            return part.bytes()
        except Unreadable as damage:
            self._lose(part.stream, damage)
            self.take_changes(self._clock.now_ms())
            raise
        finally:
            part.release()

    def _read(self, stream: Stream, nodes: Iterable[Node]) -> None:
        """Soon the store brings the cache to its size again."""
        self.store.read(stream, nodes)
        self.tick_soon()

    def _lose(self, stream: Stream, damage: Unreadable) -> None:
        node, key = damage.node, stream.key.decode("latin-1")
        line = str(damage)
        held = self.keyspace.get(stream.db, stream.key) is stream
        if held and lose(stream, node):
            self.entries_lost += node.live
            first, last = format_id(node.first), format_id(node.last)
            line += (
                f"; {node.live} entries of {key!r} in database {stream.db},"
                f" from {first.decode()} to {last.decode()}, are lost and skipped"
            )
        log_line(line, "error")

    # --- saving on request

    def note_checkpoints(self) -> None:
        """The store had time to work."""
        checkpoints = self.store.statistics.checkpoints
        if checkpoints != self._checkpoints:
            self._checkpoints = checkpoints
            self.saved_s = self._clock.wall_ms() // 1000
        self.save_asked = self.save_asked and self.store.saving

    def begin_save(self) -> None:
        """BGSAVE"""
        self.committer.commit()
        self.store.checkpoint(wait=False)
        self.save_asked = True
        self.tick_soon()

    def save(self) -> Error | None:
        """SAVE"""
        self.committer.commit()
        done = self.store.checkpoint(wait=True)
        self.note_checkpoints()
        return None if done else Error(save_failed(self.store.trouble()))

    def reload(self) -> Error | None:
        """DEBUG RELOAD: as a clean stop and a start. A watched key that is there counts
        as touched."""
        failed = self.save()
        if failed or not self.store.writable():
            return failed or Error(save_failed(self.store.trouble()))
        # The checkpoint has what is still on its way to PostgreSQL.
        self.committer.note_durable(self.committer.submitted)
        before = self.keyspace
        self.store.close()
        gc.unfreeze()  # What was there at the start can go now.
        self._open_again()
        self.note_checkpoints()
        self.keyspace.watches = before.watches
        self.keyspace.watches.touch_all(self.keyspace.get)
        self.on_reopen(False)
        self.tick_soon()
        return None
