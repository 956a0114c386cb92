"""A blocking pop is final only when its reply has left the server."""

import socket

import pytest

from felixresp.config import Settings
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.storage.local.store import JournalStore
from tests.server.running import RunningServer
from tests.storage.harness import JournalHarness, small
from tests.support.memory_store import Deferred, MemoryStore

from .stored import Stored

LARGE = b"x" * 12_000_000  # More than a socket takes.


def held_store():
    """Its commits end when the test says so."""
    return MemoryStore(Settings(), deferred=Deferred())


def finish(running):
    def everything(server):
        server.dataset.committer.commit()
        server.dataset.store.finish(1000)

    running.look(everything)


def listed(keyspace, key=b"q", db=0):
    value = keyspace.get(db, key)
    return value.elements().between(0, value.length()) if value else []


def now_listed(running, key=b"q", db=0):
    return running.look(lambda server: listed(server.dataset.keyspace, key, db))


def recovered(store):
    keyspace = Keyspace(Settings())
    store.replay(keyspace)
    keyspace.resume(0, crashed=True)
    return listed(keyspace)


def pop_unanswered(running, *commands):
    """Return a worker that has popped a, b and e, and whose replies are held."""
    producer, worker = running.connect(), running.connect()
    producer.send("RPUSH", "q", "a", "b", "c", "d", "e")
    running.until(lambda server: server.dataset.keyspace.get(0, b"q"))
    worker.send("BLMPOP", 0, 1, "q", "LEFT", "COUNT", 2)
    worker.send("BRPOP", "q", 0)
    running.until(lambda server: listed(server.dataset.keyspace) == [b"c", b"d"])
    done = running.look(lambda server: server.statistics.total)
    for command in commands:
        producer.send(*command.split())
    running.until_processed(done + len(commands))
    return worker


def leave(running, worker):
    clients = running.look(lambda server: len(server.connections()))
    worker.close()
    running.until(lambda server: len(server.connections()) < clients)


@pytest.fixture
def running(request):
    store = held_store()
    with RunningServer(store, **getattr(request, "param", {})) as running:
        running.store = store
        yield running
        store._deferred = None
        finish(running)


@pytest.mark.parametrize(
    "running", [{"pop_redelivery": "yes"}, {"pop_redelivery": "no"}], indirect=True
)
def test_pops_go_back_in_order_when_the_client_goes_first(running):
    leave(running, pop_unanswered(running))
    finish(running)

    assert now_listed(running) == recovered(running.store) == b"a b c d e".split()


@pytest.mark.parametrize(
    ("command", "db", "expected"),
    [
        ("DEL q", 0, b"a b e"),
        ("RENAME q r", 0, b"a b e"),
        ("FLUSHALL", 0, b""),
        ("SWAPDB 0 1", 1, b"a b c d e"),
    ],
)
def test_pops_go_back_to_the_name_in_their_database(running, command, db, expected):
    leave(running, pop_unanswered(running, command))

    assert now_listed(running, db=db) == expected.split()


@pytest.mark.parametrize("saved", [False, True], ids=["journal", "checkpoint"])
def test_a_crash_puts_a_member_back_with_its_score_expiry_and_database(tmp_path, saved):
    harness = JournalHarness(tmp_path, small(checkpoint_bytes=2**30))
    harness.open()
    stored = Stored(harness)
    for command in ("ZADD z 1.5 a", "EXPIREAT z 4000000000", "BZPOPMIN z 0"):
        stored.call(*command.split())
    stored.call("SWAPDB", 0, 1)
    if saved:
        stored.chill()
    for _ in range(2):  # It comes back once.
        harness.crash()
        harness.keyspace.resume(0, crashed=True)
        stored.call("SELECT", 1)

        assert stored.call("ZSCORE", "z", "a") == b"$3\r\n1.5\r\n"
        assert stored.call("EXPIRETIME", "z") == b":4000000000\r\n"
        assert not harness.keyspace.ledger.unconfirmed_pops.values()
    harness.store.close()


