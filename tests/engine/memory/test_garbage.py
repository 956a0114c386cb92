"""What is deleted or checkpointed leaves nothing behind that no limit covers."""

from __future__ import annotations

import gc
import os
import sys
from collections import Counter
from contextlib import closing
from itertools import count, islice
from zlib import crc32

import pytest

from felixresp.commands.groups import xgroup_reports
from felixresp.commands.reports import xtasks, xworkers
from felixresp.commands.reports.xdoctor import command as xdoctor
from felixresp.commands.reports.xoverview import command as xoverview
from felixresp.engine.groups.stats.rate_sampler import RateSampler
from felixresp.engine.groups.stored.eviction import evict_idle_groups
from felixresp.engine.ids import format_id
from felixresp.engine.rates import next_minute
from felixresp.protocol.reply import Error
from felixresp.storage.checkpoint.image import WriteFailed
from tests.commands.driver import Driver
from tests.engine.memory.shapes import SHAPES
from tests.engine.memory.test_shapes import Filled
from tests.storage.following.standby import contents
from tests.storage.following.test_random import Primary
from tests.storage.harness import JournalHarness, small
from tests.support.cycles import no_cycles

pytestmark = pytest.mark.slow(everywhere=True)

SEEDS = int(os.environ.get("FELIXRESP_GARBAGE_SEEDS", "1"))


# A stream with every part that refers back to it, to a group or to a consumer.
EVERYTHING = """
    XGROUP CREATE s g 0 MKSTREAM
    XGROUP CREATE s lanes 0
    XGROUP CONFIG SET s g max-dead-letters 1
    XGROUP CONFIG SET s lanes key-field k rate '9 1000' key-rate '9 1000'
    XCFGSET s DUE-FIELD due UNIQUE-FIELD once RETENTION QUEUE
    XADD s 1-0 k a task t
    XADD s 2-0 k b once 1
    XADD s 3-0 k c
    XADD s 4-0 k c
    XADD s 5-0 k d
    XADD s IDMP p i * k e
    XADD s * due +9999999
    XCRON SET s job @yearly FIELDS a 1
    XREADGROUP GROUP lanes c COUNT 2 STREAMS s >
    XREADGROUP GROUP g c COUNT 5 STREAMS s >
    XREADGROUP GROUP g d CLAIM 99999 STREAMS s >
    XREADGROUP GROUP g idle STREAMS s >
    XACK s g 1-0
    XNACK s g FATAL IDS 1 2-0
    XNACK s g FAIL IDS 1 3-0 DELAY 9999
    XNACK s g SILENT IDS 1 4-0
    XINFO GROUPS s
    XADD other * a 1
"""
DELETIONS = ["DEL s", "FLUSHALL", "XGROUP DESTROY s g"]


@pytest.fixture
def data(tmp_path):
    with closing(Filled(tmp_path)) as filled:
        yield filled


def settle(data):
    data.rest()
    data.keyspace.ledger.next_deadline()  # Timers hold their groups until then.
    queues = data.keyspace.ledger.due_queues
    for queue in (queues.schedules, queues.cron_runs, queues.cron_by_last_run):
        queue.next_ms()
    maintenance = data.keyspace.ledger.maintenance
    maintenance.expiries.next_ms()
    maintenance.unpacked.count_max = 1  # It holds the collections used last.
    data.script("RPUSH last a\nDEL last\n" * 3)


def empty_trash(keyspace):
    """Return the most blocks of memory that one step has freed."""
    maintenance, most = keyspace.ledger.maintenance, 0
    while maintenance.trash:
        before = sys.getallocatedblocks()
        maintenance.free_part()
        most = max(most, before - sys.getallocatedblocks())
    return most


@pytest.mark.parametrize(
    "deletion",
    [
        "DEL s", "UNLINK s", "PEXPIRE s 1", "SET s v", "RENAME other s",
        "COPY other s REPLACE", "FLUSHDB", "FLUSHALL", "MULTI\nDEL s\nEXEC",
    ],
)  # fmt: skip
def test_a_deleted_stream_is_freed_with_all_its_parts(data, deletion):
    with no_cycles():
        data.script(EVERYTHING)
        data.rest()
        data.script(deletion)
        data.wall_ms += 2
        data.script("PING")
        settle(data)

        kinds = Counter(type(each).__name__ for each in gc.get_objects())
        assert kinds["Stream"] == len(data.keyspace.streams()) <= 2
        assert not kinds.keys() & {"Group", "Consumer", "HandOut", "Lane", "Producers"}


