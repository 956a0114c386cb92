"""What job frameworks rely on, beyond conformance/cases/frameworks.txt."""

import signal
from contextlib import ExitStack

import pytest

from tests.server.running import STORES, RunningServer
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess
from tests.support.waiting import until
from tests.support.wire import Lost, Wire


@pytest.fixture
def running(tmp_path):
    with RunningServer(STORES["journal"](tmp_path)) as server:
        yield server


def test_the_version_is_one_that_frameworks_accept(running):
    assert b"redis_version:8." in running.connect().call("INFO", "server")


def test_replies_before_a_blocking_pop_are_not_held_back(running):
    running.connect().call("RPUSH", "wait", "a")
    worker = running.connect_raw()
    worker.sendall(b"BLMOVE wait active LEFT LEFT 0\r\nINCR n\r\nBLPOP wait 0\r\n")

    with worker.makefile("rb") as replies:
        assert replies.read(11) == b"$1\r\na\r\n:1\r\n"


@pytest.mark.parametrize(
    ("wait", "push", "count"),
    [
        ("BRPOP q 0", "LPUSH q a", "LLEN"),
        ("BLMOVE q active LEFT LEFT 0", "LPUSH q a", "LLEN"),
        ("BLMOVEM q active LEFT LEFT 0", "LPUSH q a", "LLEN"),
        ("BZPOPMIN q 0", "ZADD q 1 a", "ZCARD"),
    ],
)
def test_a_worker_that_closes_while_it_waits_takes_nothing(running, wait, push, count):
    worker, producer = running.connect(), running.connect()
    worker.send(*wait.split())
    running.until_blocked(1)
    worker.close()
    running.until_blocked(0)
    producer.call(*push.split())

    assert producer.call(count, "q") == 1


def test_no_message_is_lost_while_others_subscribe_and_leave(running):
    waiting, other, publisher = (running.connect() for _ in range(3))
    for number in range(50):
        channel = b"result-%d" % (number % 3)
        waiting.call("SUBSCRIBE", channel)
        other.send("SUBSCRIBE", channel)
        other.send("UNSUBSCRIBE", channel)
        publisher.call("PUBLISH", channel, number)

        assert waiting.read() == [b"message", channel, b"%d" % number]
        waiting.call("UNSUBSCRIBE", channel)


@pytest.mark.slow
def test_a_former_primary_hands_out_no_job(database, tmp_path):
    with ExitStack() as stack:
        old, new = (
            stack.enter_context(ServerProcess.start(tmp_path, *store_flags(database)))
            for _ in range(2)
        )
        waiting, late = (stack.enter_context(Wire(old.port)) for _ in range(2))
        waiting.send("BLPOP", "empty", 0)
        until(lambda: b"blocked_clients:1" in late.call("INFO", "clients"))
        late.call("RPUSH", "jobs", "a")
        old.process.send_signal(signal.SIGSTOP)
        until(lambda: new.logged("ready on"))
        client = stack.enter_context(Wire(new.port))
        assert client.call("LPOP", "jobs") == b"a"
        client.call("RPUSH", "empty", "b")
        late.send("LPOP", "jobs")
        old.process.send_signal(signal.SIGCONT)

        for stale in waiting, late:
            with pytest.raises(Lost):
                stale.read()
        assert client.call("LRANGE", "empty", 0, -1) == [b"b"]
