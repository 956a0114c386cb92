"""Connections to PostgreSQL neither leak memory nor corrupt it."""

import asyncio
import socket
import time
from contextlib import closing, suppress

import pytest
import redis

from felixresp.storage.postgresql.connection import backoff
from felixresp.storage.postgresql.connection.connecting import Address
from felixresp.storage.postgresql.connection.io_thread import IOThread
from felixresp.storage.postgresql.connection.link import Links
from felixresp.storage.postgresql.connection.resolver import ResolvingLoop
from tests.support.cycles import no_cycles
from tests.support.postgresql import store_flags
from tests.support.server_process import HOST, ServerProcess
from tests.support.waiting import WAIT_S


def test_a_failed_call_leaves_no_cycle():
    async def fail():
        raise ConnectionRefusedError

    async def nothing():
        pass

    with closing(IOThread()) as io, no_cycles():
        with suppress(ConnectionRefusedError):
            io.call(fail(), WAIT_S)
        io.call(nothing(), WAIT_S)  # The thread has let go of the first task.


def test_a_refused_connection_leaves_no_cycle():
    async def connect():
        with pytest.raises(ConnectionRefusedError):
            await address.connect(WAIT_S, {})
        address.backoff.reset()

    with (
        socket.socket() as closed,
        asyncio.Runner(loop_factory=ResolvingLoop) as runner,
    ):
        closed.bind((HOST, 0))
        address = Address(f"postgresql://ann@{HOST}:{closed.getsockname()[1]}/jobs")
        runner.run(connect())  # Imports leave cycles.
        with no_cycles():
            runner.run(connect())


def assert_no_cycle(url, job, error=()):
    """``job`` gets a link, and is a task of its own, as on the I/O thread."""

    async def run():
        with links.temporary(WAIT_S) as link:
            (outcome,) = await asyncio.gather(job(link), return_exceptions=True)
        assert isinstance(outcome, error or str)
        links.address.backoff.reset()
        await asyncio.sleep(0)  # Its socket closes then.

    links = Links(Address(url))
    with asyncio.Runner(loop_factory=ResolvingLoop) as runner:
        runner.run(run())  # Imports leave cycles.
        with no_cycles():
            runner.run(run())


def select(link):
    return link.execute("select 1")


@pytest.mark.slow(everywhere=True)
def test_a_wrong_password_leaves_no_cycle(login):
    login.set_password("new")
    login.write_password("old")

    assert_no_cycle(login.url, select, ConnectionRefusedError)


def test_a_host_that_is_skipped_leaves_no_cycle(postgres):
    with socket.socket() as closed:
        closed.bind((HOST, 0))
        url = postgres.url.replace("@", f"@{HOST}:{closed.getsockname()[1]},")

        assert_no_cycle(url, select)


def test_a_silent_host_leaves_no_cycle():
    with socket.create_server((HOST, 0)) as silent:
        url = f"postgresql://ann@{HOST}:{silent.getsockname()[1]}/jobs"

        assert_no_cycle(url, lambda link: link.address.connect(0.02, {}), TimeoutError)


def test_a_statement_that_times_out_leaves_no_cycle(database):
    async def hang(link):
        await select(link)
        link.silence_s = 0.01
        await link.execute(f"select pg_sleep({WAIT_S})")

    assert_no_cycle(database, hang, TimeoutError)


def test_a_statement_that_gets_old_leaves_no_cycle(postgres):
    async def wait_a_day(link):
        await link.fetch("select 1")
        loop = asyncio.get_running_loop()
        loop.time = lambda: time.monotonic() + 86_400
        await asyncio.sleep(0.001)  # All earlier timers run first.
        del loop.time
        return await select(link)

    assert_no_cycle(postgres.url, wait_a_day)


def test_the_error_of_a_pause_leaves_no_cycle(monkeypatch):
    monkeypatch.setattr(backoff, "boot_seconds", iter([0, 9, 9, 9]).__next__)
    pauses = backoff.Backoff()
    with no_cycles():
        pauses.note_failure(ConnectionRefusedError(), 2)
        pauses.begin_attempt()
        pauses.note_failure(ConnectionRefusedError(), 2)
        with pytest.raises(ConnectionRefusedError):
            pauses.begin_attempt()
        pauses.reset()


def test_a_server_runs_with_the_systems_allocator(database, tmp_path, monkeypatch):
    """glibc aborts it if it fetches a row without columns."""
    monkeypatch.setattr(ServerProcess, "forks", False)
    monkeypatch.setenv("PYTHONMALLOC", "malloc")
    for starts in (1, 2):
        with (
            ServerProcess.start(tmp_path, *store_flags(database)) as server,
            redis.Redis(HOST, server.port, socket_timeout=WAIT_S) as client,
        ):
            assert client.incr("starts") == starts
            assert client.save()
            assert server.terminate() == 0