@pytest.mark.parametrize(
    "removal",
    [
        "XGROUP DESTROY s g", "XGROUP DESTROY s lanes", "XGROUP DELCONSUMER s g c",
        "XGROUP DELCONSUMER s lanes c", "XGROUP SETID s lanes 0",
        "XGROUP CONFIG SET s lanes key-field '' rate none key-rate none",
        "XGROUP CONFIG SET s g mode redis\nXGROUP DELCONSUMER s g c",
        "XCLAIM s g d 0 5\nXREADGROUP GROUP g c STREAMS s >\nXGROUP DELCONSUMER s g c\n"
        "XACK s g 5",
        "XCFGSET s IDMP-MAXSIZE 7", "XCFGSET s RETENTION LIMITS",
        "XCFGSET s UNIQUE-FIELD ''", "XCRON DEL s job", "XTRIM s MAXLEN 0",
    ],
)  # fmt: skip
def test_a_removed_part_leaves_no_cycle(data, removal):
    with no_cycles():
        data.script(EVERYTHING + removal + "\nFLUSHALL")
        settle(data)


def test_expired_consumers_and_evicted_groups_leave_no_cycle(data):
    with no_cycles():
        data.script(EVERYTHING)
        data.keyspace.detach(data.client.id, data.now_ms)
        for _ in range(3):
            data.now_ms += 10**9
            data.rest()
            evict_idle_groups(data.keyspace.stream(0, b"s"), data.now_ms)

        counts = data.keyspace.ledger.counts
        assert counts["consumers_expired"]
        assert counts["groups_evicted"]
        data.script("FLUSHALL")
        settle(data)


@pytest.mark.parametrize("is_hash", [False, True])
@pytest.mark.slow
def test_a_restore_leaves_no_cycle_wherever_it_fails(data, is_hash):
    pairs = " ".join(map(str, range(1400)))
    data.script(f"HSETEX s EX 999 FIELDS 700 {pairs}" if is_hash else EVERYTHING)
    body, refused = data.run("DUMP s")[:-4], set()
    with no_cycles():
        for at in range(0, len(body), 397 if is_hash else 13):
            changed = body[:at] + bytes([body[at] ^ 1]) + body[at + 1 :]
            payload = changed + crc32(changed).to_bytes(4, "little")
            reply = data.run([b"RESTORE", b"copy", b"0", payload, b"REPLACE"])
            refused.add(isinstance(reply, Error))
        data.script("FLUSHALL")
        settle(data)

    assert refused == {False, True}
    assert data.keyspace.ledger.cache.bytes == 0


@pytest.mark.parametrize(
    ("script", "fails"),
    [
        ("return 1", False),
        ("redis.call('nope')", True),
        ("pcall(cjson.decode, '{')", False),
        ("('x'):rep(2^26)", True),
    ],
)
def test_a_discarded_interpreter_leaves_no_cycle(script, fails):
    driver = Driver()
    driver.script("CONFIG SET script-max-memory 1mb")
    driver.script("EVAL 'return 0' 0\nSCRIPT FLUSH")  # Imports leave cycles.
    with no_cycles():
        reply = driver.run([b"EVAL", script.encode(), b"0"])
        assert isinstance(reply, Error) == fails
        driver.script("SCRIPT FLUSH\nPING")


@pytest.mark.parametrize("flush", [False, True])
@pytest.mark.slow
def test_no_shape_of_data_leaves_a_cycle(data, flush):
    for shape in SHAPES:
        with no_cycles():
            data.fill(shape, 0.1)
            data.rest()
            deletion = [b"FLUSHDB"] if flush else [b"DEL", *data.keyspace.keys(0)]
            data.run_all([deletion])
            settle(data)
        assert data.keyspace.ledger.cache.bytes == 0, shape


@pytest.mark.parametrize(
    ("shape", "deletion"),
    [
        ("claims of one entry", "XGROUP DESTROY s g"), ("dead letters", "DEL s"),
        ("consumers that have polled", "DEL s"), ("a long stream", "DEL s"),
        ("groups", "DEL s"), ("producers", "DEL s"), ("queues", "FLUSHDB"),
    ],
)  # fmt: skip
@pytest.mark.slow
def test_much_is_freed_in_steps(data, shape, deletion):
    gc.collect()  # Or the garbage of earlier tests would go meanwhile.
    empty = sys.getallocatedblocks()
    data.fill(shape, 1.5)
    data.rest()
    full = sys.getallocatedblocks()

    data.script(deletion)

    assert full - sys.getallocatedblocks() < (full - empty) / 2
    assert 0 < empty_trash(data.keyspace) < (full - empty) / 2


