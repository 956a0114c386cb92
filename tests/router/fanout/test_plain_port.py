"""Commands that involve several shards, through a real router."""

from __future__ import annotations

from contextlib import ExitStack
from hashlib import sha1

import pytest
from redis import Redis

from felixresp.commands.sharding.spread import FOR_ALL_SHARDS
from felixresp.commands.table import COMMANDS
from felixresp.router.fanout.plans import PLANS
from tests.router.fanout.conftest import SHARDS, keys_of_all
from tests.support.server_process import HOST
from tests.support.waiting import until
from tests.support.wire import Lost, Refused, Wire, named

KEYS = [b"key%d" % number for number in range(40)]
LIBRARY = "#!lua name=lib\nredis.register_function('one', function() return 1 end)"
# They concern the connection, or every shard would answer alike.
ONE_SHARD = """
    acl|cat acl|dryrun acl|genpass acl|getuser acl|list acl|users acl|whoami asking auth
    client|caching client|getname client|getredir client|id client|info client|no-evict
    client|no-touch client|reply client|setinfo client|setname client|tracking
    client|trackinginfo config|get discard echo exec failover function|dump
    function|list hello lolwut memory|malloc-stats module|list monitor multi ping
    psubscribe publish punsubscribe quit readonly readwrite replicaof reset role
    script|debug select shutdown slaveof subscribe swapdb time unsubscribe unwatch
"""


def at_each_shard(node, *request):
    replies = []
    for shard in range(SHARDS):
        with Wire(node.shard_port(shard)) as wire:
            replies.append(wire.call(*request))
    return replies


def test_every_command_without_keys_has_a_route():
    keyless = {
        each.name
        for name, command in COMMANDS.items()
        for each in command.subcommands.values() or [command]
        if each.keys is None
        and name not in (b"cluster", b"command")
        and not each.name.endswith(b"|help")
    }

    assert keyless - FOR_ALL_SHARDS == set(ONE_SHARD.encode().split())
    assert keyless >= FOR_ALL_SHARDS == set(PLANS)


@pytest.mark.parametrize("protocol", [2, 3])
def test_keys_are_split_by_shard(node, client, protocol):
    client.call_many([("SET", key, key.upper()) for key in KEYS])
    asked = [b"none", *KEYS, KEYS[0]]

    with Redis(HOST, node.port, protocol=protocol) as redis:
        assert redis.mget(asked) == [None, *(key.upper() for key in asked[1:])]
        assert (redis.exists(*asked), redis.touch(*KEYS)) == (41, 40)
        assert (redis.dbsize(), sorted(redis.keys())) == (40, sorted(KEYS))
        assert sorted(redis.scan_iter(count=3)) == sorted(KEYS)
        assert redis.scan(0, "key1?", 1000)[0] == 0
        assert (redis.delete(*KEYS[:30]), redis.unlink(*KEYS[:-1])) == (30, 9)
        assert redis.randomkey() == KEYS[-1]
        assert (redis.flushdb(), redis.randomkey()) == (True, None)


def test_the_replies_that_a_router_merges_have_a_limit(node, client):
    keys = keys_of_all("k")
    client.call_many([("SET", key, b"x" * 100_000) for key in keys])
    client.call("CONFIG", "SET", "client-query-buffer-limit", "1mb")
    try:
        with Wire(node.port) as other:
            assert [len(other.call("MGET", *keys * 2)) for _ in range(2)] == [8, 8]
            with pytest.raises(Lost):
                other.call("MGET", *keys * 3)
    finally:
        client.call("CONFIG", "SET", "client-query-buffer-limit", "1gb")


def test_flushall_in_any_database_reaches_all_shards(node, client):
    client.call_many([("SET", key, 1) for key in keys_of_all("k")])

    client.call_many([("SELECT", 1), ("SET", "own", 1), ("FLUSHDB",)])
    assert at_each_shard(node, "DBSIZE") == [1] * SHARDS
    client.call("FLUSHALL")

    assert at_each_shard(node, "DBSIZE") == [0] * SHARDS


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        ("SCAN x", "invalid cursor"),
        ("SCAN 0 COUNT 0", "syntax error"),
        ("XOVERVIEW SORT nothing", "syntax error"),
        ("CONFIG SET nothing 1", "^Unknown option"),
        ("SCRIPT KILL", "NOTBUSY"),
        ("CLIENT KILL 1.2.3.4:5", "No such client"),
        ("LATENCY GRAPH nothing", "No samples"),
        ("BACKUP START", "use felixresp backup"),
    ],
)
def test_a_refusal_comes_once(client, request_, error):
    with pytest.raises(Refused, match=error):
        client.call(*request_.split())

    assert client.call("PING") == b"PONG"