def test_pops_do_not_overwrite_another_type(running):
    leave(running, pop_unanswered(running, "SET q text"))

    assert running.look(lambda s: s.dataset.keyspace.string(0, b"q").data) == b"text"


def test_a_pop_that_goes_back_wakes_the_next_worker(running):
    worker, other = pop_unanswered(running, "DEL q"), running.connect_raw()
    other.sendall(b"BLPOP q 0\r\n")
    running.until(lambda server: server.waiters.poppers(0, b"q") == 1)
    leave(running, worker)

    assert now_listed(running) == [b"b", b"e"]


@pytest.mark.parametrize(
    ("running", "expected"),
    [({"pop_redelivery": "yes"}, b"a b c d e"), ({"pop_redelivery": "no"}, b"c d")],
    indirect=["running"],
)
def test_a_crash_undoes_durable_pops_until_they_are_known_to_have_left(
    running, expected
):
    worker = pop_unanswered(running)

    def crash_after_the_commit(server):
        server.dataset.committer.commit()
        running.store.finish(1000)
        return recovered(running.store)

    assert running.look(crash_after_the_commit) == expected.split()
    assert [worker.read(), worker.read()] == [[b"q", [b"a", b"b"]], [b"q", b"e"]]
    running.until(
        lambda server: not server.dataset.keyspace.ledger.unconfirmed_pops.values()
    )
    running.until(lambda server: not server.dataset.committer.gathered_bytes)
    running.look(lambda _: running.store.finish(1000))
    assert recovered(running.store) == [b"c", b"d"]


def test_a_sent_pop_stays_unconfirmed_until_its_receiver_goes_on():
    store = MemoryStore(Settings())
    with RunningServer(store) as running:
        producer, worker = running.connect(), running.connect()
        # As if the timer were set, and never fired.
        running.look(
            lambda s: setattr(s.dataset.committer.pop_grace, "_is_timed", True)
        )
        producer.call("RPUSH", "q", "a")

        assert worker.call("BLPOP", "q", 0) == [b"q", b"a"]
        producer.call("RPUSH", "q", "b")
        assert recovered(store) == [b"a", b"b"]

        worker.call("SET", "saved", "a")
        assert recovered(store) == [b"b"]


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("reads", [True, False])
def test_a_reply_is_unconfirmed_until_the_socket_has_all_of_it(reads):
    with RunningServer(MemoryStore(Settings())) as running:
        producer, worker = running.connect(), running.connect_raw(4096)
        producer.call("RPUSH", "q", LARGE)
        worker.sendall(b"BLPOP q 0\r\n")
        assert worker.recv(1) == b"*"
        assert running.look(
            lambda s: s.dataset.keyspace.ledger.unconfirmed_pops.values()
        )
        if reads:
            worker.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2**20)
            with worker.makefile("rb") as file:
                assert len([file.readline() for _ in range(5)][-1]) == len(LARGE) + 2
        leave(running, worker)

        assert producer.call("LLEN", "q") == (not reads)
        assert not running.look(
            lambda s: s.dataset.keyspace.ledger.unconfirmed_pops.values()
        )


def test_pops_that_no_reply_reports_leave_nothing_unconfirmed():
    with RunningServer(MemoryStore(Settings())) as running:
        client = running.connect()
        client.call("RPUSH", "q", "a", "b", "c")
        client.send("CLIENT", "REPLY", "SKIP")
        client.send("BLPOP", "q", 0)

        assert client.call("LRANGE", "q", 0, -1) == [b"b", b"c"]
        assert not running.look(
            lambda s: s.dataset.keyspace.ledger.unconfirmed_pops.values()
        )


def test_a_clean_stop_redelivers_nothing(tmp_path):
    for commands in (["RPUSH q a b", "BLPOP q 0"], []):
        store = JournalStore(tmp_path, Settings(journal_segment_bytes=2**20))
        with RunningServer(store) as running:
            running.connect().call_many([command.split() for command in commands])
            assert now_listed(running) == [b"b"]
