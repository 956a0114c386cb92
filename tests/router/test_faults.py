"""A shard that is stalled or dead holds up only the requests for its own keys."""

from __future__ import annotations

from contextlib import contextmanager
from threading import Event

import pytest

from felixresp.router import dialer, health
from felixresp.router.fanout import reading
from felixresp.server.bus import bus
from felixresp.shard_map import ShardMap
from tests.router.running import Cluster
from tests.shards.nodes import key_in
from tests.support.waiting import WAIT_S, until

pytestmark = pytest.mark.slow(everywhere=True)

OK, PONG, NIL = b"+OK\r\n", b"+PONG\r\n", b"*-1\r\n"
KEYS = [key_in(shard, 2) for shard in range(2)]
STREAMS = f"STREAMS {KEYS[0]} {KEYS[1]}"


@pytest.fixture(autouse=True)
def _quick_to_notice(monkeypatch):
    """Whatever waits for the faulty shard waits longer than the test."""
    for module in (dialer, reading):
        monkeypatch.setattr(module, "HOLD_S", 2 * WAIT_S)
    for name in ("_TICK_S", "_LATE_S", "_DOWN_S"):
        monkeypatch.setattr(health, name, getattr(health, name) / 5)


@pytest.fixture
def cluster():
    with Cluster() as cluster:
        yield cluster


@contextmanager
def stalled(cluster, shard):
    """The block must not be one that waited for the stall to end by itself."""
    until(lambda: not cluster.router.router.health.late)
    with cluster.shards[shard].stopped():
        has_run = Event()
        cluster.shards[shard]._loop.call_soon_threadsafe(has_run.set)
        yield
        assert not has_run.is_set()


@contextmanager
def fault(cluster, kind, shard):
    if kind == "dead":
        cluster.kill(shard)
        yield
    else:
        with stalled(cluster, shard):
            yield


def with_both_links(cluster, last):
    client = cluster.connect()
    client.ask(f"TYPE {KEYS[1 - last]}", f"TYPE {KEYS[last]}")
    return client


@pytest.mark.parametrize("kind", ["stalled", "dead"])
@pytest.mark.parametrize("down", [0, 1])
def test_new_clients_are_served(kind, down):
    up = 1 - down
    with Cluster(requirepass="pw") as cluster, fault(cluster, kind, down):
        for hello in ("AUTH pw", "HELLO 3 AUTH default pw"):
            client = cluster.connect()
            assert client.one("PING").startswith(b"-NOAUTH")
            client.one(hello)

            lines = "CLIENT SETINFO LIB-NAME x", "SELECT 1", "SELECT 0", "PING"
            assert client.ask(*lines) == [OK, OK, OK, PONG]
            assert client.one(f"SET {KEYS[up]} 1") == OK
            assert b"shards_missing:1\r\n" in client.one("INFO")
            assert client.ask(f"SELECT {2 + up}", "SET a 1") == [OK, OK]


@pytest.mark.parametrize(
    "line", ["PING", "HELLO 3", "CLIENT SETNAME x", "SELECT 0", "TIME", "MULTI"]
)
def test_a_request_for_any_shard_leaves_one_that_has_just_stalled(cluster, line):
    client = with_both_links(cluster, last=0)

    with stalled(cluster, 0):
        assert not client.one(line).startswith(b"-")
        client.one(f"INCR {KEYS[1]}")
        if line == "MULTI":
            assert client.one("EXEC") == b"*1\r\n:1\r\n"

    nil = b"_\r\n" if line == "HELLO 3" else b"$-1\r\n"
    assert client.ask(f"GET {KEYS[0]}", f"INCR {KEYS[1]}") == [nil, b":2\r\n"]


def test_a_script_that_keeps_a_shard_busy_shuts_nobody_out():
    with Cluster(busy_reply_threshold=1, script_time_limit_ms=60_000) as cluster:
        looping, client = cluster.connect(), with_both_links(cluster, last=0)
        looping.post("EVAL 'while true do end' 0")
        until(lambda: cluster.shards[0].server.scripting.running)

        assert client.ask("PING", f"INCR {KEYS[1]}") == [PONG, b":1\r\n"]
        assert client.ask("MULTI", f"INCR {KEYS[1]}", "EXEC")[2] == b"*1\r\n:2\r\n"
        replies = cluster.connect().ask("MULTI", f"INCR {KEYS[0]}", "EXEC")
        assert [reply[:5] for reply in replies] == [OK, b"-BUSY", b"-EXEC"]
        assert cluster.connect().one("PING felixresp-is-ready").startswith(b"$")
        assert cluster.connect().one("SCRIPT KILL") == OK


@pytest.mark.parametrize("kind", ["stalled", "dead"])
def test_scripts_messages_and_reports_go_on(cluster, kind, monkeypatch):
    monkeypatch.setattr(bus, "_CONFIRM_S", 2 * WAIT_S)
    monkeypatch.setattr(bus, "_EVENTS_S", 0.05)
    cluster.shards[1].until(lambda server: server.bus._links[0].users_version == 0)
    with fault(cluster, kind, 0):
        client, subscriber = cluster.connect(), cluster.connect()

        sha = client.call(b"SCRIPT", b"LOAD", b"return 7").text.decode()
        assert client.one(f"SCRIPT EXISTS {sha}") == b"*1\r\n:1\r\n"
        assert client.one(f"EVALSHA {sha} 1 {KEYS[1]}") == b":7\r\n"
        subscriber.one("PSUBSCRIBE *")
        assert client.one("PUBLISH news hi") == b":1\r\n"
        assert subscriber.read().parts[3].text == b"hi"
        assert client.one("PUBSUB NUMPAT") == b":1\r\n"
        assert client.one("CLIENT LIST").count(b" addr=") >= 2
        assert cluster.connect().one("WAIT 0 1") == b":0\r\n"


