"""The worker's URL, and a server that is away."""

from __future__ import annotations

import asyncio
import queue
import signal
import socket
import threading
import traceback

import pytest
import redis

from felixresp.worker import Worker, acks, consumer
from felixresp.worker import client as connections
from tests.storage.postgresql.proxy import Proxy
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import WAIT_S, until
from tests.worker.running import left, running

pytestmark = pytest.mark.slow(everywhere=True)


@pytest.fixture(autouse=True)
def _short_waits(monkeypatch):
    monkeypatch.setattr(connections, "_RETRY_S", 0.02)
    monkeypatch.setattr(consumer, "_POLL_MS", 20)


def test_a_worker_outlives_its_server_and_logs_the_outage(tmp_path, caplog):
    port, seen = free_port(), queue.SimpleQueue()
    worker = Worker(f"redis://127.0.0.1:{port}")
    worker.on("jobs")(lambda job: seen.put(job["n"]))

    with running(worker):
        for outage in range(2):
            until(lambda: len(caplog.messages) > 2 * outage)  # noqa: B023
            with ServerProcess.start(tmp_path, port=port) as server:
                with redis.Redis.from_url(server.url) as client:
                    # The first reply after the first outage is an error, NOGROUP.
                    until(lambda: client.exists("jobs"))
                    client.xadd("jobs", {"n": outage})
                    assert seen.get(timeout=WAIT_S) == str(outage)
                    until(lambda: left(client) == (0, 0))
                if outage:
                    worker.stop()

    logged = [message.split(",")[0] for message in caplog.messages[:4]]
    assert logged == ["the server is unavailable", "the server is available again"] * 2


def test_a_job_is_acknowledged_after_a_restart(tmp_path, caplog):
    began, may_end = queue.SimpleQueue(), threading.Event()
    with ServerProcess.start(tmp_path) as old:
        worker = Worker(old.url)
        worker.on("jobs")(lambda job: began.put(job) or may_end.wait(WAIT_S))
        with redis.Redis.from_url(old.url) as client:
            client.xadd("jobs", {"n": 1})
        with running(worker):
            began.get(timeout=WAIT_S)
            old.terminate()
            may_end.set()
            until(lambda: caplog.messages)
            with (
                ServerProcess.start(tmp_path, port=old.port) as new,
                redis.Redis.from_url(new.url) as client,
            ):
                until(lambda: left(client) == (0, 0))
                worker.stop()

    assert began.empty()


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
def test_a_worker_stops_without_its_server(number, tmp_path, caplog, monkeypatch):
    """One slot polls, and the other has a job to acknowledge."""
    monkeypatch.setattr(connections, "_TIMEOUT_S", 10 * WAIT_S)
    monkeypatch.setattr(consumer, "POLL_GRACE_S", 0.1)
    monkeypatch.setattr(acks, "SETTLE_GRACE_S", 0.1)
    began, may_end = threading.Event(), threading.Event()
    with ServerProcess.start(tmp_path) as server:
        worker = Worker(server.url, max_outage=None)
        worker.on("jobs", at_once=2)(lambda _: began.set() or may_end.wait(WAIT_S))
        with redis.Redis.from_url(server.url) as client:
            client.xadd("jobs", {"n": 1}, id="1-0")

        with running(worker):
            assert began.wait(WAIT_S)
            server.process.send_signal(number)
            may_end.set()

    assert "jobs 1-0 is done but may be redelivered" in caplog.text


def test_a_long_outage_raises_and_is_logged_once(caplog):
    worker = Worker(f"redis://127.0.0.1:{free_port()}", max_outage=0.1)
    worker.on("jobs", partitions=4)(print)

    with pytest.raises(redis.ConnectionError), running(worker) as ended:
        ended.result(WAIT_S)

    assert [message.split(":")[0] for message in caplog.messages] == [
        "the server is unavailable, retrying for 0.1 s",
        "the worker gives up after an outage of 0.1 s",
    ]


@pytest.fixture
def tries(monkeypatch):
    """Has an item for each failed request, which moves the worker's clock by 25 s."""
    errors, log_outage = [], connections.Client._log_outage
    time = asyncio.BaseEventLoop.time

    def record(self, error):
        errors.append(error)
        log_outage(self, error)

    monkeypatch.setattr(connections.Client, "_log_outage", record)
    monkeypatch.setattr(
        asyncio.BaseEventLoop, "time", lambda loop: time(loop) + 25 * len(errors)
    )
    return errors


@pytest.mark.usefixtures("tries")
def test_a_worker_gives_up_after_a_minute_by_default(caplog):
    worker = Worker(f"redis://127.0.0.1:{free_port()}")
    worker.on("jobs")(print)

    with pytest.raises(redis.RedisError), running(worker) as ended:
        ended.result(WAIT_S)

    assert "gives up after an outage of 60 s" in caplog.messages[-1]


def test_without_a_limit_a_worker_waits_for_its_first_server(tmp_path, tries):
    port, seen = free_port(), queue.SimpleQueue()
    worker = Worker(f"redis://127.0.0.1:{port}", max_outage=None)
    worker.on("jobs")(seen.put)

    with running(worker):
        until(lambda: len(tries) > 10)
        with (
            ServerProcess.start(tmp_path, port=port) as server,
            redis.Redis.from_url(server.url) as client,
        ):
            client.xadd("jobs", {"n": 1})
            assert seen.get(timeout=WAIT_S) == {"n": "1"}
            until(lambda: left(client) == (0, 0))
            worker.stop()


