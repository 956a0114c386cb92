"""Handlers that nack their own job, or that outlast their claim."""

from __future__ import annotations

import threading

import pytest

from felixresp.worker import Worker
from tests.support.waiting import WAIT_S, until
from tests.worker.running import fields, left, running

LATER = "DELAY 600000"


def state(client, id_):
    return fields(client.execute_command("XEXPLAIN jobs workers", id_))["state"]


def run_once(server, client, handler, *, is_async=False):
    """Run the handler for one job, and return the job's ID."""
    worker = Worker(server.url)

    def work(job):
        worker.stop()
        handler(job)

    async def async_work(job):
        work(job)

    worker.on("jobs")(async_work if is_async else work)
    id_ = client.xadd("jobs", {"a": 1})
    with running(worker) as ended:
        ended.result(WAIT_S)
    return id_


def expire_claim(client, job):
    (claim,) = client.xpending_range("jobs", "workers", job.id, job.id, 1)
    holder = "CONSUMER", claim["consumer"]
    client.execute_command("XEXTEND jobs workers 1 IDS 1", job.id, *holder)
    until(lambda: state(client, job.id) != "claimed")


@pytest.mark.parametrize("by", ["receipt", "id"])
@pytest.mark.parametrize(
    ("words", "setting", "expected"),
    [
        (f"FAIL IDS 1 %s {LATER}", "max-attempts 5", "delayed"),
        ("FAIL IDS 1 %s", "max-attempts 5", "owed"),
        (f"FAIL IDS 1 %s {LATER}", "max-attempts 1", "dead"),
        ("FATAL IDS 1 %s", "max-attempts 5", "dead"),
        ("SILENT IDS 1 %s", "max-attempts 5", "owed"),
        (f"SILENT IDS 1 %s {LATER}", "max-attempts 5", "delayed"),
        (f"SILENT IDS 1 %s {LATER} REASON a SUSPEND", "max-attempts 5", "suspended"),
    ],
)
def test_a_nack_holds_when_the_handler_returns(
    server, client, words, setting, expected, by
):
    client.execute_command(f"XGROUP CONFIG SET jobs workers {setting}")

    def nack(job):
        client.execute_command("XNACK jobs workers " + words % getattr(job, by))

    for is_async in False, True:
        id_ = run_once(server, client, nack, is_async=is_async)
        assert state(client, id_) == expected
        client.xack("jobs", "workers", id_)


def test_a_handler_does_not_ack_the_retry_that_already_runs(server, client):
    worker, has_retried = Worker(server.url), threading.Event()
    attempts, next_has_run = [], threading.Event()

    @worker.on("jobs", at_once=2)
    def work(job):
        if "next" in job:  # It starts when the first attempt has freed its slot.
            next_has_run.set()
            return
        attempts.append(job.attempts)
        if job.attempts == 1:
            client.execute_command("XNACK jobs workers FAIL IDS 1", job.id)
            has_retried.wait(WAIT_S)
        elif job.attempts == 2:
            has_retried.set()
            client.xadd("jobs", {"next": 1})
            next_has_run.wait(WAIT_S)
            raise OSError

    client.xadd("jobs", {"a": 1})
    with running(worker):
        until(lambda: left(client) == (0, 0) and next_has_run.is_set())

    assert attempts == [1, 2, 3]


def test_a_nack_after_the_claim_has_expired_loses_no_job(server, client):
    def nack_late(job):
        expire_claim(client, job)
        client.execute_command(f"XNACK jobs workers FAIL IDS 1 {job.receipt} {LATER}")

    assert state(client, run_once(server, client, nack_late)) == "owed"


@pytest.mark.parametrize("max_attempts", [1, 5])
def test_a_job_that_outlasts_its_claim_is_acknowledged(server, client, max_attempts):
    client.execute_command("XGROUP CONFIG SET jobs workers max-attempts", max_attempts)

    id_ = run_once(server, client, lambda job: expire_claim(client, job))

    assert state(client, id_) == "finished"


def test_a_handler_may_delete_its_stream(server, client):
    run_once(server, client, lambda _: client.delete("jobs"))
