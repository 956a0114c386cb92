"""The worker logs a job without a timeout that has run for ``overdue-ms``."""

from __future__ import annotations

import asyncio
import re
from types import SimpleNamespace

import pytest
from redis.exceptions import NoPermissionError, TimeoutError  # noqa: A004

from felixresp.tasks.worker.ipc import Assignment
from felixresp.tasks.worker.long_runs import LongRuns
from tests.support.waiting import until
from tests.tasks.worker import hanging

OFTEN = "from felixresp.tasks.worker import long_runs; long_runs.CHECK_S = 0.1"
LINE = r"{} attempt 1 has run for \d+ s: if it hangs, kill it, .*\n(?:  .*\n)*"


@pytest.fixture
def worker(start, server, client):
    """An operator has lowered the limit on the server."""
    hanging.app.url = server.url
    hanging.app.set_up("default")
    client.execute_command("XGROUP CONFIG SET default workers overdue-ms 1500")
    yield start(app="tests.tasks.worker.hanging:app", before=OFTEN)
    hanging.app.close()


def line_of(worker, job):
    until(lambda: re.search(LINE.format(job.id), worker.log))
    return re.search(LINE.format(job.id), worker.log)[0]


@pytest.mark.slow
def test_the_line_says_where_each_job_without_a_timeout_is(worker):
    quiet = [hanging.timed, hanging.timed_async, hanging.sleeping]
    quiet = [task.enqueue() for task in quiet]
    places = {
        hanging.plain.enqueue("secret"): "in ask_the_bank",
        hanging.awaiting.enqueue("secret"): "in await_the_bank",
        hanging.hidden.enqueue("secret"): "in await_the_bank",
    }
    for job, place in places.items():
        assert place in line_of(worker, job)

    assert "in ask_the_bank" in line_of(worker, hanging.blocking.enqueue("secret"))
    assert "secret" not in worker.log
    assert not any(re.search(LINE.format(job.id), worker.log) for job in quiet)


@pytest.mark.slow
def test_a_job_that_holds_the_gil_is_logged_too(worker):
    job = hanging.frozen.enqueue()

    assert line_of(worker, job).endswith("A call into C is holding the GIL.\n")


def logged_at(replies):
    """Check a job at each of these times, with the server's reply at that time."""
    job = Assignment(SimpleNamespace(stream="s", task="t", job_id="1", attempt=1))
    asked = []
    process = SimpleNamespace(ask_for_stack=asked.append)
    pool = SimpleNamespace(untimed_runs=lambda _: [(process, job, pool.took_s)])

    async def send_once(_):
        reply = replies[pool.took_s]
        if isinstance(reply, TimeoutError):
            raise reply
        return [reply if isinstance(reply, Exception) else ["overdue-ms", str(reply)]]

    long_runs = LongRuns(pool, SimpleNamespace(send_once=send_once))
    for took_s in replies:
        pool.took_s = took_s
        asyncio.run(long_runs.check())
    return [run.took_s for run in asked]


def test_a_job_is_logged_again_when_its_run_has_doubled():
    assert logged_at(dict.fromkeys(range(5, 100, 5), 10_000)) == [10, 20, 40, 80]


def test_the_limit_may_be_off_and_change_while_the_job_runs():
    assert logged_at({1000: 0, 2000: 3_000_000, 2005: 1000, 5000: 0}) == [2005]


@pytest.mark.parametrize("error", [NoPermissionError(), TimeoutError()])
def test_without_an_answer_the_last_limit_holds_or_else_the_default(error):
    assert logged_at({5: 10_000, 10: error}) == [10]
    assert logged_at({595: error, 600: error}) == [600]
