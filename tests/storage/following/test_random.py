"""Random commands over checkpoints, lags and takeovers leave what the primary had."""

import os
from random import Random

import pytest

from felixresp.engine.changes import PopsCleared
from felixresp.engine.keys.footprint import usage_bytes
from felixresp.engine.scheduling.due_entries import append_due
from felixresp.storage.checkpoint.image import WriteFailed
from felixresp.system.time_zones import find_zone
from tests.commands.collections.lists.stored import Stored
from tests.storage.following.standby import Standby, contents, left_behind
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness

SEEDS = int(os.environ.get("FELIXRESP_FOLLOWING_SEEDS", "1"))
# How often, and the command. A word in braces is made by Primary.word().
COMMANDS = """
3 SET {string} {n}
1 APPEND {string} {n}
1 PEXPIRE {key} 99999999
1 DEL {key}
1 RENAME {list} {list}
1 COPY {list} {list} REPLACE
1 COPY {hash} {hash} REPLACE
1 COPY {stream} {stream} REPLACE
4 HSET {hash} {pairs}
3 HDEL {hash} {many}
1 HEXPIRE {hash} 99999 FIELDS 1 {n}
2 SADD set {many}
2 SREM set {many}
2 ZADD sorted {pairs}
1 ZPOPMIN sorted {n}
1 BZPOPMAX sorted 0
4 RPUSH {list} {many}
3 LPUSH {list} {many}
1 LPOP {list} {n}
1 RPOP {list} {n}
3 LPOP {list} {few}
3 RPOP {list} {few}
3 BLPOP {list} 0
2 LMOVE {list} {list} RIGHT LEFT
2 LSET {list} {n} changed
1 LINSERT {list} BEFORE {n} inserted
1 LREM {list} 0 {n}
1 LINDEX {list} {n}
12 XADD {stream} * field {n} key {few}
4 XADD {stream} IDMP p{few} {n} * field {n}
4 XADD {stream} * field {n} due +{n}0
2 XADD {stream} * field {n} once {few}
2 XCFGSET {stream} DUE-FIELD due UNIQUE-FIELD once
1 XCFGSET {stream} IDMP-DURATION {few}
1 XCRON SET {stream} job{few} @hourly FIELDS field {n}
2 XTRIM {stream} MAXLEN {few}0
2 XDEL {stream} {id}
3 XGROUP CREATE {stream} {group} 0 MKSTREAM
1 XGROUP CONFIG SET {stream} {group} key-field key
2 XGROUP CONFIG SET {stream} {group} max-attempts 1
1 XGROUP DELCONSUMER {stream} {group} c{few}
8 XREADGROUP GROUP {group} c{few} COUNT {few} STREAMS {stream} >
4 XACK {stream} {group} {id} {id} {id}
2 XNACK {stream} {group} FAIL IDS 1 {id}
2 XNACK {stream} {group} SILENT IDS 1 {id} DELAY {n}000 REASON r{n} FORCE SUSPEND
1 XJOB RUN {stream} {group} {id}
1 XAUTOCLAIM {stream} {group} c{few} 0 0 COUNT {few}
"""
RARE = "FLUSHALL", "SWAPDB 0 1", "XGROUP DESTROY {stream} {group}", "SCRIPT FLUSH"
WEIGHTS, LINES = zip(
    *(line.split(" ", 1) for line in COMMANDS.strip().splitlines()), strict=True
)


class Primary:
    def __init__(self, harness, seed):
        self.harness, self.random = harness, Random(seed)
        self.driver = Stored(harness)

    def word(self, name):
        random = self.random
        if name in ("many", "pairs"):
            start, count = random.randrange(600), random.choice((1, 3, 100, 300, 600))
            numbers = range(start, start + count)
            return " ".join(f"{n} {n}" if name == "pairs" else str(n) for n in numbers)
        if name == "id":
            ms = self.driver.wall_ms - 100 * random.randrange(8)
            return f"{ms}-{random.randrange(3)}"
        if name in ("n", "few"):
            return str(random.randrange(1, 400 if name == "n" else 5))
        if name == "key":
            name = random.choice(("string", "hash", "list", "list", "stream"))
        return f"{name}{random.randrange(2)}"

    __getitem__ = word

    def run(self, count):
        lines = self.random.choices(LINES, map(int, WEIGHTS), k=count)
        if self.random.random() < 0.05:
            lines.append(self.random.choice(RARE))
        for line in lines:
            self.driver.call(*line.format_map(self).split())
            if self.random.random() < 0.2:
                self.harness.finish()
        self.pass_time()

    def pass_time(self):
        harness, driver, keyspace = self.harness, self.driver, self.harness.keyspace
        driver.wall_ms += 100
        harness.now_ms = driver.now_ms = driver.now_ms + 400
        harness.run(lambda: keyspace.run_due_timers(harness.now_ms))
        append_due(keyspace, driver.wall_ms, driver.server.load, find_zone)
        for pop in keyspace.ledger.unconfirmed_pops.values()[:1]:
            keyspace.ledger.unconfirmed_pops.clear(pop.number)
            keyspace.ledger.changes.append(PopsCleared(pop.target, [pop.number]))
        harness.commit()
        harness.finish()

    def begin_checkpoint(self):
        self.harness.store._checkpointer.finish()
        self.harness.store._checkpointer._compact()
        self.harness.store.checkpoint(wait=False)

    def end_checkpoint(self):
        self.harness.store._checkpointer.finish()
        self.harness.keyspace.ledger.cache.shrink(0)

    def fail_checkpoint(self):
        def refuse(*_):
            raise WriteFailed

        self.harness.store.image.write = refuse
        self.harness.store._checkpointer.finish()
        del self.harness.store.image.write

    def reload(self):
        """As after an undone script: replay gives its lists other chunks."""
        self.harness.store.discard()
        self.harness.open()


def assert_counted(keyspace):
    """What counts against maxmemory is the sum over the keys."""
    values = [value for each in keyspace.databases for value in each.values()]
    sizes = [usage_bytes(value, 0) - value.evictable_bytes(0) for value in values]
    counted = keyspace.data_bytes - type(keyspace)(keyspace.settings).data_bytes
    assert counted == pytest.approx(sum(sizes), rel=0.02, abs=1000)


@pytest.mark.parametrize("seed", range(SEEDS))
@pytest.mark.slow
def test_each_takeover_continues_from_the_primarys_state(database, seed):
    harness = PostgresHarness(database, small(checkpoint_bytes=2**30))
    harness.open()
    primary = Primary(harness, seed)
    standby = Standby(harness)
    steps = {
        primary.begin_checkpoint: 4,
        primary.end_checkpoint: 4,
        primary.fail_checkpoint: 1,
        primary.reload: 0.3,
        standby.catch_up: 6,
        standby.release_frames: 1,
    }
    try:
        for _ in range(3):
            for step in primary.random.choices(list(steps), steps.values(), k=30):
                primary.run(primary.random.choice((0, 5, 20)))
                step()
            expected = contents(harness)
            assert standby.take_over()
            assert_counted(harness.keyspace)
            assert contents(harness) == expected

            harness.resume()
            primary.run(40)
            expected = contents(harness)
            assert harness.store.checkpoint(wait=True)
            assert left_behind(harness) == []
            standby.load()
            harness.stop()
            assert contents(harness) == expected
        assert harness.failures == []
    finally:
        standby.close()
        harness.close()
