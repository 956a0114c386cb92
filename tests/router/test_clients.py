"""A client with links to several shards is one client: idle, killed or subscribed."""

from __future__ import annotations

import socket

import pytest

from felixresp.clock import SystemClock
from felixresp.router import health
from felixresp.server.net import idle
from tests.router.running import Cluster
from tests.shards.nodes import key_in
from tests.support.waiting import WAIT_S, until

pytestmark = pytest.mark.slow(everywhere=True)

KEYS = [key_in(shard, 2) for shard in range(2)]
TIMEOUT_S = 1000


def age(cluster, shard, client_id):
    """Make the client's link there as old as ``timeout``; return once the router has
    answered for it, or it is closed."""

    def make_old(server):
        link = server._connections[client_id]
        link.active_ms -= (TIMEOUT_S + 1) * 1000
        link._idleness = None  # Or the same millisecond passes for the same period.
        server.timers._idle_check_ms = 0
        server.timers.timer.touch()
        return link, link.active_ms

    link, old_ms = cluster.shards[shard].look(make_old)
    cluster.shards[shard].until(lambda _: link.closing or link.active_ms != old_ms)


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(health, "_LATE_S", WAIT_S)  # Each first link is to shard 0.
    with Cluster(timeout=TIMEOUT_S, group_disconnect_grace_ms=0) as cluster:
        yield cluster


def id_of(client):
    return int(client.call(b"CLIENT", b"ID").text)


@pytest.mark.parametrize("elsewhere", ["GET {}", "BLPOP {} 0", "SSUBSCRIBE {}"])
def test_timeout_spares_the_claims_of_a_client_that_is_busy_elsewhere(
    cluster, elsewhere
):
    worker, stream = cluster.connect(), KEYS[1]
    client_id = id_of(worker)
    worker.ask(f"XGROUP CREATE {stream} g 0 MKSTREAM", f"XADD {stream} 1-1 f v")
    worker.one(f"XREADGROUP GROUP g ann STREAMS {stream} >")
    worker.post(elsewhere.format(KEYS[0]))

    for _ in range(2):
        age(cluster, 1, client_id)

    read = f"XREADGROUP GROUP g ben STREAMS {stream} >"
    assert cluster.connect().one(read) == b"*-1\r\n"
    assert cluster.shards[1].look(lambda server: client_id in server._connections)


def test_a_client_is_closed_when_it_is_idle_at_all_its_shards(cluster):
    client = cluster.connect()
    client_id = id_of(client)
    client.ask(f"WATCH {KEYS[0]}", f"GET {KEYS[1]}")
    age(cluster, 0, client_id)
    assert client.ask("MULTI", "EXEC") == [b"+OK\r\n", b"*0\r\n"]

    age(cluster, 1, client_id)
    age(cluster, 0, client_id)

    assert client.is_closed()


def test_a_client_in_the_middle_of_a_request_is_not_idle(cluster):
    client = cluster.connect()
    client_id = id_of(client)
    client.send_raw(b"PI")
    until(lambda: cluster.router.router._clients[client_id]._input_unsent)

    age(cluster, 0, client_id)

    client.send_raw(b"NG\r\n")
    assert client.read().text == b"PONG"


def test_a_wait_is_no_idle_time(cluster):
    client, shard = cluster.connect(), cluster.shards[0]
    client_id = id_of(client)
    client.post(f"BLPOP {KEYS[0]} 0")
    shard.until_blocked(1)
    shard.look(lambda server: setattr(server._connections[client_id], "active_ms", 0))

    def unblock(server):
        server.unblock(client_id, error=False)
        return server._connections[client_id].active_ms

    assert SystemClock().now_ms() - shard.look(unblock) < TIMEOUT_S * 1000