@pytest.mark.parametrize("request_", ["DBSIZE", "FLUSHALL", "ACL SETUSER ann"])
def test_a_transaction_refuses_what_one_shard_cannot_do(client, request_):
    client.call("MULTI")

    with pytest.raises(Refused, match="involves all shards"):
        client.call(*request_.split())


@pytest.mark.parametrize("protocol", [2, 3])
def test_reports_cover_all_shards(node, client, protocol):
    client.call("CONFIG", "SET", "slowlog-log-slower-than", 0)
    client.call_many([("CONFIG", "RESETSTAT"), ("SLOWLOG", "RESET")])
    keys = keys_of_all("k")
    client.call_many([("SET", key, 1, "EX", 1000) for key in keys])
    client.call("CONFIG", "SET", "slowlog-log-slower-than", -1)

    with Redis(HOST, node.port, protocol=protocol) as redis:
        info, slow = redis.info("all"), redis.slowlog_get(100)
        assert redis.slowlog_len() == len(slow)
        assert len(redis.slowlog_get(3)) == 3
        assert redis.memory_stats()["keys.count"] == SHARDS
        assert (redis.wait(0, 0), redis.waitaof(1, 0, 0)) == (0, [1, 0])
    assert {b"SET %b 1 EX 1000" % key for key in keys} <= {e["command"] for e in slow}
    assert (info["shards"], info["shards_missing"]) == (SHARDS, 0)
    assert (info["db0"]["keys"], info["cmdstat_set"]["calls"]) == (SHARDS, SHARDS)
    assert (info["redis_mode"], info["tcp_port"]) == ("standalone", node.port)
    assert max(info["commits_within_usec"].values()) == info["commits"]
    calls, buckets = named(client.call("LATENCY", "HISTOGRAM", "set")[1]).values()
    assert calls == buckets[-1] == SHARDS
    assert client.call("MEMORY", "DOCTOR").count(b"The server takes") >= SHARDS


def test_save_makes_a_checkpoint_on_every_shard(node, client):
    def saves():
        infos = at_each_shard(node, "INFO", "persistence")
        return [int(info.split(b"rdb_saves:")[1].split()[0]) for info in infos]

    client.call_many([("SET", key, 1) for key in keys_of_all("k")])
    before = saves()

    assert client.call("SAVE") == b"OK"

    assert all(now > then for now, then in zip(saves(), before, strict=True))


def test_a_client_with_several_links_is_one_client(node, client):
    with Wire(node.port) as other:
        id_ = other.call_many([("CLIENT", "ID"), ("DBSIZE",)])[0]
        other.send("BLPOP", keys_of_all("k")[3], 0)
        until(lambda: b"flags=b" in client.call("CLIENT", "LIST", "ID", id_))
        assert client.call("CLIENT", "LIST").count(b"id=%d " % id_) == 1

        assert (client.call("CLIENT", "UNBLOCK", id_), other.read()) == (1, None)
        assert client.call("CLIENT", "KILL", "ID", id_) == 1

        with pytest.raises(Lost):
            other.read()


def test_a_pause_holds_writes_on_every_shard(node, client):
    client.call("CLIENT", "PAUSE", 600_000, "WRITE")
    with Wire(node.port) as other:
        other.send("SET", keys_of_all("k")[2], 1)
        until(lambda: b"blocked_clients:1" in client.call("INFO", "clients"))

        client.call("CLIENT", "UNPAUSE")

        assert other.read() == b"OK"


def test_settings_users_and_scripts_reach_all_shards(node, client):
    client.call("CONFIG", "SET", "slowlog-max-len", 77)
    client.call("ACL", "SETUSER", "ann", "on", ">pw")
    digest = client.call("SCRIPT", "LOAD", "return 1")
    client.call("FUNCTION", "LOAD", LIBRARY)

    for request, reply in [
        (("CONFIG", "GET", "slowlog-max-len"), [b"slowlog-max-len", b"77"]),
        (("AUTH", "ann", "pw"), b"OK"),
        (("EVALSHA", digest, 0), 1),
        (("FCALL", "one", 0), 1),
    ]:
        assert at_each_shard(node, *request) == [reply] * SHARDS
    assert client.call("ACL", "DELUSER", "ann") == 1
    assert at_each_shard(node, "ACL", "USERS") == [[b"default"]] * SHARDS
    client.call("FUNCTION", "FLUSH")


def test_a_new_password_holds_on_all_shards(node, client):
    client.call("CONFIG", "SET", "requirepass", "pw")
    try:
        for shard in range(SHARDS):
            with Redis(HOST, node.shard_port(shard), password="pw") as redis:
                assert redis.ping()
    finally:
        client.call("CONFIG", "SET", "requirepass", "")


