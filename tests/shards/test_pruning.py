"""After a split a shard serves at once, and drops the other half's keys meanwhile."""

from __future__ import annotations

from contextlib import closing

import pytest
from redis.exceptions import ResponseError

from felixresp.clock import SystemClock, boot_seconds
from felixresp.config import Settings
from felixresp.engine.scheduling.due_entries import append_due
from felixresp.server.pruning import Pruning
from felixresp.shard_map import OwnShard, ShardMap, even_shards
from felixresp.slots import hash_slot
from felixresp.storage.postgresql.connection.connecting import Address
from felixresp.storage.postgresql.connection.link import Link
from felixresp.storage.postgresql.store import PostgresStore
from felixresp.system.time_zones import find_zone
from tests.commands.driver import Driver
from tests.server.running import RunningServer
from tests.shards.grow.test_split import ShardHarness, grow
from tests.shards.test_nodes import create
from tests.shards.test_slot_checks import shard_of
from tests.storage.harness import small
from tests.storage.postgresql.harness import PostgresHarness
from tests.support.postgresql import ALONE, query

KEYS = [b"key%d" % number for number in range(3000)]
OWN = sorted(key for key in KEYS if hash_slot(key) < 8192)  # "b" too, but not "a".


def begin(driver):
    """As shard 0 of two."""
    return Pruning(driver.keyspace, shard_of(2).client.shard, SystemClock())


def filled(databases=(0,)):
    driver = Driver()
    for db in databases:
        for key in KEYS:
            driver.keyspace.set_string(db, key, b"v")
    return driver


def test_a_shard_drops_the_keys_and_databases_of_others(capsys):
    driver = filled((0, 1, 2))
    pruning = begin(driver)

    assert pruning.run(None)

    kept = [sorted(driver.keyspace.databases[db]) for db in (0, 1, 2)]
    assert kept == [OWN, [], sorted(KEYS)]
    pruning.log()
    assert f"dropped {2 * len(KEYS) - len(OWN)} keys" in capsys.readouterr().err


@pytest.mark.parametrize("steps", [0, 100, 250])
def test_keys_are_hidden_before_they_are_dropped(steps):
    driver = filled()
    pruning = begin(driver)
    for _ in range(steps):
        assert not pruning.run(0)

    assert len(driver.keyspace.databases[0]) > len(OWN)
    assert sorted(driver.run([b"KEYS", b"*"])) == OWN
    assert sorted(driver.run([b"SCAN", b"0", b"COUNT", b"9999"])[1]) == OWN
    assert {driver.run([b"RANDOMKEY"]) for _ in range(50)} <= set(OWN)
    assert driver.run([b"DBSIZE"]) == len(OWN)
    driver.run([b"FLUSHDB"])
    assert driver.run([b"DBSIZE"]) == 0
    assert pruning.run(0)


def test_randomkey_ends_where_all_keys_are_hidden():
    driver = Driver()
    driver.script("SET a 1")
    begin(driver)

    assert driver.run([b"RANDOMKEY"]) is None


@pytest.mark.parametrize(
    "later", ["XADD {} * f v due +{}", "XCRON SET {} c{} '* * * * * *' FIELDS f v"]
)
def test_hidden_streams_hold_up_no_job_that_is_due(later):
    driver = Driver()
    for delay_ms, key in enumerate("ab", 1):
        driver.script(f"XGROUP CREATE {key} g $ MKSTREAM\nXCFGSET {key} DUE-FIELD due")
        driver.script(later.format(key, delay_ms))
    begin(driver)
    driver.wall_ms += 1000

    more = append_due(driver.keyspace, driver.wall_ms, driver.server.load, find_zone)

    assert not more
    assert driver.run([b"XLEN", b"b"]) == 1


@pytest.mark.slow
def test_a_serving_shard_shows_nothing_of_the_keys_that_it_has_yet_to_drop(
    database, monkeypatch
):
    def run(pruning, _slice_ms, real=Pruning.run):
        return bool(allowed) and real(pruning, 0)

    allowed = []
    monkeypatch.setattr(Pruning, "run", run)
    create(database, 1)
    with closing(ShardHarness(database)) as harness:
        for key in KEYS:
            harness.keyspace.set_string(0, key, b"v")
        harness.append(1, b"a")
        harness.append(1, b"b")
        harness.commit()
        harness.finish()
    assert grow(database, 2) == 0
    address = Address(database, ALONE, 0)
    shard = OwnShard(0, "secret", ShardMap(even_shards(2)))
    running = RunningServer(None, None, shard, notify_keyspace_events="EA")
    running._store = PostgresStore(address, Settings(), running._loop, address)
    running._store._join()  # As standing by does.

    def expire_both(server):
        keyspace = server.dataset.keyspace
        for key in (b"a", b"b"):
            keyspace.set_expiry(keyspace.databases[0][key], 1)
        server.dataset.take_changes(server.now_ms)

    with running:
        client, listener = running.connect(), running.connect()
        listener.call("PSUBSCRIBE", "__keyevent@0__:*")
        foreign = next(key for key in KEYS if key not in OWN)
        for request in [("GET", foreign), ("XADD", "a", "*", "f", "v")]:
            with pytest.raises(ResponseError):
                client.call(*request)
        assert client.call("DBSIZE") == len(OWN) + 1
        running.look(expire_both)
        assert [listener.read()[-1] for _ in range(2)] == [b"b", b"b"]
        assert client.call("DBSIZE") == len(OWN)
        assert not running.look(lambda server: server.dataset.pruned)

        allowed.append(True)
        running.until(lambda server: server.dataset.pruned)

        client.call("SET", "b", 1)
        assert listener.read()[-1] == b"b"
    with closing(ShardHarness(database)) as harness:
        assert sorted(harness.keyspace.databases[0]) == [b"b", *OWN]


def test_many_deletions_are_stored_in_short_statements(database, monkeypatch):
    """The heartbeat's thread encodes them."""

    async def execute(link, statement, *args, real=Link.execute, **options):
        if statement.lstrip().startswith("delete from record"):
            rows.append(len(args[0]))
        return await real(link, statement, *args, **options)

    rows = []
    monkeypatch.setattr(
        "felixresp.storage.postgresql.checkpoint.record_table._WRITE_ROWS", 1000
    )
    monkeypatch.setattr(Link, "execute", execute)
    with closing(PostgresHarness(database, small())) as harness:
        harness.open()
        values = [harness.keyspace.set_string(0, key, b"v") for key in KEYS]
        harness.commit()
        assert harness.store.checkpoint(wait=True)
        for value in values[1:]:
            harness.keyspace.drop(value)
        harness.commit()
        assert harness.store.checkpoint(wait=True)

    assert max(rows) == 1000
    assert (
        len(query(database, "select from felixresp.record where part = 'values'")) == 1
    )


def test_a_primary_counts_as_hung_only_after_its_takeover(database):
    def beats_after(stall_s):
        harness.store._alive_s = boot_seconds() - stall_s
        return harness.store._can_serve()

    with closing(PostgresHarness(database, small())) as harness:
        harness.open()
        harness.store.port = 6379  # As a server, whose loop has not run yet.
        assert beats_after(3600)

        harness.finish()
        assert not beats_after(11)
        harness.settings.set("hung-primary-ms", "600000")
        assert beats_after(11)
        assert not beats_after(601)
