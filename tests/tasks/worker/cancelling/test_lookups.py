"""A name lookup that outlives its job holds up nothing."""

from __future__ import annotations

import asyncio
import socket
import threading
from functools import partial

import pytest

from felixresp.tasks import JobFailed
from felixresp.tasks.worker.child import lookups as threads
from felixresp.tasks.worker.child.lookups import LookupThreads, is_lookup
from tests.support.waiting import WAIT_S
from tests.tasks.worker.cancelling import lookups

slow = pytest.mark.slow


@pytest.fixture
def worker(start, server):
    lookups.app.url = server.url
    yield start("--processes=1", "--concurrency=2", app=lookups.__name__)
    lookups.app.close()


def assert_process_survives(worker, task, *args):
    """The key's next job must run in the same process, after the task's timeout."""
    healthy = lookups.healthy.using(key="k")
    pid = healthy.enqueue().result(WAIT_S)

    with pytest.raises(JobFailed, match="Timeout"):
        task.using(key="k").enqueue(*args).result(WAIT_S)

    assert healthy.enqueue().result(WAIT_S) == pid
    assert "recycling" not in worker.log


@slow
@pytest.mark.parametrize("way", lookups.WAYS)
def test_a_lookup_holds_no_key(worker, way):
    assert_process_survives(worker, lookups.has_own_timeout, way)


@slow
def test_a_plain_tasks_loop_closes_without_its_lookup(worker):
    assert_process_survives(worker, lookups.has_inner_loop, "connection")


@slow
def test_lookups_do_not_count_as_stuck_threads(worker):
    assert_process_survives(worker, lookups.times_out, 10)


@slow
def test_many_lookups_hold_up_neither_other_jobs_nor_the_exit(worker, tmp_path):
    assert_process_survives(worker, lookups.has_own_timeout, "connection", 100)

    assert worker.stop() == 0
    assert (tmp_path / "exited").exists()


def test_a_function_that_does_more_than_a_lookup_is_none(monkeypatch):
    original = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_: [])

    assert is_lookup(original, ())
    assert is_lookup(partial(socket.getaddrinfo, "host"), ())
    assert not is_lookup(socket.create_connection, ())
    assert not is_lookup(partial(asyncio.run, socket.getaddrinfo), ())


def test_lookups_beyond_the_threads_wait_and_can_be_cancelled(monkeypatch):
    monkeypatch.setattr(threads, "_SPARE_THREADS", 1)
    pool, answered, calls = LookupThreads(slots=0), threading.Event(), []
    first = pool.submit(answered.wait, WAIT_S)
    cancelled, failing = pool.submit(calls.append, 1), pool.submit(int, "x")

    assert cancelled.cancel()
    answered.set()

    assert first.result(WAIT_S)
    assert isinstance(failing.exception(WAIT_S), ValueError)
    assert pool.submit(int, "2").result(WAIT_S) == 2
    assert calls == []


def test_a_thread_that_cannot_start_fails_only_its_lookup(monkeypatch):
    def refuse(_):
        raise RuntimeError

    monkeypatch.setattr(threads, "_SPARE_THREADS", 1)
    pool, calls = LookupThreads(slots=0), []

    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        with pytest.raises(RuntimeError):
            pool.submit(calls.append, 1)

    pool.submit(calls.append, 2).result(WAIT_S)
    assert calls == [2]