def make_groups(client, mode="lease"):
    for key in KEYS:
        client.one(f"XGROUP CREATE {key} g 0 MKSTREAM")
        assert client.one(f"XGROUP CONFIG SET {key} g mode {mode}") == OK


READS = [
    f"XREADGROUP GROUP g w COUNT 1 {STREAMS} > >",
    f"XREADGROUP GROUP g w COUNT 1 BLOCK 0 {STREAMS} > >",
    f"XREADGROUP GROUP g w MAXCOUNT 1 BLOCK 0 {STREAMS} > >",
    f"XREAD {STREAMS} 0 0",
    f"XREAD BLOCK 0 {STREAMS} 0 0",
]


@pytest.mark.parametrize("kind", ["stalled", "dead"])
@pytest.mark.parametrize("down", [0, 1])
def test_reads_take_from_the_shard_that_answers(cluster, kind, down):
    key, writer = KEYS[1 - down], with_both_links(cluster, last=1 - down)
    make_groups(writer)
    readers = [with_both_links(cluster, last=down) for _ in READS]

    with fault(cluster, kind, down):
        until(lambda: kind != "dead" or _has_no_link(cluster, down))
        for reader, read in zip(readers, READS, strict=True):
            reader.post(read)  # It finds nothing at first.
            for _ in range(3):
                writer.one(f"XADD {key} * f v")
                assert key.encode() in reader.read().raw, read
                reader.post(read)
            writer.one(f"XADD {key} * f v")
            reader.read()
            writer.one(f"XTRIM {key} MAXLEN 0")
        assert writer.one(READS[1].replace("BLOCK 0", "BLOCK 1")) == NIL


def _has_no_link(cluster, shard):
    clients = list(cluster.router.router._clients.values())
    return not any(shard in client.links for client in clients)


def test_a_read_that_finds_nothing_names_the_silent_shard(cluster, monkeypatch):
    monkeypatch.setattr(reading, "HOLD_S", 0)
    reader = with_both_links(cluster, last=0)
    make_groups(reader)

    with stalled(cluster, 1):
        assert reader.one(READS[0]).startswith(b"-TRYAGAIN shard 1 ")


def test_a_slow_shard_gets_its_turn_beside_a_backlog(cluster, monkeypatch):
    monkeypatch.setattr(health, "_DOWN_S", 2 * WAIT_S)
    monkeypatch.setattr(reading, "_shard_order", lambda _, ids: sorted(ids))
    reader = with_both_links(cluster, last=0)
    make_groups(reader)
    reader.ask(f"XADD {KEYS[0]} 1-1 f v", f"XADD {KEYS[1]} 2-2 f v")

    with stalled(cluster, 0):
        reader.post(READS[0])
        until(lambda: 0 in cluster.router.router.health.late)
        assert cluster.connect().one(f"XLEN {KEYS[1]}") == b":1\r\n"

    assert b"1-1" in reader.read().raw


def test_a_wait_ends_at_a_shard_that_refuses_the_client(cluster):
    make_groups(cluster.connect())
    cluster.shards[1].look(lambda server: setattr(server.settings, "maxclients", 1))

    assert cluster.connect().one(READS[1]).startswith(b"-ERR max number of clients")


def test_a_wait_includes_a_shard_that_comes_back(cluster):
    reader = with_both_links(cluster, last=0)
    make_groups(reader)
    with stalled(cluster, 0):
        assert reader.one(READS[1].replace("BLOCK 0", "BLOCK 1")) == NIL
        reader.post(READS[1])
        cluster.shards[1].until_blocked(1)

    cluster.connect().one(f"XADD {KEYS[0]} 1-1 f v")

    assert b"1-1" in reader.read().raw


@pytest.mark.parametrize(
    ("mode", "option", "goes_back"),
    [("lease", "", True), ("lease", "NOACK", False), ("redis", "", False)],
)
def test_what_a_late_shard_claims_is_not_lost(
    cluster, monkeypatch, mode, option, goes_back
):
    monkeypatch.setattr(reading, "_shard_order", lambda _, ids: sorted(ids))
    reader, other = with_both_links(cluster, last=0), cluster.connect()
    make_groups(reader, mode)
    reader.ask(f"XADD {KEYS[0]} 1-1 f v", f"XADD {KEYS[1]} 2-2 f v")
    read = f"XREADGROUP GROUP g w {option} {STREAMS} > >"
    with stalled(cluster, 0):
        assert b"2-2" in reader.one(read)
    assert reader.one(f"XLEN {KEYS[0]}") == b":1\r\n"  # After the read has run there.

    found = [b"1-1" in each.one(read) for each in (other, reader, reader)]

    assert found == [goes_back, not goes_back, False]
    if goes_back:
        (pending,) = other.call(*f"XPENDING {KEYS[0]} g - + 9".encode().split()).parts
        assert pending.parts[3].text == b"1"


@pytest.mark.parametrize(
    "line", [f"XREAD BLOCK 0 {STREAMS} $ $", f"MGET {KEYS[0]} {KEYS[1]}"]
)
def test_keys_that_a_split_has_moved_give_no_redirect(cluster, line):
    client = cluster.connect()
    assert client.one(f"EXISTS {KEYS[0]} {KEYS[1]}") == b":0\r\n"

    def split(server):
        low, high = server.shard.map.shards
        last = high.last_slot
        rows = [low._replace(last_slot=last - 1), high._replace(first_slot=last)]
        server.shard.take_slots(last, last)
        server.shard.map = ShardMap(rows)

    cluster.shards[1].look(split)
    client.post(line)

    assert client.is_closed()