@pytest.mark.slow
@pytest.mark.parametrize("how", ["kill", "user", "limit", "timeout"])
def test_a_client_that_does_not_read_leaves_the_router(cluster, monkeypatch, how):
    monkeypatch.setattr(idle, "_GRACE_MS", 0)
    admin, stuck, shard = cluster.connect(), cluster.connect(), cluster.shards[0]
    stuck._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    admin.call(b"SET", KEYS[0].encode(), b"v" * 1_000_000)
    admin.one("ACL SETUSER ann on nopass +@all ~* &*")
    stuck.ask("AUTH ann x", f"GET {KEYS[1]}")
    client_id = id_of(stuck)
    stuck.post(*[f"GET {KEYS[0]}"] * 30)
    shard.until(lambda server: server._connections[client_id].output.unread_bytes)
    at_router = cluster.router.router._clients
    until(lambda: at_router[client_id]._links_paused)

    if how == "kill":
        assert admin.one(f"CLIENT KILL ID {client_id}") == b":1\r\n"
    elif how == "user":
        assert admin.one("ACL DELUSER ann") == b":1\r\n"
    elif how == "limit":
        shard.look(lambda s: s.output_limits.close(s._connections[client_id], 0))
    else:
        until(lambda: shard.look(lambda server: _times_out(server, client_id)))

    until(lambda: client_id not in at_router)
    cluster.shards[1].until(lambda server: client_id not in server._connections)


def _times_out(server, client_id):
    link = server._connections.get(client_id)
    if link is not None:
        link.time_out(server.clock.now_ms())
    return link is None


def test_timeout_also_closes_a_direct_client_that_does_not_read(cluster, monkeypatch):
    monkeypatch.setattr(idle, "_GRACE_MS", 0)
    shard, key = cluster.shards[0], KEYS[0].encode()
    shard.connect().call("SET", key, b"v" * 1_000_000)
    shard.connect_raw(4096).sendall(b"GET %b\r\n" % key * 30)

    def stuck(server):
        return [each.id for each in server.connections() if each.output.unread_bytes]

    (client_id,) = until(lambda: shard.look(stuck))

    until(lambda: shard.look(lambda server: _times_out(server, client_id)))


@pytest.mark.parametrize("db", [0, 1, 2])
def test_shard_channels_belong_to_no_database(cluster, db):
    subscriber, publisher = cluster.connect(), cluster.connect()
    subscriber.one(f"SELECT {db}")
    subscriber.post(f"SSUBSCRIBE {KEYS[0]} {KEYS[1]}")
    assert [subscriber.read().parts[2].text for _ in KEYS] == [b"1", b"2"]
    script = "EVAL \"return redis.call('SPUBLISH', ARGV[1], 'script')\" 0"

    for key in KEYS:
        for other in range(3):
            publisher.one(f"SELECT {other}")
            assert publisher.one(f"SPUBLISH {key} hi") == b":1\r\n"
            assert subscriber.read().parts[2].text == b"hi"
            assert publisher.one(f"PUBSUB SHARDNUMSUB {key}").endswith(b":1\r\n")
            assert (
                publisher.ask("MULTI", f"SPUBLISH {key} multi", "EXEC")[2][:1] == b"*"
            )
            assert subscriber.read().parts[2].text == b"multi"
            if other:
                publisher.one(f"{script} {key}")
                assert subscriber.read().parts[2].text == b"script"

    subscriber.post("SUNSUBSCRIBE")
    assert [subscriber.read().parts[2].text for _ in KEYS] == [b"1", b"0"]
    assert subscriber.one("PING") == b"+PONG\r\n"


def test_a_transactions_subscription_hears_its_own_database(cluster):
    subscriber, publisher = cluster.connect(), cluster.connect()
    subscriber.ask("SELECT 1", "MULTI", f"SSUBSCRIBE {KEYS[0]}", "EXEC")

    publisher.ask("SELECT 1", f"SPUBLISH {KEYS[0]} hi")

    assert subscriber.read().parts[2].text == b"hi"


def test_one_forbidden_shard_channel_refuses_the_whole_request(cluster):
    client = cluster.connect()
    client.ask(f"ACL SETUSER ann on nopass +@all &{KEYS[0]}", "AUTH ann x", "SELECT 1")

    assert client.one(f"SSUBSCRIBE {KEYS[0]} {KEYS[1]}").startswith(b"-NOPERM")
    assert client.one("PUBSUB SHARDCHANNELS") == b"*0\r\n"
