"""A password that changes under a running server is named, and its file mends that."""

from contextlib import suppress
from unittest.mock import Mock

import pytest
from redis import Redis, ResponseError

from felixresp.storage.postgresql.connection import backoff
from felixresp.storage.postgresql.connection.connecting import Address, LoginFailed
from felixresp.storage.postgresql.connection.link import Links
from tests.support import fork_server
from tests.support.postgresql import DISCONNECT_OTHERS, execute, query, store_flags
from tests.support.server_process import ServerProcess
from tests.support.waiting import until

# For heartbeats, reads, settings and commits.
COMMITS_CONNECTED = """select count(*) >= 4 from pg_stat_activity
    where usename = current_database() and now() - backend_start > '0.3 s'"""


@pytest.fixture
def server(login, tmp_path):
    login.set_password("old")
    login.write_password("old")
    with ServerProcess.start(tmp_path, *store_flags(login.url)) as server:
        yield server


@pytest.mark.slow
def test_checkpoints_that_fail_are_reported_until_the_file_is_right(login, server):
    with Redis(port=server.port) as client:
        until(lambda: query(login.admin_url, COMMITS_CONNECTED) == [(True,)])
        login.set_password("new")
        for _ in range(2):
            with pytest.raises(ResponseError, match="password authentication failed"):
                client.save()

        assert client.set("job", 1)
        assert client.info()["rdb_last_bgsave_status"] == "err"
        assert client.info()["aof_last_write_status"] == "ok"
        queues = fork_server.run("queues", "--url", server.url)
        assert queues.returncode == 3
        assert "password authentication failed" in " ".join(queues.stdout.split())

        login.write_password("new")

        until(lambda: server.logged("checkpoints succeed again"))
        assert server.logged("checkpoints fail", str(login.file)) == 1
        assert client.info()["rdb_last_bgsave_status"] == "ok"
        assert fork_server.run("queues", "--url", server.url).returncode == 0


@pytest.mark.slow
def test_an_outage_gets_its_real_cause_after_its_first(guarded, login, server):
    login.set_password("new")
    execute(login.admin_url, DISCONNECT_OTHERS)

    cause = "does not answer", "password authentication failed"
    until(lambda: server.logged(*cause))
    guarded.stop("immediate")
    try:
        until(lambda: server.logged("does not answer", "ConnectionRefusedError"))
        before = server.logged(*cause)
    finally:
        guarded.start()
    until(lambda: server.logged(*cause) > before)
    login.write_password("new")

    until(lambda: server.logged("PostgreSQL answers again"))


def test_a_link_that_notices_late_does_not_hide_the_cause(caplog):
    links, refusal = Links(Address("postgresql://db/jobs")), LoginFailed("password")
    closed, reset = ConnectionError("closed"), ConnectionResetError("reset")

    for error in (closed, closed, reset, closed):
        links.note_failure(Mock(), error)
        links.note_refusal(refusal)
        links.note_failure(Mock(), refusal)

    assert [line.args[0] for line in caplog.records] == [
        closed,
        refusal,
        reset,
        refusal,
    ]


def test_attempts_back_off_to_their_limit_and_start_over(monkeypatch):
    pauses, attempts = backoff.Backoff(), []
    for tick in range(600):
        monkeypatch.setattr(backoff, "boot_seconds", lambda tick=tick: tick / 8)
        with suppress(ConnectionRefusedError):
            pauses.begin_attempt()
            attempts.append(tick / 8)
            pauses.note_failure(ConnectionRefusedError(), 2)

    assert attempts[:3] == [0, 0.125, 0.25]
    assert attempts[-1] - attempts[-2] == 2
    pauses.reset()
    pauses.begin_attempt()
