"""A shard checks the slots of keys at every door, and names the other shards."""

from __future__ import annotations

import pytest

from felixresp.commands.command import find
from felixresp.commands.fast_path import check_slots_in_fast_paths
from felixresp.commands.ports import PortKind
from felixresp.commands.table import COMMANDS
from felixresp.shard_map import OwnShard, Process, ShardMap, even_shards
from tests.commands.driver import Driver
from tests.crash.fsync.writes import ALL

# Of two shards, 0 has the slots of "b" (3300) and "c" (7365) and the even databases,
# and 1 has "a" (15495) and the odd ones.
MOVED_A = "!MOVED 15495 10.0.0.2:7001"
MOVED_DB1 = "!MOVED 8192 10.0.0.2:7001"
CROSSSLOT = "!CROSSSLOT Keys in request don't hash to the same slot"
DOORS = PortKind.CLUSTER, PortKind.PLAIN


def shard_of(count, kind=PortKind.PLAIN):
    """Shard 0. Shard K has its owner at 10.0.0.K+1 and its standby at 10.0.1.K+1."""
    rows = [
        row._replace(
            processes=tuple(
                Process(f"{role}{row.id}", f"10.0.{n}.{row.id + 1}", 7000 + row.id)
                for n, role in enumerate(("owner", "standby"))
            )
        )
        for row in even_shards(count)
    ]
    driver, own = Driver(), OwnShard(0, "secret", ShardMap(rows))
    own.take_slots(rows[0].first_slot, rows[0].last_slot)
    driver.settings.redirect_port, driver.settings.announce_ip = 7000, "10.0.0.1"
    driver.settings.store, driver.server.run_id = "postgresql://db", "owner0"
    driver.client.shard, driver.client.port_kind = own, kind
    driver.client.choose_path()
    check_slots_in_fast_paths()
    return driver


def last(driver, lines):
    return [driver.show(line) for line in lines.split(";")][-1]


@pytest.mark.parametrize("kind", DOORS)
def test_every_write_to_a_foreign_key_is_redirected(kind):
    driver, tried = shard_of(2, kind), set()
    for write in ALL:
        command = find(COMMANDS, write.command)
        if command.keys is not None and (keys := command.keys.find(write.command)):
            request = [
                b"{a}" + word if word in keys else word for word in write.command
            ]
            assert driver.show(request) == MOVED_A, request
            assert driver.changes == []
            tried.add(command.name)

    assert {b"set", b"xadd", b"xackadd", b"xgroup|create", b"lmove", b"eval"} <= tried
    assert {b"xaddonce", b"xjob|finish"} <= tried


@pytest.mark.parametrize("kind", DOORS)
@pytest.mark.parametrize(
    "line",
    [
        "SET a 1",
        "set a 1",
        "GET a",
        "XADD a * f v",
        "XREAD BLOCK 1 STREAMS a $",
        "XREADGROUP GROUP g w STREAMS a >",
        "XACK a g 1-1",
        "MULTI; SET a 1",
        "WATCH a",
        "SPUBLISH a hello",
    ],
)
def test_fast_paths_transactions_and_shard_channels_are_redirected(kind, line):
    assert last(shard_of(2, kind), line) == MOVED_A


@pytest.mark.parametrize("kind", DOORS)
@pytest.mark.parametrize(
    "lines",
    [
        "MULTI; SET b 1; SET c 1; EXEC",
        "MSET b 1 c 1",
        "BLPOP b c 1",
        "EVAL return 2 b c",
        "MULTI; DEL b c",
    ],
)
def test_two_slots_of_one_shard_do_not_mix(kind, lines):
    driver = shard_of(2, kind)

    assert last(driver, lines) == CROSSSLOT
    assert not any(driver.keyspace.databases)


def test_watched_keys_share_the_transactions_slot():
    driver = shard_of(2)

    assert last(driver, "WATCH b; MULTI; SET c 1; EXEC") == CROSSSLOT
    assert last(driver, "WATCH b; MULTI; SET {b}2 1; EXEC") == ["OK"]


def test_a_router_may_mix_the_shards_own_slots_in_what_it_splits():
    driver = shard_of(2)

    assert last(driver, "SET b 1; SET c 2; MGET b c") == ["1", "2"]
    assert driver.show("DEL b a") == MOVED_A
    assert driver.show("DEL b c") == 2
    assert shard_of(2, PortKind.CLUSTER).show("MGET b c") == CROSSSLOT


def test_a_database_stays_whole_and_has_no_slot_rules():
    driver = shard_of(2)
    script = "EVAL \"return redis.call('MGET', 'a', 'b')\" 0"

    assert last(driver, f"SELECT 2; MULTI; SET a 1; SET b 2; EXEC; {script}") == [
        "1",
        "2",
    ]
    assert last(driver, "SELECT 1; SET b 1") == MOVED_DB1


