"""Lists whose chunks have left memory: what is loaded, and what stays."""

from itertools import count

import lmdb
import pytest

from felixresp.commands.context import Unfinished
from felixresp.commands.dispatch import dispatch
from felixresp.engine.collections.list_elements import READ_AHEAD
from felixresp.protocol.encoder import encode
from felixresp.storage.local.store import JournalStore
from tests.server.running import RunningServer
from tests.storage.harness import JournalHarness, small
from tests.storage.postgresql.harness import PostgresHarness

from .stored import Stored

pytestmark = pytest.mark.slow(everywhere=True)

JOBS = [b"%04d" % number * 1024 for number in range(400)]  # Four to a chunk.


@pytest.fixture
def stored(tmp_path):
    harness = JournalHarness(tmp_path, small(checkpoint_bytes=2**30))
    harness.open()
    stored = Stored(harness)
    stored.call("RPUSH", "q", *JOBS)
    stored.chill()
    yield stored
    harness.store.close()


def resident(stored):
    return [at for at, chunk in enumerate(stored.chunks(b"q")) if chunk.resident]


def records(stored, part):
    with stored.harness.store.image.reader() as reader:
        return len(list(reader.rows(part)))


@pytest.mark.parametrize(("pop", "jobs"), [("LPOP", JOBS), ("RPOP", JOBS[::-1])])
def test_pops_read_ahead(stored, pop, jobs):
    assert [stored.call(pop, "q") for _ in range(100)] == [
        encode(job, 2) for job in jobs[:100]
    ]
    assert [len(load.nodes) for load in stored.server.loaded] == [READ_AHEAD] * 2


def test_a_search_keeps_only_the_first_chunks_that_it_passed(stored):
    assert stored.call("LPOS", "q", JOBS[390]) == b":390\r\n"
    assert stored.call("LREM", "q", 0, JOBS[200]) == b":1\r\n"

    assert resident(stored) == [0, 1, 2, 3, 4]
    assert max(len(load.nodes) for load in stored.server.loaded) == READ_AHEAD


def test_a_search_yields_and_answers_for_the_list_as_it_is_at_the_end(stored):
    context, request = stored.context(), [b"LREM", b"q", b"0", JOBS[2]]
    for _ in range(3):
        context.unfinished = dispatch(context, request)
        assert isinstance(context.unfinished, Unfinished)
    stored.call("LPUSH", "q", *[JOBS[2]] * 20)
    stored.call("LSET", "q", 22, "replaced")

    assert stored._dispatch(context, request) == 20
    expected = [*JOBS[:2], b"replaced", *JOBS[3:]]
    assert stored.call("LRANGE", "q", 0, -1) == encode(expected, 2)


@pytest.mark.parametrize("swap", ["RENAME other q", "SWAPDB 0 1"])
def test_a_search_starts_over_when_another_list_takes_the_key(stored, swap):
    stored.call("RPUSH", "other", *["a"] * 1000, "b")
    stored.call("COPY", "other", "q", "DB", 1)
    stored.chill()
    context, request = stored.context(), [b"LPOS", b"q", b"b"]
    context.unfinished = dispatch(context, request)
    if swap.startswith("RENAME"):
        stored.call("RENAME", "q", "kept")
    stored.call(*swap.split())

    assert stored._dispatch(context, request) == 1000


def test_a_script_reads_ahead_and_keeps_the_cache_within_its_limit(stored):
    stored.settings.cache_max_bytes = 0
    stored.server.statistics.clock_ns = count(0, 1_000_000).__next__
    pages = "for at = 0, 399, 40 do redis.call('lrange', 'q', at, at + 39) end"

    stored.call("EVAL", pages, 0)

    assert [len(load.nodes) for load in stored.server.loaded] == [10] * 10
    assert resident(stored) == list(range(90, 100))


@pytest.mark.parametrize("limit_ms", range(10, 18))
def test_a_script_that_is_ended_leaves_no_chunk_pinned(stored, limit_ms):
    stored.call("EVAL", "while ARGV[1] do redis.call('lrange', 'q', 0, 39) end", 0)
    (sha1,) = stored.keyspace.scripts.by_sha1
    stored.settings.script_time_limit_ms = limit_ms
    stored.server.statistics.clock_ns = count(0, 1_000_000).__next__

    assert b"script-time-limit-ms" in stored.call("EVALSHA", sha1, 0, "on")
    assert not any(chunk.pins for chunk in stored.chunks(b"q"))


def test_the_time_limit_ends_a_scripts_search(stored):
    stored.settings.script_time_limit_ms = 2500
    stored.server.statistics.clock_ns = lambda: len(stored.server.loaded) * 10**9

    reply = stored.call("EVAL", "return redis.call('lpos', 'q', 'absent')", 0)

    assert b"script-time-limit-ms" in reply
    assert len(stored.server.loaded) == 3


def test_a_range_is_read_as_it_is_sent_even_if_the_list_is_gone(stored):
    parts = stored.begin("LRANGE", "q", 1, -2)
    assert resident(stored) == []
    stored.call("DEL", "q")
    stored.chill()

    assert stored.send(parts) == encode(JOBS[1:-1], 2)
    assert records(stored, "chunks") == records(stored, "payloads") == 0


