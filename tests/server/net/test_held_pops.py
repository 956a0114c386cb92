"""Before a stop, pops wait while all other requests are served."""

import asyncio

import pytest

from felixresp.commands.table import COMMANDS
from felixresp.config import Settings
from felixresp.protocol.preamble import GREETING, NO_CLIENT, make_preamble
from felixresp.server.net import held_pops
from tests.router.running import SECRET, shard
from tests.server.running import RunningServer, read_exactly, read_to_end
from tests.support.memory_store import Deferred, MemoryStore
from tests.support.waiting import WAIT_S

POPS = (
    "LPOP list",
    "rpop list 2",
    "LMPOP 1 list LEFT",
    "LMOVE list other LEFT RIGHT",
    "LMOVEM list other LEFT RIGHT",
    "RPOPLPUSH list other",
    "BLPOP list 0",
    "BRPOP list 0",
    "BLMPOP 0 1 list LEFT",
    "BLMOVE list other LEFT RIGHT 0",
    "BLMOVEM list other LEFT RIGHT 0",
    "BRPOPLPUSH list other 0",
    "ZPOPMIN set",
    "ZPOPMAX set",
    "ZMPOP 1 set MIN",
    "BZPOPMIN set 0",
    "BZPOPMAX set 0",
    "BZMPOP 0 1 set MIN",
)


@pytest.fixture
def running():
    with shard(0, 1) as server:
        yield server


def hold(running):
    before_stop = running.server.held_pops.before_stop()
    stopping = asyncio.run_coroutine_threadsafe(before_stop, running._loop)
    running.until(lambda server: server.held_pops.for_all)
    return stopping


def fill(client):
    client.call("RPUSH", "list", "a", "b")
    client.call("ZADD", "set", 1, "a", 2, "b")


def lengths(client):
    return client.call("LLEN", "list"), client.call("ZCARD", "set")


def until_blocked(running, count):
    running.until(lambda s: sum(each.blocked for each in s.connections()) == count)


def through_standby(running, standby, address=b"127.0.0.1:1"):
    sock = running.connect_raw()
    sock.sendall(make_preamble(SECRET, address, b"plain", address, standby))
    assert read_exactly(sock, len(GREETING)) == GREETING
    return sock


def test_the_examples_are_all_pops_of_lists_and_sorted_sets():
    names = {
        name
        for name, command in COMMANDS.items()
        if {"list", "sortedset"} & set(command.categories)
        and (b"pop" in name or b"move" in name)
    }

    assert {pop.split()[0].lower().encode() for pop in POPS} == names


@pytest.mark.parametrize("pop", POPS)
def test_a_stop_waits_after_a_pop_and_hands_out_no_more(running, pop, monkeypatch):
    monkeypatch.setattr(held_pops, "RECENT_POP_S", WAIT_S)
    monkeypatch.setattr(held_pops, "SAVE_S", WAIT_S)
    worker, other = running.connect(), running.connect()
    fill(other)
    worker.call(*pop.split())
    fill(other)
    before = lengths(other)

    stopping = hold(running)
    for client in (worker, running.connect()):
        client.send(*pop.split())
    until_blocked(running, 2)

    assert running.connect().call("HSET", "unacked", "a", 1) == 1
    assert lengths(other) == before
    assert stopping.cancel()  # It was still waiting.


def test_a_blocked_pop_gets_nothing_but_a_blocked_read_does(running):
    worker, reader, producer = (running.connect() for _ in range(3))
    worker.send("BRPOP", "list", 0)
    reader.send("XREAD", "BLOCK", 0, "STREAMS", "stream", "$")
    running.until_blocked(2)

    hold(running)
    worker.send("SET", "behind", "the pop")
    fill(producer)
    producer.call("XADD", "stream", "1-1", "to", "ann")

    assert reader.read() == [[b"stream", [[b"1-1", [b"to", b"ann"]]]]]
    assert lengths(producer) == (2, 2)
    assert not worker.has_reply()


def test_a_transaction_and_a_script_may_pop(running):
    client = running.connect()
    fill(client)

    hold(running)

    assert client.call_many([["MULTI"], ["LPOP", "list"], ["EXEC"]])[-1] == [b"a"]
    assert client.call("EVAL", "return redis.call('LPOP', KEYS[1])", 1, "list") == b"b"


@pytest.mark.parametrize("popped", ["never", "long ago"])
def test_a_stop_without_such_workers_does_not_wait(running, popped, monkeypatch):
    monkeypatch.setattr(held_pops, "SAVE_S", 2 * WAIT_S)
    client = running.connect()
    fill(client)
    assert client.call("RPOP", "empty") is None
    if popped == "long ago":
        client.call("RPOP", "list")
        monkeypatch.setattr(held_pops, "RECENT_POP_S", 0)

    assert hold(running).result(WAIT_S) is None


def test_the_time_to_save_begins_when_the_reply_has_left(monkeypatch):
    for name, value in {"RECENT_POP_S": WAIT_S, "_COMMIT_S": WAIT_S}.items():
        monkeypatch.setattr(held_pops, name, value)
    monkeypatch.setattr(held_pops, "SAVE_S", 0)
    store = MemoryStore(Settings(), deferred=Deferred())
    with RunningServer(store) as running:
        worker = running.connect_raw()
        worker.sendall(b"RPUSH list a\r\nRPOP list\r\n")
        running.until_processed(2)

        stopping = hold(running)
        for _ in range(10):  # Turns of the loop, in which it could end.
            assert not running.look(lambda _: stopping.done())
        running.look(lambda _: store.finish(1000))

        stopping.result(WAIT_S)
        assert read_exactly(worker, 11) == b":1\r\n$1\r\na\r\n"


def test_only_the_clients_of_a_standby_that_stops_are_held(running):
    producer, leaving = running.connect(), through_standby(running, b"leaves")
    leaving.sendall(b"BRPOP list 0\r\n")
    running.until_blocked(1)
    staying = through_standby(running, b"stays")
    staying.sendall(b"BRPOP list 0\r\n")
    running.until_blocked(2)

    through_standby(running, b"leaves", NO_CLIENT)
    through_standby(running, b"leaves").sendall(b"RPOP list\r\n")
    until_blocked(running, 3)
    producer.call("RPUSH", "list", "a", "b", "c")

    assert staying.recv(100) == b"*2\r\n$4\r\nlist\r\n$1\r\nc\r\n"
    assert producer.call("RPOP", "list", 5) == [b"b", b"a"]


def test_the_clients_of_a_standby_that_fails_to_exit_are_closed(running, monkeypatch):
    monkeypatch.setattr(held_pops, "_STANDBY_EXIT_S", 0)
    client = through_standby(running, b"leaves")

    through_standby(running, b"leaves", NO_CLIENT)

    assert read_to_end(client) == b""
    assert not running.look(lambda server: server.held_pops.standbys)