def test_a_queued_select_decides_the_database_of_what_follows():
    driver = shard_of(2)

    assert last(driver, "MULTI; SELECT 1; SET b 1") == MOVED_DB1
    assert last(driver, "DISCARD; MULTI; SELECT 16; SET a 1") == MOVED_A
    assert last(driver, "DISCARD; MULTI; SET b 1; SELECT 2; SET b 1; EXEC") == CROSSSLOT
    assert last(driver, "MULTI; SELECT 2; SET a 1; EXEC") == ["OK", "OK"]


@pytest.mark.parametrize("kind", DOORS)
@pytest.mark.parametrize(
    ("calls", "keys", "answer"),
    [
        ("redis.call('SET', '{b}2', 1)", "1 b", "OK"),
        ("redis.call('SET', 'c', 1)", "0", "OK"),
        ("redis.call('SET', 'c', 1)", "1 b", "do not hash to the same slot"),
        ("{redis.call('GET', 'b'), redis.call('GET', 'c')}", "0", "the same slot"),
        ("redis.call('SET', 'a', 1)", "0", "non local key"),
        ("{redis.call('SELECT', 1), redis.call('SET', 'b', 1)}", "0", "!ERR"),
    ],
)
def test_a_script_stays_in_one_slot_of_its_shard(kind, calls, keys, answer):
    driver = shard_of(2, kind)

    assert answer in driver.show(f'EVAL "return {calls}" {keys}')
    assert any(driver.keyspace.databases) == (answer == "OK")


BETWEEN_DATABASES = "SWAPDB 0 2", "MOVE b 2", "COPY b b DB 2"


@pytest.mark.parametrize("line", [*BETWEEN_DATABASES, "SORT b BY w*", "SORT b GET *"])
def test_commands_that_reach_other_databases_or_unnamed_keys_are_refused(line):
    driver = shard_of(2)
    driver.script("RPUSH b 1")

    assert driver.error(line).startswith("ERR")
    assert driver.changes == []
    assert driver.show("SORT b BY nosort GET {b}*") == [None]


def test_the_only_shard_serves_counts_and_logs_what_would_break():
    driver = shard_of(1)
    script = "EVAL \"return redis.call('GET', 'b')\" 1 a"
    driver.script("MSET a 1 b 2\nMSET a 1 b 2\nMOVE b 2\nSET b 2\nMGET a b")

    assert driver.show(script) == "2"
    assert last(driver, "MULTI; INCR a; INCR b; EXEC") == [2, 3]
    assert driver.client.shard.cross_slot_requests == 5
    logged = [line.split(" from ")[0] for line in driver.keyspace.ledger.notices]
    names = "mset", "move", "a script's get", "exec"
    assert logged == [f"with several shards, {name}" for name in names]


def test_a_map_that_lags_behind_a_split_redirects_nowhere():
    driver = shard_of(1)
    driver.client.shard.take_slots(0, 8191)

    assert driver.show("SET a 1") == "!CLUSTERDOWN Hash slot not served"


def test_a_standbys_client_is_sent_to_the_owner():
    driver = shard_of(2, PortKind.CLUSTER)
    driver.client.redirected = True

    assert driver.show("GET b") == "!MOVED 3300 10.0.0.1:7000"
    assert last(driver, "READONLY; GET b") is None
    assert driver.show("GET a") == MOVED_A


def test_cluster_lists_each_owner_with_its_standby():
    driver = shard_of(2, PortKind.CLUSTER)

    assert [
        [*row[:2], *(n[:3] for n in row[2:])] for row in driver.show("CLUSTER SLOTS")
    ] == [
        [0, 8191, ["10.0.0.1", 7000, "owner0"], ["10.0.1.1", 7000, "standby0"]],
        [8192, 16383, ["10.0.0.2", 7001, "owner1"], ["10.0.1.2", 7001, "standby1"]],
    ]
    assert driver.show("CLUSTER NODES").splitlines() == [
        "owner0 10.0.0.1:7000@0 myself,master - 0 0 0 connected 0-8191",
        "standby0 10.0.1.1:7000@0 slave owner0 0 0 0 connected",
        "owner1 10.0.0.2:7001@0 master - 0 0 0 connected 8192-16383",
        "standby1 10.0.1.2:7001@0 slave owner1 0 0 0 connected",
    ]
    assert [row[1] for row in driver.show("CLUSTER SHARDS")] == [
        [0, 8191],
        [8192, 16383],
    ]
    assert driver.show("CLUSTER REPLICAS owner1")[0].startswith("standby1 ")
    assert "cluster_known_nodes:4\r\ncluster_size:2\r\n" in driver.show("CLUSTER INFO")


def test_a_scan_begins_again_when_its_shard_has_restarted():
    driver = shard_of(2)
    driver.server.run_id = "a1"
    last(driver, "SET {b}1 v; SET {b}2 v; SET {b}3 v")
    cursor, first = driver.run([b"SCAN", b"0", b"COUNT", b"2"])

    assert driver.run([b"SCAN", cursor]) == [b"0", [b"{b}1"]]
    driver.server.run_id = "a2"
    assert driver.run([b"SCAN", cursor]) == [b"0", [*first, b"{b}1"]]