@pytest.mark.parametrize("wrong", [0, -1, float("nan"), "60", True])
def test_a_wrong_max_outage_is_refused(wrong):
    with pytest.raises(ValueError, match="pass seconds above 0, or None"):
        Worker(max_outage=wrong)


@pytest.mark.parametrize("max_outage", [60, None])
def test_a_wrong_password_raises_without_a_retry(server, caplog, max_outage):
    worker = Worker(server.url.replace("//", "//ann:guess@"), max_outage=max_outage)
    worker.on("jobs")(print)

    with pytest.raises(redis.ResponseError, match="invalid username-password"):
        worker.run()

    (message,) = caplog.messages
    assert message.startswith("the worker gives up after an error: ")


def test_a_worker_needs_no_xgroup_if_its_group_exists(server, client):
    client.execute_command("ACL SETUSER narrow on >secret ~jobs +@all -xgroup")
    worker = Worker(server.url.replace("//", "//narrow:secret@"))
    worker.on("jobs")(lambda _: worker.stop())
    client.xadd("jobs", {"n": 1})

    with running(worker) as ended:
        ended.result(WAIT_S)

    assert left(client) == (0, 0)


@pytest.mark.parametrize("upset", ["FLUSHALL", "CLIENT UNBLOCK {} ERROR"])
def test_a_poll_that_ends_in_an_error_is_repeated(upset, server, client, monkeypatch):
    monkeypatch.setattr(consumer, "_POLL_MS", 5000)
    worker = Worker(server.url)
    worker.on("jobs")(lambda _: worker.stop())

    with running(worker) as ended:
        until(lambda: client.info("clients")["blocked_clients"])
        for other in client.client_list():
            client.execute_command(*upset.format(other["id"]).split())
        client.xadd("jobs", {"n": 1})
        ended.result(WAIT_S)

    assert left(client) == (0, 0)


@pytest.mark.parametrize(
    "options",
    [
        "protocol=3&legacy_responses=False",
        "decode_responses=False&encoding_errors=strict",
        "max_connections=1&timeout=5&single_connection_client=True",
        "retry_on_timeout=True&retry=3&retry_on_error=TimeoutError",
        "health_check_interval=1&socket_keepalive=True&client_name=a@b",
    ],
)
def test_a_url_may_have_options_of_redis_py(options, server, client, caplog):
    worker, seen = Worker(f"{server.url}/0?{options}"), []
    worker.on("jobs", at_once=2)(seen.append)
    client.xadd("jobs", {"file": b"\xff"})

    with running(worker) as ended:
        until(lambda: seen or ended.done())

    assert seen == [{"file": "\udcff"}]
    assert left(client) == (0, 0)
    assert caplog.messages == []


def test_an_unknown_option_is_ignored_with_a_warning(tmp_path, caplog):
    path = tmp_path / "socket"
    worker = Worker(f"unix://{path}?family=0")
    worker.on("jobs")(lambda _: worker.stop())
    with (
        ServerProcess.start(
            tmp_path, f"--unixsocket={path}", port=free_port()
        ) as server,
        redis.Redis.from_url(server.url) as client,
        running(worker) as ended,
    ):
        client.xadd("jobs", {"n": 1})
        ended.result(WAIT_S)

    assert caplog.messages == [
        "redis-py does not take the URL's option family: it is ignored"
    ]


def test_a_socket_timeout_begins_after_the_poll():
    options = connections.pool_options(
        "redis://localhost?socket_timeout=0.5", redis.connection
    )

    assert options["socket_timeout"] == connections.POLL_S + 0.5


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("redis://:{}@127.0.0.1:{}?ssl_cert_reqs=none", "ssl_cert_reqs: use rediss://"),
        ("redis://:{}@127.0.0.1:{}?socket_timeout=long", "socket_timeout"),
        ("redis://:{}/x@127.0.0.1:{}", "%2F for /"),
        ("redis://:#{}@127.0.0.1:{}", "%2F for /"),
        ("http://:{}@127.0.0.1:{}", "redis://"),
    ],
)
def test_a_bad_url_is_refused_without_its_password(url, message, server):
    password = "hunter2"
    worker = Worker(url.format(password, server.port))
    worker.on("jobs")(print)

    with pytest.raises(ValueError, match=message) as raised:
        worker.run()

    assert password not in "".join(traceback.format_exception(raised.value))


def test_a_request_waits_for_only_one_silent_connection(server):
    async def main(proxy):
        pool = connections.Client(f"redis://{HOST}:{proxy.port}", lambda: False)
        await asyncio.gather(*(pool.call("PING", grace_s=1) for _ in range(3)))
        for link in pool._idle:
            link.socket_timeout = 0.01
        proxy.silence_all()

        assert await pool.call("PING", grace_s=1) == "PONG"
        assert pool.lost_replies == 1
        await pool.close()

    with Proxy(server.port) as proxy:
        asyncio.run(asyncio.wait_for(main(proxy), WAIT_S))


def test_an_address_that_drops_connects_hides_no_other(server, monkeypatch):
    async def main():
        url = "redis://queue.invalid?socket_connect_timeout=0.5"
        pool = connections.Client(url, lambda: False)
        assert await pool.call("PING", grace_s=1) == "PONG"
        await pool.close()

    with (
        socket.create_server((HOST, 0), backlog=0) as deaf,
        socket.create_connection(deaf.getsockname()),  # Now its backlog is full.
    ):
        ports = deaf.getsockname()[1], server.port
        found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (HOST, n)) for n in ports]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_: found)
        monkeypatch.setattr(connections, "_NEXT_ADDRESS_S", 0.01)
        asyncio.run(asyncio.wait_for(main(), WAIT_S))
