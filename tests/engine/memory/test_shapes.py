"""What counts against maxmemory is what the data takes, whatever its shape."""

from __future__ import annotations

import gc
import tracemalloc
from collections.abc import Iterable
from contextlib import closing
from itertools import islice
from pathlib import Path

import pytest
import redis

from felixresp.build_info import COMPILED
from felixresp.engine.groups.consumers import interning
from felixresp.engine.groups.dlq.reasons import masked
from felixresp.engine.groups.stored.eviction import evict_idle_groups
from felixresp.engine.keys.footprint import usage_bytes
from felixresp.protocol.reply import Error
from tests.commands.driver import Driver
from tests.commands.lanes.jobs import Jobs
from tests.engine.memory.shapes import SHAPES, Request
from tests.storage.harness import JournalHarness, small
from tests.support.server_process import ServerProcess

pytestmark = pytest.mark.slow(everywhere=True)

FACTOR = 1.5
SCALE = 0.25


class Filled(Jobs):
    """A driver over a store, whose cache keeps nothing."""

    def __init__(self, directory: Path) -> None:
        harness = JournalHarness(directory, small(checkpoint_bytes=2**30))
        harness.settings.stream_node_max_entries = 100
        harness.settings.group_max_attempts = 5
        harness.open()
        super().__init__(harness=harness)
        self.run("FLUSHALL")
        self.rest()
        self.empty_bytes = self.keyspace.data_bytes

    def close(self) -> None:
        self.harness.close()

    def fill(self, shape: str, scale: float = SCALE) -> None:
        self.run_all(SHAPES[shape].requests(scale))

    def run_all(self, requests: Iterable[Request]) -> None:
        """With one commit."""
        changes = []
        for request in requests:
            assert not isinstance(Driver.run(self, request), Error), request
            changes += self.changes
            self.now_ms += 1
        self.keyspace.ledger.changes += changes
        self._commit()

    def rest(self) -> None:
        """Do what the server does in the background."""
        ledger = self.keyspace.ledger
        self.wait()
        ledger.seal()
        assert self.harness.store.checkpoint(wait=True)
        self.harness.store.release_memory()
        ledger.cache.shrink(0)
        while ledger.maintenance.trash:
            ledger.maintenance.free_part()
        self.changes = []

    def reopen(self, *, crash: bool) -> None:
        self.harness.crash() if crash else self.harness.stop()
        self._attach(self.harness)
        self.harness.resume()

    def counted(self) -> int:
        return self.keyspace.data_bytes - self.empty_bytes

    def usage(self) -> int:
        values = [value for each in self.keyspace.databases for value in each.values()]
        return sum(usage_bytes(v, 0) - v.evictable_bytes(0) for v in values)


@pytest.fixture
def data(tmp_path):
    with closing(Filled(tmp_path)) as filled:
        yield filled


