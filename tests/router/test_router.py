"""Plain clients through a real router, in front of two shards with TLS between them."""

from __future__ import annotations

import os
import signal
import socket
from contextlib import ExitStack
from itertools import count

import pytest
import redis

from felixresp.router.routes import find_route
from felixresp.slots import hash_slot
from tests.router.running import Plain, words
from tests.shards.nodes import Node, key_in
from tests.support.certificates import Authority
from tests.support.server_process import HOST, free_port
from tests.support.waiting import until

CROSS_SLOT = b"-CROSSSLOT Keys in request don't hash to the same slot\r\n"
OK, QUEUED = b"+OK\r\n", b"+QUEUED\r\n"
_numbers = count()


class Rig:
    def __init__(self, directory):
        self.authority = Authority(directory)
        self.identity = self.authority.issue("node")
        self.tls_port, self.path = free_port(), str(directory / "s")
        flags = "--tls-port", str(self.tls_port), "--unixsocket", self.path
        flags += "--durability", "none", *self.authority.flags(self.identity)
        flags += "--group-disconnect-grace-ms", "0"
        self.node = Node(directory / "data", flags=flags)
        self.stack = ExitStack()

    def plain(self):
        return self.stack.enter_context(Plain(self.node.port))

    def with_tls(self, port):
        certificate, key = map(str, self.identity)
        files = {"ssl_certfile": certificate, "ssl_keyfile": key}
        files["ssl_ca_certs"] = str(self.authority.file)
        client = redis.Redis(HOST, port, ssl=True, socket_timeout=60, **files)
        return self.stack.enter_context(client)

    def shard(self, number):
        return self.with_tls(self.node.shard_port(number))

    def link(self, client_id, shard):
        """The client's row in a shard's CLIENT LIST, if it has one."""
        rows = self.shard(shard).client_list(client_id=[client_id])
        return rows[0] if rows else {}

    def until_blocked(self, client_id, shard):
        until(lambda: "b" in self.link(client_id, shard).get("flags", ""))

    def signal(self, name, number):
        os.kill(self.node.children()[name], number)


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    rig = Rig(tmp_path_factory.mktemp("router"))
    with rig.node:
        yield rig
        assert "Traceback" not in rig.node.log


@pytest.fixture
def rig(running):
    with running.stack:
        yield running


def new_keys():
    """A key of shard 0 and one of shard 1."""
    prefix = f"k{next(_numbers)}-"
    return key_in(0, 2, prefix), key_in(1, 2, prefix)


def id_of(client):
    return client.call(b"CLIENT", b"ID").text.decode()


@pytest.mark.slow
def test_a_pipeline_over_both_shards_is_answered_in_order(rig):
    a, b = new_keys()
    lines = [f"INCR {key}" for _ in range(700) for key in (a, b, b)]

    replies = rig.plain().ask(*lines, "NOSUCH", "GET", "ECHO end")

    wanted = [n for i in range(1, 701) for n in (i, 2 * i - 1, 2 * i)]
    assert replies[:-3] == [b":%d\r\n" % n for n in wanted]
    assert [reply[:12] for reply in replies[-3:]] == [
        b"-ERR unknown",
        b"-ERR wrong n",
        b"$3\r\nend\r\n",
    ]
    assert (rig.shard(0).get(a), rig.shard(1).get(b)) == (b"700", b"1400")


def test_a_pipeline_never_runs_on_two_shards_at_once(rig):
    stream, key = new_keys()
    client, other = rig.plain(), rig.plain()
    client.ask(f"XGROUP CREATE {stream} g 0 MKSTREAM", f"XADD {stream} 1-1 f v")
    client.one(f"XREADGROUP GROUP g c STREAMS {stream} >")
    client_id = id_of(client)
    rig.shard(1).client_pause(60_000, all=False)

    client.post(f"SET {key} done", f"XACK {stream} g 1-1")
    rig.until_blocked(client_id, 1)
    pending = other.one(f"XPENDING {stream} g")
    rig.shard(1).client_unpause()

    assert pending.startswith(b"*4\r\n:1\r\n")
    assert [client.read().raw for _ in range(2)] == [OK, b":1\r\n"]


def test_two_slots_of_one_shard_are_refused(rig):
    (a, _), (b, _) = new_keys(), new_keys()
    client = rig.plain()
    assert hash_slot(a.encode()) != hash_slot(b.encode())

    replies = client.ask("MULTI", f"SET {a} 1", f"SET {b} 1", "EXEC")

    assert replies[:3] == [OK, QUEUED, CROSS_SLOT]
    assert replies[3].startswith(b"-EXECABORT")
    refused = f"MSET {a} 1 {b} 1", f"EVAL return 2 {a} {b}", f"WATCH {a} {b}"
    assert client.ask(*refused, f"BLPOP {a} {b} 0") == [CROSS_SLOT] * 4
    assert client.ask(f"WATCH {a}", f"WATCH {b}", "UNWATCH") == [OK, CROSS_SLOT, OK]
    assert rig.shard(0).get(a) is None