def test_an_error_names_the_shards_that_missed_a_change(node, client):
    with Wire(node.shard_port(2)) as shard:
        shard.call("FUNCTION", "LOAD", LIBRARY)
        digest = shard.call("SCRIPT", "LOAD", "return 2")

    with pytest.raises(Refused, match=r"by shard 2, but by all others: .* already"):
        client.call("FUNCTION", "LOAD", LIBRARY)

    assert client.call("SCRIPT", "EXISTS", digest) == [0]
    assert digest in client.call("SCRIPT", "LIST")
    client.call("FUNCTION", "FLUSH")


def test_messages_reach_all_ports_and_events_only_the_plain_one(node, client):
    keys = keys_of_all("k")
    with Wire(node.port) as plain, Wire(node.shard_port(1)) as cluster:
        plain.call("SELECT", 3)
        for listener in (plain, cluster):
            listener.call("PSUBSCRIBE", "*")
        assert client.call("PUBSUB", "NUMPAT") == 2
        client.call("CONFIG", "SET", "notify-keyspace-events", "E$")

        for key in keys:  # A shard's messages keep their order.
            client.call_many(
                [("MULTI",), ("SET", key, 1), ("PUBLISH", "c", 1), ("EXEC",)]
            )
        client.call("CONFIG", "SET", "notify-keyspace-events", "")

        heard = [sorted(plain.read()[-1] for _ in range(2 * SHARDS))]
        heard.append(sorted(cluster.read()[-1] for _ in range(SHARDS + 1)))
    assert heard == [sorted([b"1"] * SHARDS + keys), [b"1"] * SHARDS + [keys[1]]]


def test_clients_of_different_shards_are_all_counted(node, client):
    client.call("ACL", "SETUSER", "many", "on", "nopass", "+@all")
    with ExitStack() as stack:
        for db in range(SHARDS):
            wire = stack.enter_context(Wire(node.port))
            wire.call_many([("AUTH", "many", "-"), ("SELECT", db), ("DBSIZE",)])

        assert client.call("CLIENT", "KILL", "USER", "many") == SHARDS
    client.call("ACL", "DELUSER", "many")


@pytest.mark.parametrize("db", [0, 1])
def test_a_client_that_deletes_its_own_user_gets_the_reply(node, client, db):
    client.call("ACL", "SETUSER", "own", "on", "nopass", "+@all")
    with Wire(node.port) as own:
        own.call_many([("AUTH", "own", "-"), ("SELECT", db), ("DBSIZE",)])

        assert own.call("ACL", "DELUSER", "own") == 1

        with pytest.raises(Lost):
            own.call("PING")


def test_one_forbidden_key_refuses_the_whole_delete(node, client):
    keys = keys_of_all("k")
    client.call_many([("SET", key, 1) for key in keys])
    client.call("ACL", "SETUSER", "few", "on", "nopass", "+@all", b"~" + keys[0])
    with Wire(node.port) as few:
        few.call("AUTH", "few", "-")
        for name in ("DEL", "UNLINK"):
            with pytest.raises(Refused, match="No permissions to access a key"):
                few.call(name, *keys)

    assert client.call("EXISTS", *keys) == SHARDS
    client.call("ACL", "DELUSER", "few")


def test_a_refused_multi_begins_no_transaction(node, client):
    client.call("ACL", "SETUSER", "single", "on", "nopass", "+@all", "-multi")
    with Wire(node.port) as single:
        single.call_many([("AUTH", "single", "-"), ("SELECT", 1)])
        with pytest.raises(Refused, match="no permissions"):
            single.call("MULTI")

        assert single.call("SELECT", 2) == b"OK"
    client.call("ACL", "DELUSER", "single")


def test_a_script_that_was_sent_once_runs_on_every_shard(client):
    keys, text = keys_of_all("k"), b"return KEYS[1]"
    calls = [("EVALSHA", sha1(text).hexdigest(), 1, key) for key in keys]
    client.call_many([("SCRIPT", "FLUSH"), ("EVAL", text, 1, keys[0])])
    client.call_many([("MULTI",), calls[1], ("DISCARD",)])

    assert client.call_many([("MULTI",), calls[2], ("EXEC",)])[-1] == [keys[2]]
    assert client.call_many(calls[:3]) == keys[:3]

    client.call("SCRIPT", "FLUSH")
    with pytest.raises(Refused, match="No matching script"):
        client.call(*calls[3])


def test_a_subscriber_is_refused_as_such_for_any_key(client):
    client.call("SUBSCRIBE", "news")

    for key in keys_of_all("k"):
        with pytest.raises(Refused, match="Can't execute 'get'"):
            client.call("GET", key)


def test_watch_inside_multi_leaves_the_transaction_alone(client):
    keys = keys_of_all("k")
    client.call_many([("MULTI",), ("SET", keys[0], 1)])
    with pytest.raises(Refused, match="WATCH inside MULTI"):
        client.call("WATCH", keys[1])

    assert client.call("EXEC") == [b"OK"]