def allocated(work) -> int:
    """The memory that remains of the work, rounded as the allocator does."""
    # What the work reuses of earlier tests would not be traced: interned texts, and
    # Python's free lists, which only a full collection empties.
    interning._texts.clear()
    gc.collect()
    tracemalloc.start()
    try:
        work()
        masked.cache_clear()  # It has a fixed limit, and may have been filled earlier.
        gc.collect()
        return sum(-(-t.size // 16) * 16 for t in tracemalloc.take_snapshot().traces)
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.slow
def test_the_count_is_near_the_memory_and_goes_with_the_data(data, shape):
    data.keyspace.ledger.maintenance.unpacked.count_max = (
        1  # Their share has a test of its own.
    )
    real = allocated(lambda: (data.fill(shape), data.rest()))

    counted = data.counted()
    assert 1 / FACTOR < real / counted < FACTOR
    assert data.usage() == pytest.approx(counted, rel=0.1)
    for key in list(data.keyspace.keys(0)):
        data.keyspace.drop(data.keyspace.get(0, key))
    assert data.counted() == 0


@pytest.mark.slow
def test_a_tasks_result_is_small(data):
    body = b'{"status": "SUCCESSFUL", "return_value": null}'
    requests = (
        [
            b"SET",
            b"{default}:result:%032d" % number,
            bytes(bytearray(body)),
            b"EX",
            b"3600",
        ]
        for number in range(5000)
    )

    size = allocated(lambda: (data.run_all(requests), data.rest())) / 5000

    assert size < (380 if COMPILED else 520)


@pytest.mark.parametrize("crash", [False, True])
@pytest.mark.parametrize(
    "shape",
    [
        "strings that expire", "small sets", "fields that expire", "changed scores",
        "lists with long ends", "a long stream", "groups",
        "dead letters with a history",
        "unique values",
        "dead letters with tracebacks", "scheduled entries", "cron schedules",
        "idempotent IDs",
    ],
)  # fmt: skip
def test_the_count_survives_copies_and_a_restart(data, shape, crash):
    data.fill(shape, 0.1)
    same = pytest.approx(data.counted(), rel=0.25)  # A last node may stay on disk.
    for key in list(data.keyspace.keys(0))[:20]:
        data.run_all([[b"COPY", key, b"copy"], [b"RENAME", b"copy", key]])
    data.script("SWAPDB 0 1")
    assert data.counted() == same

    data.reopen(crash=crash)

    assert data.counted() == same
    data.script("SELECT 1\nFLUSHDB")
    assert data.counted() == 0


@pytest.mark.parametrize(
    ("shape", "removal"),
    [
        (
            "claims of one entry",
            "XGROUP DELCONSUMER s g worker\nXGROUP SEEK s g LATEST",
        ),
        ("dead letters with tracebacks", "XDLQ DISCARD s g ALL"),
        ("consumers", "XGROUP DESTROY s g"),
        ("a long stream", "XTRIM s MAXLEN 0"),
        ("producers", "XCFGSET s IDMP-MAXSIZE 7"),
    ],
)
def test_the_count_falls_when_a_stream_is_worked_off(data, shape, removal):
    data.fill(shape, 0.3)
    full = data.counted()

    data.script(removal + "\nXTRIM s MAXLEN 0")

    assert data.counted() < full / 20


def test_an_evicted_group_counts_again_when_it_is_loaded(data):
    data.fill("dead letters", 0.2)
    data.keyspace.detach(data.client.id, data.now_ms)
    data.rest()
    full = data.counted()

    for later_ms in (10**9, 2 * 10**9):
        evict_idle_groups(data.keyspace.stream(0, b"s"), data.now_ms + later_ms)
    assert data.counted() < full / 4

    data.script("XDLQ LIST s g")
    assert data.counted() == pytest.approx(full, rel=0.1)


def test_a_library_counts_until_it_is_deleted(data):
    text = b"#!lua name=lib\nredis.register_function('f', function() end) --"
    data.run([b"FUNCTION", b"LOAD", text + b"x" * 50_000])
    assert data.counted() > 50_000

    data.script("FUNCTION FLUSH")
    assert data.counted() == 0


@pytest.mark.parametrize("order", ["whole", "field by field", "read"])
@pytest.mark.slow
def test_unpacked_collections_take_only_a_share(data, order):
    data.script("CONFIG SET maxmemory 1mb")
    keys = [b"k%d" % number for number in range(100)]
    words = [b"%d" % number for number in range(1000, 1400)]

    def work():
        step = 40 if order == "field by field" else len(words)
        for at in range(0, len(words), step):
            data.run_all([b"HSET", key, *words[at : at + step]] for key in keys)
        for key in keys if order == "read" else ():
            assert data.run([b"HLEN", key]) == 200
        data.rest()

    assert allocated(work) < data.counted() + 2**20 / 8 * FACTOR


@pytest.mark.parametrize(("count", "fields"), [(60, 500), (2400, 10)])
def test_collections_in_constant_use_stay_unpacked(data, count, fields):
    keys = [b"k%d" % number for number in range(count)]  # 4 MB when unpacked.
    words = [b"%d" % number for number in range(1000, 1000 + 2 * fields)]
    data.run_all([b"HSET", key, *words] for key in keys)

    def unpacked():
        return sum(data.keyspace.get(0, key).unpacked_bytes() > 0 for key in keys)

    assert unpacked() < count * 2 / 3
    data.run_all([b"HLEN", key] for key in keys * 4)
    assert unpacked() == count


def test_reading_many_streams_leaves_no_memory_outside_the_cache(data):
    data.settings.stream_node_max_entries = 20
    keys = [b"s%d" % number for number in range(200)]
    data.run_all([b"XADD", key, b"*", b"a", b"1"] for key in keys * 21)
    data.rest()

    def read():
        data.run_all([b"XREAD", b"COUNT", b"1", b"STREAMS", key, b"0"] for key in keys)
        data.keyspace.ledger.cache.shrink(0)

    assert allocated(read) < data.counted() / 4


@pytest.mark.parametrize("shape", ["small sorted sets", "a stream for each job"])
@pytest.mark.slow
def test_a_full_server_has_grown_by_about_its_limit(tmp_path, shape):
    limit = 16 * 2**20
    flags = "--maxmemory", str(limit), "--durability", "none"
    flags += "--journal-segment-bytes", "1mb", "--checkpoint-bytes", "1mb"
    with (
        ServerProcess.start(tmp_path, *flags) as server,
        redis.Redis.from_url(server.url) as client,
    ):

        def private_bytes():
            client.save()
            client.memory_purge()
            return client.info("memory")["allocator_resident"]

        client.set("first", 1)
        before, requests, replies = private_bytes(), SHAPES[shape].requests(50), []
        while not any(isinstance(each, redis.OutOfMemoryError) for each in replies):
            batch = client.pipeline(transaction=False)
            for request in islice(requests, 500):
                batch.execute_command(*request)
            replies = batch.execute(raise_on_error=False)
            assert replies
            client.save()  # Or a checkpoint's buffers depend on the machine's load.

        assert 1 / FACTOR < (private_bytes() - before) / limit < FACTOR