@pytest.mark.parametrize("shard", [0, 1])
def test_a_transaction_moves_to_the_shard_of_its_first_key(rig, shard):
    key, client = new_keys()[shard], rig.plain()

    lines = "MULTI", "ECHO x", "CLIENT SETNAME moved", f"INCR {key}", "EXEC"
    replies = [client.one(line) for line in lines]

    assert replies == [OK, *[QUEUED] * 3, b"*3\r\n$1\r\nx\r\n+OK\r\n:1\r\n"]
    assert client.ask(*[f"STRLEN {each}" for each in new_keys()]) == [b":0\r\n"] * 2
    assert rig.link(id_of(client), 1 - shard)["name"] == "moved"


def test_an_error_before_the_first_key_still_aborts_the_transaction(rig):
    (_, key), client = new_keys(), rig.plain()

    replies = [client.one(line) for line in ("MULTI", "NO", f"INCR {key}", "EXEC")]

    assert replies[3].startswith(b"-EXECABORT")
    assert client.one(f"GET {key}") == b"$-1\r\n"


def test_a_watch_holds_while_the_client_uses_another_shard(rig):
    a, b = new_keys()
    client = rig.plain()
    client.ask(f"WATCH {b}", f"SET {a} 1")
    rig.shard(1).set(b, "changed")

    assert client.ask("MULTI", "PING", "EXEC") == [OK, QUEUED, b"*-1\r\n"]
    assert client.ask("MULTI", f"INCR {a}", "EXEC")[2] == b"*1\r\n:2\r\n"


def test_another_database_is_whole_on_one_shard(rig):
    a, b = new_keys()
    client = rig.plain()
    client_id = id_of(client)

    replies = client.ask("SELECT 1", "MULTI", f"MSET {a} 1 {b} 2", "EXEC")

    assert replies == [OK, OK, QUEUED, b"*1\r\n+OK\r\n"]
    assert rig.link(client_id, 1)["db"] == "1"
    assert client.ask("SELECT 2", f"GET {a}") == [OK, b"$-1\r\n"]
    assert client.ask("SELECT 16", "SELECT 1", f"GET {a}")[2] == b"$1\r\n1\r\n"


def test_a_client_of_another_database_keeps_one_link(rig):
    client = rig.plain()

    client.ask("HELLO 3", "SELECT 1")

    client_id = id_of(client)
    until(lambda: not rig.link(client_id, 0))
    assert rig.link(client_id, 1)["resp"] == "3"


def test_what_cannot_work_over_shards_is_refused(rig):
    client = rig.plain()

    in_0 = client.ask("MONITOR", "CLIENT TRACKING ON", "SWAPDB 0 1", "MOVE a 1")
    in_multi = client.ask("MULTI", "SELECT 1", "DISCARD")
    tracking = client.ask("SELECT 1", "CLIENT TRACKING ON", "SELECT 2")

    assert all(reply.startswith(b"-ERR") and b"shards" in reply for reply in in_0)
    assert in_multi[1].startswith(b"-ERR SELECT is not allowed in a transaction")
    assert tracking[:2] == [OK, OK]
    assert tracking[2].startswith(b"-ERR SELECT is not allowed after")


@pytest.mark.slow(everywhere=True)
def test_a_new_link_has_the_session_although_the_password_has_changed(rig):
    _, key = new_keys()
    for shard in 0, 1:
        rig.shard(shard).execute_command("ACL SETUSER ann on >old +@all", f"~{key}")
    client = rig.plain()
    client.ask("HELLO 3 AUTH ann old SETNAME worker", "CLIENT SETINFO LIB-NAME lib")
    for shard in 0, 1:
        rig.shard(shard).execute_command("ACL SETUSER ann resetpass >new")

    replies = client.ask(f"GET {key}", f"GET {new_keys()[1]}")

    assert replies[0] == b"_\r\n"
    assert replies[1].startswith(b"-NOPERM")
    link = rig.link(id_of(client), 1)
    assert (link["user"], link["name"], link["lib-name"]) == ("ann", "worker", "lib")
    assert link["addr"] == f"{HOST}:{client._socket.getsockname()[1]}"
    assert link["laddr"] == f"{HOST}:{rig.node.port}"
    assert client.ask("RESET", f"GET {key}", "ACL WHOAMI")[1:] == [
        b"$-1\r\n",
        b"$7\r\ndefault\r\n",
    ]


