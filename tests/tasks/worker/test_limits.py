"""Rates and the breaker, under a worker that gives jobs back or gives them up."""

from __future__ import annotations

import pytest

from tests.support.replies import as_dict
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker import sample

pytestmark = pytest.mark.slow


def configure(client, *settings):
    sample.app.set_up("default")
    client.execute_command("XGROUP CONFIG SET default workers", *settings)


def blocked_by():
    reply = sample.app.server.call("XGROUP", "DESCRIBE", "default", "workers")
    return as_dict(reply)["blocked-by"]


def test_a_job_that_is_given_back_unstarted_keeps_its_rate(start, client, tmp_path):
    before = "import felixresp.worker.consumer as c; c._POLL_MS = 8000"
    worker = start("--concurrency=1", before=before)
    configure(client, "rate", "1 3600000")
    until(lambda: client.info("clients")["blocked_clients"] == 5)
    sample.wait_for.using(queue="wide").enqueue("a")
    worker.pids("a.began")

    job = sample.add.enqueue(1, 2)  # The blocked poll gets it, and has no slot.
    until(lambda: not blocked_by())
    (tmp_path / "a").touch()

    assert job.result(WAIT_S) == 3
    assert blocked_by() == ["rate"]


def test_a_job_that_a_shutdown_interrupts_has_used_its_rate(start, client):
    worker = start("--drain-timeout=0", "--queues=default")
    configure(client, "rate", "1 3600000")
    job = sample.wait_for.enqueue("a")
    worker.pids("a.began")
    assert worker.stop() == 0

    assert f"{job.id} attempt 1 was interrupted by the shutdown" in worker.log
    assert blocked_by() == ["rate"]
    configure(client, "rate", "none")
    ((_, _, info),) = sample.app.server.call("XPOLL", "default", "workers", "next")
    assert as_dict(info)["attempts"] == 1


def test_last_attempts_open_the_breaker(start, client):
    start("--concurrency=1", "--queues=default")
    configure(client, "breaker", "2 3600000")
    sample.app.enqueue_many(sample.hang_in_await.prepare() for _ in range(5))

    until(lambda: blocked_by() == ["breaker"])

    assert client.execute_command("XDLQ LEN default workers") < 5
