"""In an outage only the test's control connection reaches the server."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from felixresp.testing import Server, ServerError, outage
from felixresp.worker import Worker
from tests.support.server_process import ServerProcess, free_port
from tests.support.waiting import WAIT_S, until
from tests.testing.conftest import connect


def assert_unreachable(url: str) -> None:
    with connect(url) as new, pytest.raises(redis.ConnectionError):
        new.ping()


def test_all_kinds_of_clients_lose_their_connections(server, r):
    r.set("order", 1)
    with r.pubsub() as subscriber, ThreadPoolExecutor() as pool:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=WAIT_S)
        blocked = pool.submit(r.blpop, "list", WAIT_S)
        until(lambda: r.info("clients")["blocked_clients"])

        with outage(server.url):
            assert isinstance(blocked.exception(WAIT_S), redis.ConnectionError)
            with pytest.raises(redis.ConnectionError):
                subscriber.get_message(timeout=WAIT_S)
            with pytest.raises(redis.ConnectionError):
                r.ping()
            assert_unreachable(server.url)

    assert r.get("order") == "1"


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_the_clock_moves_meanwhile(server, r, host):
    r.set("lock", 1, ex=3600)

    with outage(f"{server.url.replace('127.0.0.1', host)}/3") as down:
        server.advance(3000)
        down.advance(601)
        assert_unreachable(server.url)

    assert not r.exists("lock")


def test_it_ends_with_an_exception_and_with_the_outermost_block(server, r):
    before = r.config_get("maxclients")

    with outage(server.url):
        with pytest.raises(KeyError), outage(server.url):
            raise KeyError
        assert_unreachable(server.url)
    with pytest.raises(KeyError), outage(server.url):
        raise KeyError

    assert r.config_get("maxclients") == before


def test_a_restart_within_it_is_refused(server, r):
    with outage(server.url), pytest.raises(ServerError, match="before or after"):
        server.restart()

    assert r.set("order", 1)


def test_a_durable_server_refuses_and_keeps_its_clients(tmp_path):
    with ServerProcess.start(tmp_path) as real, connect(real.url) as r:
        client_id = r.client_id()

        with pytest.raises(ServerError, match="--durability none"), outage(real.url):
            pass

        assert r.client_id() == client_id
        assert "cmdstat_config|set" not in r.info("commandstats")


@pytest.mark.parametrize(
    ("url", "reason"),
    [("redis://127.0.0.1:{port}", "does not answer"), ("amqp://", "the URL must be")],
)
def test_a_wrong_url_is_named(url, reason):
    with pytest.raises(ServerError, match=reason), outage(url.format(port=free_port())):
        pass


@pytest.mark.slow
def test_a_worker_goes_on_after_an_outage_and_a_crash():
    done = []
    with Server() as server, connect(server.url) as r, ThreadPoolExecutor() as pool:
        worker = Worker(server.url)
        worker.on("mail")(lambda job: done.append(job["to"]))
        running = pool.submit(worker.run)
        try:
            r.xadd("mail", {"to": "ann"})
            until(lambda: done)
            with outage(server.url):
                server.advance(600)
            r.xadd("mail", {"to": "bob"})
            until(lambda: "bob" in done)
            server.restart()
            r.xadd("mail", {"to": "cy"})
            until(lambda: "cy" in done)
        finally:
            worker.stop()
        running.result(WAIT_S)