@pytest.mark.slow
def test_a_kill_at_one_shard_closes_the_client_and_its_other_links(rig):
    client = rig.plain()
    client.ask(*[f"GET {key}" for key in new_keys()])
    client_id = id_of(client)

    rig.shard(1).client_kill_filter(_id=client_id)

    assert client.is_closed()
    until(lambda: not rig.link(client_id, 0))


@pytest.mark.parametrize("db", [0, 1])
def test_a_client_that_kills_itself_gets_the_reply(rig, db):
    client = rig.plain()
    client.one(f"SELECT {db}")

    assert client.one(f"CLIENT KILL ID {id_of(client)} SKIPME no") == b":1\r\n"
    assert client.is_closed()


def test_replies_can_be_turned_off_for_all_shards(rig):
    a, b = new_keys()
    client = rig.plain()

    client.post("CLIENT REPLY SKIP", f"INCR {b}", f"INCR {a}", "CLIENT REPLY OFF")
    client.post(f"INCR {a}", f"INCR {b}", f"MSET {a} 0 {b} 0", f"DEL {a}x {b}y")
    client.post("CLIENT REPLY ON", f"INCR {b}")

    assert [client.read().raw for _ in range(3)] == [b":1\r\n", OK, b":3\r\n"]
    client.post("CLIENT REPLY OFF", f"BLPOP {b}list 0.001")
    assert client.one("CLIENT REPLY ON") == OK


def test_a_subscriber_of_two_shards_is_one_subscriber(rig):
    a, b = new_keys()
    client, other = rig.plain(), rig.plain()
    client.ask(f"SSUBSCRIBE {b}", f"SSUBSCRIBE {a}")

    assert other.one(f"SPUBLISH {b} hi") == b":1\r\n"
    assert client.read().parts[2].text == b"hi"
    assert client.one(f"GET {a}").startswith(b"-ERR Can't execute 'get'")
    client.post("SUNSUBSCRIBE")
    assert {client.read().parts[1].text.decode() for _ in range(2)} == {a, b}
    assert client.one("PING") == b"+PONG\r\n"


@pytest.mark.slow
def test_a_push_waits_for_the_end_of_another_shards_reply(rig):
    key, channel = new_keys()
    client, value = rig.plain(), b"v" * 20_000_000
    client.call(b"SET", key.encode(), value)
    client.ask("HELLO 3", f"SSUBSCRIBE {channel}")

    client.post(f"GET {key}")
    until(client.has_reply)
    rig.shard(1).spublish(channel, "hi")

    assert client.read().text == value
    assert client.read().parts[2].text == b"hi"


@pytest.mark.slow
def test_output_that_is_not_read_waits_at_the_shard(rig):
    key, _ = new_keys()
    client = rig.plain()
    client.call(b"SET", key.encode(), b"v" * 1_000_000)
    client_id = id_of(client)

    client.post(*[f"GET {key}"] * 100)

    until(lambda: int(rig.link(client_id, 0)["omem"]) > 10_000_000)
    assert rig.plain().one("PING") == b"+PONG\r\n"
    assert {len(client.read().text) for _ in range(100)} == {1_000_000}


@pytest.mark.slow
def test_a_client_may_send_a_long_pipeline_before_it_reads(rig):
    keys, client = new_keys(), rig.plain()
    value = b"v" * 30_000
    for key in keys:
        client.call(b"SET", key.encode(), value)

    for key in keys * 200:
        client.send(b"GETSET", key.encode(), value)

    assert {client.read().raw for _ in keys * 200} == {b"$30000\r\n%b\r\n" % value}


def test_bad_input_is_answered_after_the_earlier_requests(rig):
    (_, key), client = new_keys(), rig.plain()

    client.send_raw(f"INCR {key}\r\n*1\r\n$-5\r\nINCR {key}\r\n".encode())

    assert client.read().raw == b":1\r\n"
    assert client.read().raw == b"-ERR Protocol error: invalid bulk length\r\n"
    assert client.is_closed()


def test_requests_before_a_half_close_are_answered(rig):
    client = rig.plain()

    client.post(*[f"INCR {key}" for key in new_keys() * 2])
    client._socket.shutdown(socket.SHUT_WR)

    assert [client.read().text for _ in range(4)] == [b"1", b"1", b"2", b"2"]
    assert client.is_closed()


def test_tls_and_the_unix_socket_reach_all_shards(rig):
    a, b = new_keys()
    local = rig.stack.enter_context(redis.Redis(unix_socket_path=rig.path))

    assert rig.with_tls(rig.tls_port).pipeline(False).incr(a).incr(b).execute()
    assert [local.incr(a), local.incr(b)] == [2, 2]
    assert local.client_info()["addr"] == f"{rig.path}:0"


