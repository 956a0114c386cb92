"""A keyspace over a store, with operations, restarts and crashes for tests.

What is opened is what was stored, claims too, until a test calls ``resume``.

A crash of a journal is a copy of its directory, opened: what a killed process
leaves behind. The memory store is its own copy.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path
from time import sleep
from typing import Any

from felixresp.config import Settings, Value
from felixresp.engine.errors import NotResident
from felixresp.engine.groups import admin, poll, settle, xclaim
from felixresp.engine.groups.consumers import learning, members
from felixresp.engine.groups.consumers.handouts import DEFAULT_USER, Member
from felixresp.engine.groups.consumers.history import read_history
from felixresp.engine.groups.dlq import dead_letters
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.references import trim
from felixresp.engine.groups.settle import FAIL, Nack
from felixresp.engine.keys.databases import swap
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.engine.payload import dump as payload
from felixresp.engine.payload.dump import is_payload
from felixresp.engine.streams import producers, trimming
from felixresp.engine.streams.stream import Stream
from felixresp.engine.streams.trimming import Trim
from felixresp.storage.base import Batch, Failure, Recovered
from felixresp.storage.local.disk import Disk
from felixresp.storage.local.segments import READY_MIN
from felixresp.storage.local.store import JournalStore
from tests.support.memory_store import Deferred, MemoryStore
from tests.support.snapshots import copy_directory
from tests.support.state import describe
from tests.support.waiting import Deadline


def small(**settings: Value) -> Settings:
    """Three entries a node, nothing kept in memory, checkpoints all the time."""
    defaults: dict[str, Value] = {
        "stream_node_max_entries": 3,
        "journal_segment_bytes": 64 * 1024,
        "checkpoint_bytes": 8 * 1024,
        "cache_max_bytes": 0,
        "group_visibility_timeout_ms": 1000,
        "group_max_attempts": 2,
    }
    return Settings(**(defaults | settings))


class StoreHarness:
    """Subclasses say which store, and what a crash of it is."""

    store: JournalStore | MemoryStore
    keyspace: Keyspace

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.now_ms = self.committed_ms = 0
        self.durable: list[int] = []
        self.failures: list[Failure] = []

    def open(self, keyspace: Keyspace | None = None) -> Recovered:
        self.keyspace = keyspace or Keyspace(self.settings)
        self.store.on_durable = self.durable.append
        self.store.on_failure = self.failures.append
        self.found = self.store.open(self.keyspace)
        return self.found

    def resume(self) -> None:
        """What a server does next; its changes wait for the next commit."""
        self.keyspace.resume(self.now_ms, crashed=not self.found.clean)

    def close(self) -> None:
        self.store.close()

    def crash(self) -> Recovered:
        raise NotImplementedError

    def stop(self) -> Recovered:
        """A clean stop, and a start."""
        raise NotImplementedError

    def finish(self) -> None:
        """What was submitted becomes durable."""

    def commit(self) -> int:
        seq = self.store.submit(Batch(self.keyspace.take()))
        self.store.after_commit()
        self.keyspace.ledger.unsent_deliveries.clear()
        self.committed_ms = self.now_ms
        return seq

    def tick(self, passed_ms: int = 1) -> int | None:
        self.now_ms += passed_ms
        return self.store.tick(
            self.now_ms, all_submitted=not self.keyspace.ledger.changes
        )

    def checkpoint(self) -> None:
        """Commit, and tick until a checkpoint is written."""
        self.commit()
        before = self.store.statistics.checkpoints
        deadline = Deadline()
        while self.store.statistics.checkpoints == before:
            deadline.check()
            self.tick(1000)

    def describe(self) -> dict[str, Any]:
        for database in self.keyspace.databases:
            for value in database.values():
                if isinstance(value, Stream):
                    pages = value.schedule.pages if value.schedule else ()
                    nodes = [*value.nodes, *(page.node for page in pages)]
                    cold = [node for node in nodes if not node.resident]
                    self.store.read(value, cold)
        return describe(self.keyspace, self.committed_ms)

    # --- verbs

    def run[T](self, verb: Callable[[], T]) -> T:
        while True:
            try:
                return verb()
            except NotResident as missing:
                self.store.read_groups(missing.groups)
                self.store.read(missing.value, missing.nodes)

    def stream(self, key: bytes = b"jobs") -> Stream:
        return self.keyspace.stream(0, key) or self.keyspace.create_stream(0, key)

    def group(self, name: bytes = b"workers", key: bytes = b"jobs") -> Group:
        stream = self.stream(key)
        found = stream.groups.get(name)
        return found or self.run(
            lambda: self.keyspace.create_group(stream, name, 0, None)
        )

    def append(self, count: int = 1, key: bytes = b"jobs", size: int = 20) -> None:
        stream = self.stream(key)
        for _ in range(count):
            id_ = stream.next_id(self.now_ms)
            value = b"%d;" % stream.entries_added + b"v" * size
            self.run(partial(stream.append, id_, [b"field", value]))

    def produce(
        self, pid: bytes, iid: bytes, key: bytes = b"jobs", *, ago_ms: int = 0
    ) -> int:
        """Add an entry, unless it was added before; its ID."""
        stream = self.stream(key)
        known = producers.first_added(stream, pid, iid)
        if known is not None:
            return known
        self.append(1, key)
        since_ms = self.now_ms - ago_ms
        tracked = producers.Tracked(pid, iid, stream.last_id, since_ms)
        producers.remember(stream, tracked, self.now_ms)
        return stream.last_id

    def delete(self, *ids: int, key: bytes = b"jobs") -> None:
        self.run(lambda: self.stream(key).delete(ids))

    def trim(self, length: int, key: bytes = b"jobs", *, whole: bool = False) -> None:
        stream = self.stream(key)
        self.run(lambda: trim(stream, Trim(length, 0, whole=whole, limit=0)))

    def member(
        self,
        consumer: bytes,
        group: Group | None = None,
        user: bytes = DEFAULT_USER,
        client_id: int = 0,
    ) -> Member:
        group = group or self.group()
        return members.member_named(group, consumer, self.now_ms, client_id, user)

    def disconnect(self, client_id: int) -> None:
        self.keyspace.detach(client_id, self.now_ms)

    def poll(
        self,
        count: int = 1,
        consumer: bytes = b"alice",
        group: Group | None = None,
        *,
        user: bytes = DEFAULT_USER,
        receipts: bool = False,
        client_id: int = 0,
    ) -> list[int]:
        group = group or self.group()
        member = self.member(consumer, group, user, client_id)
        polled = self.run(
            lambda: poll.poll(
                group,
                member,
                self.now_ms,
                count=count,
                client_id=client_id,
                with_receipts=receipts,
            )
        )
        return list(polled.ids)

    def ack(self, *ids: int, group: Group | None = None) -> None:
        group = group or self.group()
        self.run(lambda: settle.ack(group, list(ids)))

    def claim(
        self,
        *ids: int,
        consumer: bytes = b"bob",
        force: bool = False,
        just_id: bool = False,
    ) -> None:
        group, member = self.group(), self.member(consumer)
        options = xclaim.ClaimOptions(
            0, self.now_ms, None, force=force, just_id=just_id
        )
        self.run(lambda: xclaim.claim(group, member, ids, options, self.now_ms))

    def read_again(self, consumer: bytes = b"alice") -> None:
        group, member = self.group(), self.member(consumer)
        self.run(
            lambda: read_history(group, member, 0, self.now_ms, count=9, client_id=7)
        )

    def nack(self, *ids: int, mode: bytes = FAIL, delay_ms: int | None = None) -> None:
        wish = Nack(mode, delay_ms=delay_ms, reason=b"no " + mode)
        self.run(lambda: settle.nack(self.group(), ids, wish, self.now_ms))

    def extend(self, *ids: int, ms: int = 5000) -> None:
        group = self.group()
        for id_ in ids:
            if id_ in group.pending and group.is_claimed(id_) and group.mode.leases:
                settle.extend(group, id_, ms, self.now_ms)

    def seek(self, head: int, group: Group | None = None) -> None:
        group = group or self.group()
        if group.mode.leases:
            self.run(lambda: admin.seek(group, head, self.now_ms))

    def configure(self, own: dict[str, str], group: Group | None = None) -> None:
        self.run(lambda: admin.configure(group or self.group(), own, self.now_ms))

    def pause(self, *, paused: bool) -> None:
        admin.pause(self.group(), self.now_ms, paused=paused)

    def learn(self, min_idle_ms: int) -> None:
        """From alice, who takes over what is idle for so long."""
        group, member = self.group(), self.member(b"alice")
        self.run(lambda: learning.learn(group, member, min_idle_ms, self.now_ms))

    def lapse(self) -> None:
        """Every claim's time is over."""
        self.now_ms += 10_000
        while (due := self.keyspace.ledger.next_deadline()) and due <= self.now_ms:
            self.run(lambda: self.keyspace.run_due_timers(self.now_ms))

    def redrive(self, *ids: int) -> None:
        self.run(lambda: dead_letters.redrive(self.group(), ids))

    def discard(self, *ids: int) -> None:
        dead_letters.discard(self.group(), ids)

    def move(self, head: int) -> None:
        self.run(lambda: admin.move(self.group(), head, None))

    def remove_consumer(self, name: bytes) -> None:
        group = self.group()
        if (consumer := group.consumers.get(name)) is not None:
            self.run(
                lambda: members.remove_consumer(group, consumer, None, self.now_ms)
            )

    def copy(self, key: bytes, new_key: bytes, *, outside: bool = False) -> None:
        """COPY, or ``outside`` DUMP and RESTORE."""
        keyspace, now_ms, most = self.keyspace, self.now_ms, 2**30
        value = keyspace.get(0, key)
        assert value is not None
        if not outside:
            place = 0, new_key
            self.run(lambda: payload.copy(keyspace, value, *place, now_ms, most))
            return
        data = self.run(lambda: payload.dump(value, now_ms, most))
        assert is_payload(data)
        payload.restore(keyspace, 0, new_key, data, value.expire_ms, now_ms)

    def everything(self) -> None:
        """Every durable change at least once, in a few batches."""
        self.append(10)
        self.poll(6, receipts=True)
        self.commit()
        ids = self.run(lambda: self.stream().read_after(0, 100, 2**30))[0]
        self.ack(ids[0], ids[2])
        self.claim(ids[1], ids[3])
        self.claim(ids[9], force=True)
        self.lapse()
        self.poll(3, b"carol", user=b"ann")
        self.nack(*self.poll(1, b"carol"), delay_ms=90_000)
        self.lapse()
        self.poll(3)
        self.lapse()
        self.commit()
        dead = sorted(self.group().dead_letters.listed)
        self.redrive(*dead[:1])
        self.discard(*dead[1:2])
        self.remove_consumer(b"bob")
        self.delete(ids[4], ids[7])
        self.trim(7)
        trimming.lose(self.stream(), self.stream().nodes[0])
        other = self.run(
            lambda: self.keyspace.create_group(self.stream(), b"other", ids[5], 6)
        )
        self.poll(2, group=other)
        self._manage()
        gone = self.run(
            lambda: self.keyspace.create_group(self.stream(), b"gone", 0, None)
        )
        self.keyspace.destroy_group(gone)
        self.move(ids[8])
        self.stream().set_id(self.stream().last_id + 5, 30, ids[7])
        text = self.keyspace.set_string(1, b"text", b"some")
        self.keyspace.write_string(text, 6, b"more", b"setrange")
        self.keyspace.set_string(1, b"gone", b"x")
        producers.configure(self.stream(), 3600, 2)
        for iid in (b"1", b"1", b"2", b"3"):
            self.produce(b"shop", iid)
        self._rename_and_drop()
        self.commit()

    def _manage(self) -> None:
        """A group that is managed, left with claims, one of them extended."""
        group = self.group()
        self.learn(2000)
        self.pause(paused=not group.paused)
        self.configure({"backoff": "fixed 50", "durable-claims": "yes"})
        managed = self.group(b"managed")
        self.configure({"mode": "redis"}, managed)
        self.poll(3, b"dave", managed)
        self.configure({"mode": "lease"}, managed)
        self.seek(self.stream().first_id(), managed)
        held = self.poll(2, b"dave", managed, receipts=True)
        for id_ in held[:1]:
            settle.extend(managed, id_, 7000, self.now_ms)

    def _rename_and_drop(self) -> None:
        self.append(2, b"first")
        self.append(2, b"second")
        keyspace = self.keyspace
        keyspace.rename(self.stream(b"first"), 0, b"second")  # drops what was there
        keyspace.set_expiry(self.stream(b"second"), 10**12)
        gone = keyspace.get(1, b"gone")
        assert gone is not None
        keyspace.drop(gone)
        self.append(4, b"dropped")
        keyspace.drop(self.stream(b"dropped"))
        self.copy(b"jobs", b"copied")
        swap(keyspace, 1, 2)


