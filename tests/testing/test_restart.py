"""`Server.restart` is a crash that loses nothing."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from threading import Event

import pytest
import redis

from felixresp.testing import Server, ServerError
from tests.support.waiting import WAIT_S, until
from tests.testing.conftest import connect

HOUR_S = 3600


def poll(r: redis.Redis) -> list[str]:
    reply = r.xreadgroup("workers", "bob", {"jobs": ">"})
    return [fields["job"] for _, jobs in reply for _, fields in jobs]


def test_the_data_and_what_waits_for_the_clock_stay(server, r):
    server.advance(10_000 * HOUR_S)
    r.xgroup_create("jobs", "workers", mkstream=True)
    r.execute_command("XCFGSET jobs DUE-FIELD due")
    r.xadd("jobs", {"job": "delayed", "due": f"+{3 * HOUR_S * 1000}"})
    failed = r.xadd("jobs", {"job": "retried"})
    assert poll(r) == ["retried"]
    r.execute_command(f"XNACK jobs workers FAIL IDS 1 {failed} DELAY {HOUR_S * 1000}")
    r.set("lock", 1, ex=HOUR_S)
    server.advance(HOUR_S / 2)
    before = r.info("server")

    server.restart()

    after = r.info("server")
    assert after["process_id"] != before["process_id"]
    assert after["clock_ahead_ms"] == before["clock_ahead_ms"]
    assert HOUR_S / 4 < r.ttl("lock") <= HOUR_S / 2
    assert poll(r) == []
    server.advance(HOUR_S / 2)
    assert poll(r) == ["retried"]
    r.xack("jobs", "workers", failed)
    server.advance(2 * HOUR_S)
    assert poll(r) == ["delayed"]
    server.reset()
    assert r.info("server").get("clock_ahead_ms", 0) == 0


@pytest.mark.slow
def test_the_settings_and_users_stay():
    flags = "--group-max-attempts=2", "--group-mode=redis"
    with Server(*flags) as server, connect(server.url) as r:
        server.reset()  # It connects before the password is set.
        r.config_set("group-mode", "lease")  # The default, which a flag has changed.
        r.config_set("group-backoff", "fixed 5", "requirepass", "p@ss word")
        r.execute_command("ACL SETUSER ann on >secret ~jobs +xadd (~mail +xlen)")
        settings, users = r.config_get(), r.acl_list()

        server.restart()
        server.restart()

        with pytest.raises(redis.AuthenticationError):
            r.ping()
        with connect(server.url.replace("//", "//:p%40ss%20word@")) as signed_in:
            assert signed_in.config_get() | {"port": ""} == settings | {"port": ""}
            assert signed_in.acl_list() == users
        server.advance(1)


@pytest.mark.slow
def test_a_write_that_is_acknowledged_during_the_restart_stays(server, r):
    acknowledged, stop = [], Event()

    def produce() -> None:
        for number in count():
            if stop.is_set():
                return
            with suppress(redis.ConnectionError):
                r.sadd("written", number)
                acknowledged.append(str(number))

    with ThreadPoolExecutor() as pool:
        producer = pool.submit(produce)
        try:
            for _ in range(3):
                wanted = len(acknowledged) + 50
                until(lambda: len(acknowledged) > wanted)  # noqa: B023
                server.restart()
        finally:
            stop.set()
        producer.result(WAIT_S)

    assert set(acknowledged) <= r.smembers("written")


@pytest.mark.slow
def test_a_locked_default_user_stays_locked():
    with Server() as server, connect(server.url) as r:
        server.reset()
        r.execute_command("ACL SETUSER ann on >secret +ping")
        r.execute_command("ACL SETUSER default off")

        server.restart()

        with connect(server.url.replace("//", "//ann:secret@")) as ann:
            assert ann.ping()
        with pytest.raises(ServerError, match="NOAUTH"):
            server.reset()


@pytest.mark.slow
def test_a_server_that_refuses_to_save_is_not_killed():
    with Server() as server, connect(server.url) as r:
        r.execute_command("ACL SETUSER default -save")
        client_id = r.client_id()

        with pytest.raises(ServerError, match="'save'"):
            server.restart()

        assert r.client_id() == client_id
        assert r.set("order", 1)