@pytest.mark.parametrize(
    "wait", ["BLPOP {} 0", "XREADGROUP GROUP g c BLOCK 0 STREAMS {} >"]
)
def test_a_wait_ends_when_its_client_goes(rig, wait):
    (a, key), client = new_keys(), rig.plain()
    if "GROUP" in wait:
        client.one(f"XGROUP CREATE {key} g 0 MKSTREAM")
    client_id = id_of(client)
    client.post(wait.format(key), f"SET {a} later")
    rig.until_blocked(client_id, 1)

    client.close()

    until(lambda: not rig.link(client_id, 1) and not rig.link(client_id, 0))
    assert rig.shard(0).get(a) is None


def test_a_claim_that_follows_a_connection_ends_with_the_client(rig):
    (_, key), client, other = new_keys(), rig.plain(), rig.plain()
    client.ask(f"XGROUP CREATE {key} g 0 MKSTREAM", f"XADD {key} 1-1 f v")
    client.one(f"XREADGROUP GROUP g first STREAMS {key} >")
    read = f"XREADGROUP GROUP g second BLOCK 30000 STREAMS {key} >"
    assert other.one(read.replace("BLOCK 30000", "")) == b"*-1\r\n"

    client.close()

    assert b"1-1" in other.one(read)


def test_a_pop_that_the_client_has_got_stays_popped(rig):
    (_, key), client = new_keys(), rig.plain()
    client.one(f"RPUSH {key} first second")
    client_id = id_of(client)
    client.post(*[f"BLPOP {key} 0"] * 3)
    assert [client.read().parts[1].text for _ in range(2)] == [b"first", b"second"]

    client.close()

    until(lambda: not rig.link(client_id, 1))
    assert rig.shard(1).llen(key) == 0


@pytest.mark.slow
def test_a_pop_that_the_router_could_not_send_is_put_back(rig):
    (_, key), client, job = new_keys(), rig.plain(), b"j" * 12_000_000
    client._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    client_id = id_of(client)
    rig.shard(1).rpush(key, job)
    client.post(f"BLPOP {key} 0", "PING")
    until(lambda: int(rig.link(client_id, 1).get("tot-net-out", 0)) > len(job))

    client.close()

    until(lambda: rig.shard(1).llen(key))
    assert rig.shard(1).lrange(key, 0, -1) == [job]


@pytest.mark.slow
def test_a_pop_that_dies_with_the_router_is_put_back(rig):
    (_, key), client = new_keys(), rig.plain()
    client_id = id_of(client)
    client.post(f"BLPOP {key} 0")
    rig.until_blocked(client_id, 1)
    rig.signal("router 0", signal.SIGSTOP)
    rig.shard(1).rpush(key, "job")
    assert rig.shard(1).llen(key) == 0

    rig.signal("router 0", signal.SIGKILL)

    assert rig.plain().one(f"BLPOP {key} 30").endswith(b"job\r\n")


@pytest.mark.slow
def test_a_dead_shard_closes_only_the_clients_that_depend_on_it(rig):
    a, b = new_keys()
    idle, watching, waiting, whole = (rig.plain() for _ in range(4))
    idle.ask(f"GET {a}", f"GET {b}")
    watching.one(f"WATCH {b}")
    whole.ask("SELECT 1", f"GET {a}")
    waiting_id = id_of(waiting)
    waiting.post(f"BLPOP {b} 0")
    rig.until_blocked(waiting_id, 1)

    rig.signal("shard 1", signal.SIGKILL)

    assert all(client.is_closed() for client in (watching, waiting, whole))
    assert idle.one(f"INCR {a}") == b":1\r\n"
    until(lambda: _answers(rig, 1))
    assert idle.ask(f"RPUSH {b} job", f"LLEN {b}") == [b":1\r\n"] * 2


def _answers(rig, shard):
    try:
        return rig.shard(shard).ping()
    except redis.ConnectionError:
        return False


@pytest.mark.parametrize(
    "line",
    [
        "XREADGROUP GROUP g c COUNT 1 streams a >",
        "XREADGROUP GROUP STREAMS c STREAMS a >",
        "XREAD STREAMS {a}1 {a}2 0 0",
        "XREAD STREAMS a STREAMS 0 0",
        "XINFO STREAM a",
        "EVAL script 1 a b",
        "EVAL script 0 a",
        "ZUNIONSTORE {a}1 1 a",
    ],
)
def test_the_slot_is_that_of_the_keys_in_the_command_table(line):
    route = find_route(words(line))

    slots = set(map(hash_slot, route.command.keys.find(words(line))))

    assert route.slot(words(line)) == (-2 if len(slots) > 1 else max(slots, default=-1))