class JournalHarness(StoreHarness):
    def __init__(
        self, directory: Path, settings: Settings, disk: Disk | None = None
    ) -> None:
        super().__init__(settings)
        self._directory = directory
        self._lives = 0
        self._disk = disk
        self.store: JournalStore = JournalStore(self.directory, settings, disk)

    @property
    def directory(self) -> Path:
        return self._directory / f"life-{self._lives}"

    def crash(self) -> Recovered:
        old, directory = self.store, self.directory
        self._lives += 1
        copy_directory(directory, self.directory)
        old.close()
        shutil.rmtree(directory)
        return self._start()

    def stop(self) -> Recovered:
        self.store.close()
        return self._start()

    def make_segments(self) -> None:
        """Those that are kept ready; else they come with the first commits."""
        deadline = Deadline()
        while self.store._preallocator.ready < READY_MIN:
            deadline.check()
            self.store._preallocator.tick(self.now_ms)
            sleep(0.0005)

    def _start(self) -> Recovered:
        self.durable.clear()
        self.store = JournalStore(self.directory, self.settings, self._disk)
        return self.open()


class MemoryHarness(StoreHarness):
    def __init__(self, settings: Settings, deferred: Deferred | None = None) -> None:
        super().__init__(settings)
        self.store: MemoryStore = MemoryStore(settings, deferred=deferred)

    def finish(self) -> None:
        self.store.finish(1000)

    def crash(self) -> Recovered:
        self.durable.clear()
        return self.open()

    def stop(self) -> Recovered:
        self.store.close()
        return self.crash()