def test_the_timers_of_many_flushed_groups_go_in_steps():
    driver = Driver()
    for number in range(700):
        driver.run(f"XGROUP CREATE s g{number} 0 MKSTREAM")
        driver.run(f"XGROUP CREATECONSUMER s g{number} c")
    driver.script("FLUSHDB")
    sweeps = driver.keyspace.ledger.sweeps

    assert (len(sweeps), sweeps.soonest_ms) == (500, 0)
    assert [sweeps.pop(2 * driver.now_ms) for _ in range(3)] == [None] * 3
    assert len(sweeps) == 0


@pytest.mark.parametrize("deletion", DELETIONS)
@pytest.mark.parametrize("fails", [False, True])
def test_a_running_checkpoint_still_gets_the_whole_group(data, deletion, fails):
    """The journal after it has a change of an entry, which must be in it."""

    def refuse(*_):
        raise WriteFailed

    store = data.harness.store
    with no_cycles():
        data.fill("claims of many entries", 0.1)
        first = format_id(min(data.group.pending)).decode()
        if fails:
            store.image.write = refuse
        store.checkpoint(wait=False)
        data.script(f"XNACK s g FAIL IDS 1 {first}")
        records = data.group.dirty.reading._snapshot.pending
        data.script(deletion)
        empty_trash(data.keyspace)
        store._checkpointer.finish()
        assert len(records) == 600
        if fails:
            del store.image.write
            settle(data)

    data.restart(crash=True)


@pytest.mark.parametrize("deletion", DELETIONS)
@pytest.mark.parametrize(
    ("module", "report"),
    [
        (xoverview, "XOVERVIEW"), (xworkers, "XWORKERS GET 9 c d"),
        (xgroup_reports, "XGROUP WORKERS s g"), (xgroup_reports, "XGROUP RETRIES s g"),
        (xtasks, "XTASKS"), (xdoctor, "XDOCTOR"), (xdoctor, "XDOCTOR s"),
    ],
)  # fmt: skip
def test_a_report_outlives_what_it_is_reading(monkeypatch, module, report, deletion):
    for taken in count():
        driver, held = Driver(), []
        monkeypatch.setattr(module, "run_incrementally", held.append)
        driver.script(EVERYTHING + report)
        if len(list(islice(held[0], taken))) < taken:
            break
        driver.script(deletion)
        empty_trash(driver.keyspace)
        list(held[0])


@pytest.mark.parametrize("seed", range(SEEDS))
@pytest.mark.slow
def test_random_commands_and_their_replay_leave_no_cycle(tmp_path, seed):
    with closing(JournalHarness(tmp_path, small(checkpoint_bytes=2**30))) as harness:
        harness.open()
        primary = Primary(harness, seed)
        steps = primary.begin_checkpoint, primary.end_checkpoint
        deletions = "DEL {stream}", "XGROUP DESTROY {stream} {group}"
        with no_cycles():
            for _ in range(20):
                primary.random.choice((*steps, primary.fail_checkpoint))()
                primary.run(50)
                line = primary.random.choice(deletions).format_map(primary)
                primary.driver.call(*line.split())
        expected = contents(harness)
        with no_cycles():
            harness.crash()
        assert contents(harness) == expected


@pytest.mark.parametrize("deletion", DELETIONS)
def test_the_last_hours_rates_go_with_their_stream_or_group(deletion):
    driver = Driver()
    driver.script("""
        XGROUP CREATE s g 0 MKSTREAM
        XADD s 1-0 f v
        XREADGROUP GROUP g c STREAMS s >
        XACK s g 1-0
    """)
    ledger, stream = driver.keyspace.ledger, driver.keyspace.stream(0, b"s")
    numbers = stream.number, stream.groups[b"g"].number
    RateSampler().run(ledger, next_minute(driver.now_ms))
    assert [ledger.rates.last(number) for number in numbers] == [1, 1]

    driver.run(deletion)

    stream_stays = "XGROUP" in deletion
    assert [ledger.rates.last(number) for number in numbers] == [stream_stays, 0]
