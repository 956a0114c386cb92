"""Any verbs, ticks, crashes and stops: what was committed is what comes back."""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path
from time import sleep
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule

from felixresp.engine.keys.databases import swap
from felixresp.engine.streams.nodes import Slice
from felixresp.engine.streams.producers import configure
from tests.storage.harness import JournalHarness, small
from tests.support.state import as_copied, describe_stream, without_numbers

pytestmark = pytest.mark.slow(everywhere=True)

consumers = st.sampled_from([b"alice", b"bob"])
keys = st.sampled_from([b"jobs", b"jobs", b"mails"])
places = st.floats(0, 1)
numbers = st.integers(0, 9)


class StoreMachine(RuleBasedStateMachine):
    """The harness, and what it looked like at the last commit."""

    @initialize()
    def build(self) -> None:
        self.directory = Path(tempfile.mkdtemp())
        settings = small(
            checkpoint_bytes=4096, stream_idmp_duration=86400, stream_idmp_maxsize=3
        )
        self.harness = JournalHarness(self.directory, settings)
        self.harness.open()
        self.harness.append(9)
        self.harness.poll(5)
        self.commit()
        self.committed: dict[str, Any] = self.harness.describe()
        self.replies: list[tuple[list[bytes | Slice], bytes]] = []

    def teardown(self) -> None:
        self.restart(clean=True)
        self.harness.store.close()
        shutil.rmtree(self.directory)

    def ids(self, key: bytes = b"jobs") -> list[int]:
        stream = self.harness.stream(key)
        return self.harness.run(lambda: stream.read_after(0, 10**6, 2**40))[0]

    def pick(self, place: float, key: bytes = b"jobs") -> list[int]:
        ids = self.ids(key)
        at = int(place * len(ids))
        return ids[at : at + 2]

    # --- verbs

    @rule(key=keys, count=st.integers(1, 9), size=st.sampled_from([1, 30, 3000]))
    def append(self, key: bytes, count: int, size: int) -> None:
        self.harness.append(count, key, size)

    @rule(key=keys, pid=st.sampled_from([b"shop", b"till"]), iids=st.sets(numbers))
    def produce(self, key: bytes, pid: bytes, iids: set[int]) -> None:
        for iid in iids:
            self.harness.produce(pid, b"%d" % iid, key)

    @rule(key=keys, place=places)
    def delete(self, key: bytes, place: float) -> None:
        self.harness.delete(*self.pick(place, key), key=key)

    @rule(key=keys, length=st.integers(0, 20), whole=st.booleans())
    def trim(self, key: bytes, length: int, whole: bool) -> None:
        self.harness.trim(length, key, whole=whole)

    @rule(
        count=st.integers(1, 8),
        consumer=consumers,
        user=st.sampled_from([b"default", b"ann"]),
        receipts=st.booleans(),
        client_id=st.integers(0, 2),
    )
    def poll(
        self, count: int, consumer: bytes, user: bytes, receipts: bool, client_id: int
    ) -> None:
        group = self.harness.group()
        self.harness.pause(paused=False)
        if not group.owed and not self.harness.run(lambda: group.unread):
            self.harness.append(count)
        self.harness.poll(
            count, consumer, user=user, receipts=receipts, client_id=client_id
        )

    @rule(client_id=st.integers(1, 2))
    def disconnect(self, client_id: int) -> None:
        self.harness.disconnect(client_id)

    @rule(consumer=consumers)
    def read_again(self, consumer: bytes) -> None:
        self.harness.read_again(consumer)

    @rule(place=places)
    def ack(self, place: float) -> None:
        self.harness.ack(*self.pick(place))

    @rule(place=places)
    def ack_pending(self, place: float) -> None:
        pending = list(self.harness.group().pending_from())
        self.harness.ack(*pending[: int(place * 5)])

    @rule(place=places, force=st.booleans(), just_id=st.booleans())
    def claim(self, place: float, force: bool, just_id: bool) -> None:
        self.harness.claim(*self.pick(place), force=force, just_id=just_id)

    @rule(
        place=places,
        mode=st.sampled_from([b"SILENT", b"FAIL", b"FATAL"]),
        delay_ms=st.sampled_from([None, 5, 10**7]),
    )
    def nack(self, place: float, mode: bytes, delay_ms: int | None) -> None:
        pending = list(self.harness.group().pending_from())
        at = int(place * len(pending))
        self.harness.nack(*pending[at : at + 2], mode=mode, delay_ms=delay_ms)

    @rule(most=st.integers(1, 5), ms=st.integers(1, 100_000))
    def extend(self, most: int, ms: int) -> None:
        pending = list(self.harness.group().pending_from())
        self.harness.extend(*pending[:most], ms=ms)

    @rule()
    def lapse(self) -> None:
        self.harness.lapse()

    @rule(
        own=st.sampled_from(
            [
                {"mode": "lease"},
                {"mode": "redis"},
                {"durable-claims": "yes"},
                {"durable-claims": "no"},
                {"backoff": "exponential 10 2 9000 .5"},
                {"lapse-backoff": "fixed 700", "visibility-timeout-ms": "300"},
                {"claims-follow": "connection", "max-attempts": "9"},
                {"disconnect-grace-ms": "100"},
            ]
        )
    )
    def configure(self, own: dict[str, str]) -> None:
        self.harness.configure(own)

    @rule(most=st.integers(1, 3), discard=st.booleans())
    def handle_dead(self, most: int, discard: bool) -> None:
        dead = sorted(self.harness.group().dead_letters.listed)[:most]
        if discard:
            self.harness.discard(*dead)
        else:
            self.harness.redrive(*dead)

    @rule(key=keys, outside=st.booleans())
    def copy(self, key: bytes, outside: bool) -> None:
        harness = self.harness
        original = harness.stream(key)
        harness.describe()  # all of it is in memory
        expected = as_copied(describe_stream(original, harness.now_ms), harness.now_ms)

        harness.copy(key, b"copy", outside=outside)

        copied = describe_stream(harness.stream(b"copy"), harness.now_ms)
        for name, group in copied["groups"].items():
            copied["groups"][name] = without_numbers(group)
        assert copied == expected

    @rule(first=st.integers(0, 1))
    def swap_twice(self, first: int) -> None:
        """The other rules find their keys where they were."""
        swap(self.harness.keyspace, first, 2)
        swap(self.harness.keyspace, 2, first)

    @rule(key=keys, place=places, rare=st.integers(0, 15))
    def seldom(self, key: bytes, place: float, rare: int) -> None:
        """One of these at a time: they leave little of what was there."""
        harness, keyspace = self.harness, self.harness.keyspace
        match rare:
            case 0:
                keyspace.destroy_group(harness.group())
            case 1:
                keyspace.drop(harness.stream(key))
            case 2:
                keyspace.rename(harness.stream(b"mails"), 0, b"jobs")
            case 3:
                keyspace.set_expiry(harness.stream(key), int(place * 10**13))
            case 4:
                keyspace.set_string(1, b"text", b"%f" % place)
            case 5:
                harness.remove_consumer(b"alice" if place > 0.5 else b"bob")
            case 6:
                ids = self.ids()
                harness.move(ids[int(place * (len(ids) - 1))] if ids else 0)
            case 7:
                ids = self.ids()
                harness.seek(ids[int(place * (len(ids) - 1))] if ids else 0)
            case 8:
                harness.pause(paused=True)
            case 9 if harness.group().mode.leases:
                harness.learn(int(place * 5000) + 1)
            case 10:
                configure(harness.stream(key), 86400, int(place * 3) + 1)
            case _:
                harness.append(rare, key)

    # --- replies on their way

    @rule(key=keys)
    def reply(self, key: bytes) -> None:
        stream = self.harness.stream(key)
        _, parts = self.harness.run(
            lambda: stream.range(0, 2**128 - 1, None, reverse=False)
        )
        read = self.harness.run(lambda: stream.read_after(0, 10**6, 2**40))
        whole = b"".join(read[1])
        self.replies.append((parts, whole))

    @precondition(lambda self: bool(self.replies))
    @rule()
    def drain(self) -> None:
        parts, whole = self.replies.pop(0)
        sent = b""
        for part in parts:
            if isinstance(part, Slice):
                if not part.node.resident:
                    self.harness.store.read(part.value, [part.node])
                sent += part.bytes()
                part.release()
            else:
                sent += part
        assert sent == whole

    # --- the store

    @rule()
    def commit(self) -> None:
        self.harness.commit()
        self.committed = self.harness.describe()

    @rule(times=st.integers(1, 3), passed_ms=st.sampled_from([1, 40_000]))
    def tick(self, times: int, passed_ms: int) -> None:
        for _ in range(times):
            self.harness.tick(passed_ms)

    @rule()
    def cut(self) -> None:
        """A checkpoint begins; what comes now is not in it."""
        self.commit()
        self.harness.tick(40_000)
        self.harness.tick(40_000)

    @rule(commit=st.booleans())
    def end_checkpoint(self, commit: bool) -> None:
        """What was changed in the meantime may be lost: it is not in there."""
        if commit:
            self.commit()
        before = self.harness.store.statistics.checkpoints
        for _ in range(1000):
            delay_ms = self.harness.tick()
            idle = delay_ms is None or delay_ms > 5
            if idle or self.harness.store.statistics.checkpoints > before:
                return
            sleep(0.0005)

    @rule()
    def fail_checkpoint(self) -> None:
        """What it had, and what changed since, is for the next one."""
        self.commit()
        store = self.harness.store
        with patch(
            "felixresp.storage.formats.records.encode_state", side_effect=OSError
        ):
            assert not store.checkpoint(wait=True)

    @rule(clean=st.booleans())
    def restart(self, clean: bool) -> None:
        self.replies = []
        if clean:
            self.commit()
        found = self.harness.stop() if clean else self.harness.crash()

        assert self.harness.describe() == self.committed
        assert found.clean or not clean
        assert self.harness.keyspace.ledger.cache.bytes >= 0
        self.harness.resume()


TestStoreMachine = StoreMachine.TestCase
TestStoreMachine.settings = settings(
    max_examples=25,
    stateful_step_count=40,
    suppress_health_check=[HealthCheck.too_slow],
)