def test_replay_of_pops_and_trims_reads_no_chunk(stored):
    stored.call("LPOP", "q", 9)
    stored.call("LTRIM", "q", 50, -50)
    stored.call("LREM", "q", 1, JOBS[200])
    stored.harness.settings.cache_max_bytes = 2**30
    stored.harness.crash()

    assert resident(stored) == []
    assert records(stored, "payloads") == len(stored.chunks(b"q")) == 74
    assert stored.call("LRANGE", "q", 0, -1) == encode(JOBS[59:200] + JOBS[201:351], 2)


def test_many_splits_at_one_place_keep_the_order(stored):
    for job in JOBS[:100]:
        stored.call("LINSERT", "q", "AFTER", JOBS[4], b"+" + job)
    stored.harness.stop()

    added = [b"+" + job for job in reversed(JOBS[:100])]
    assert stored.call("LRANGE", "q", 0, -1) == encode(JOBS[:5] + added + JOBS[5:], 2)


def test_a_dump_has_the_cold_chunks(stored):
    stored.call("LPOP", "q")
    stored.call("RESTORE", "r", 0, stored.run("DUMP q"))
    stored.chill()

    assert not any(chunk.resident for chunk in stored.chunks(b"r"))
    assert stored.call("LRANGE", "r", 0, -1) == encode(JOBS[1:], 2)


def test_postgresql_is_read_in_batches_and_the_heartbeats_go_on(database, monkeypatch):
    monkeypatch.setattr("felixresp.storage.postgresql.store._READ_NODES_MAX", 40)
    harness = PostgresHarness(database, small(checkpoint_bytes=2**30))
    harness.open()
    try:
        stored = Stored(harness)
        stored.call("RPUSH", "q", *JOBS)
        stored.chill()
        loaded = []
        harness.store.keep_alive = lambda: loaded.append(len(resident(stored)))

        assert stored.call("LPOP", "q", 400) == encode(JOBS, 2)
        assert loaded == [40, 80, 100]
    finally:
        harness.close()


def test_a_queue_that_keeps_emptying_keeps_its_counts_and_leaves_no_record(stored):
    for _ in range(50):
        stored.call("LPUSH", "short", "a", "b")
        stored.call("RPOP", "short", 2)

    ledger = stored.keyspace.ledger
    rate = ledger.maintenance.list_rates.by_key[0, b"short"]
    assert (rate.pushed, rate.popped, ledger.dropped) == (100, 100, [])


@pytest.mark.parametrize("first", ["LPOP q 12", "LREM q 0 none"])
def test_a_damaged_chunk_is_lost_and_the_rest_is_served(stored, first, capfd):
    harness = stored.harness
    key = (1).to_bytes(8, "big") + stored.chunks(b"q")[1].first.to_bytes(16, "big")
    harness.store.close()
    with lmdb.open(str(harness.directory / "lmdb"), max_dbs=1) as environment:
        payloads = environment.open_db(b"payloads")
        with environment.begin(write=True, db=payloads) as txn:
            assert txn.delete(key)

    with RunningServer(JournalStore(harness.directory, harness.settings)) as running:
        client = running.connect()
        popped = client.call(*first.split()) or []
        assert popped + client.call("LRANGE", "q", 0, -1) == JOBS[:4] + JOBS[8:]
    assert "4 elements of 'q' in database 0 are lost" in "".join(capfd.readouterr())
    harness.stop()


def test_a_long_list_is_released_in_slices_and_its_reply_still_sent(stored):
    ledger, jobs = stored.harness.keyspace.ledger, JOBS * 2
    stored.call("RPUSH", "q", *jobs)
    stored.chill()
    reply = stored.begin("LRANGE", "q", 100, 110)
    stored.call("RPUSH", "q", *JOBS[:20])
    stored.call("DEL", "q")
    stored.chill()

    assert ledger.cache.bytes > 0
    while ledger.maintenance.trash:
        ledger.maintenance.free_part()
    assert ledger.cache.bytes == 0
    assert stored.send(reply) == encode(JOBS[100:111], 2)


def test_a_moved_batch_is_loaded_and_survives_a_crash(stored):
    stored.call("LMOVEM", "q", "taken", "RIGHT", "LEFT", "COUNT", 100, "BULK")
    stored.call("BLMOVEM", "q", "q", "LEFT", "LEFT", 0, "EXACTLY", 300, "OBO")
    stored.harness.crash()

    assert stored.call("LRANGE", "taken", 0, -1) == encode(JOBS[300:], 2)
    assert stored.call("LRANGE", "q", 0, -1) == encode(JOBS[:300][::-1], 2)


@pytest.mark.parametrize("end", ["LEFT", "RIGHT"])
def test_too_large_a_batch_is_refused_before_it_is_loaded(stored, end):
    stored.settings.proto_max_bulk_len = 2**20
    move = "LMOVEM", "q", "taken", end, end, "COUNT"

    assert b"exceed proto-max-bulk-len" in stored.call(*move, 300, "BULK")
    assert resident(stored) == []
    assert stored.call(*move, 200, "BULK").startswith(b"*200\r\n")
