"""Connections to PostgreSQL neither leak memory nor corrupt it."""

import asyncio
import socket
from contextlib import closing, suppress

import pytest
import redis

from felixresp.storage.postgresql.connection import backoff
from felixresp.storage.postgresql.connection.connecting import Address
from felixresp.storage.postgresql.connection.io_thread import IOThread
from felixresp.system.base_loop import BaseLoop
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

    with socket.socket() as closed, asyncio.Runner(loop_factory=BaseLoop) as runner:
        closed.bind((HOST, 0))
        address = Address(f"postgresql://ann@{HOST}:{closed.getsockname()[1]}/jobs")
        runner.run(connect())  # Imports leave cycles.
        with no_cycles():
            runner.run(connect())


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
