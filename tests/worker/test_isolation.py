"""A last attempt after crashes runs beside no other job."""

from __future__ import annotations

import threading
from contextlib import contextmanager

import pytest

import felixresp.worker
from felixresp.worker import Worker, consumer, isolation, partition_keys
from tests.support.waiting import WAIT_S, until
from tests.worker.running import dead_letters, fields, left, program, running

CRASHING = """
import os, sys, time
from felixresp.worker import Worker

worker = Worker(sys.argv[1])

@worker.on("mail", at_once=4, partitions=int(sys.argv[2]))
def work(job):
    time.sleep(0.05)
    if job["n"] == "1":
        os._exit(1)
    time.sleep(0.2)

worker.run()
"""


@pytest.fixture(autouse=True)
def _short_polls(monkeypatch):
    monkeypatch.setattr(consumer, "_POLL_MS", 50)


def add_last_attempts(client, *ids, nacked=False):
    """Their fourth attempt ends at once."""
    with client.pipeline() as transaction:
        send = transaction.execute_command
        for id_ in ids:
            transaction.xadd("jobs", {"n": 1}, id_)
        transaction.xreadgroup("workers", "gone", {"jobs": ">"})
        transaction.xclaim("jobs", "workers", "gone", 0, ids, retrycount=4)
        if nacked:
            send("XNACK jobs workers FAIL IDS", len(ids), *ids)
        transaction.xgroup_delconsumer("jobs", "workers", "gone")
        transaction.execute()


def explain(client, id_):
    return fields(client.execute_command("XEXPLAIN jobs workers", id_))


@contextmanager
def busy_worker(server, client):
    """Another handler's job runs until the event is set."""
    worker, seen, may_end = Worker(server.url), [], threading.Event()
    worker.on("jobs", at_once=4)(lambda job: seen.append(job.id))

    @worker.on("long")
    def long(_job):
        seen.append("began")
        may_end.wait(WAIT_S)
        seen.append("ended")

    client.xadd("long", {"n": 1})
    with running(worker):
        try:
            until(lambda: seen)
            yield worker, seen, may_end
        finally:
            may_end.set()


def test_it_waits_for_other_jobs_with_heartbeats(server, client, monkeypatch):
    monkeypatch.setattr(felixresp.worker, "RENEW_S", 0.05)
    with busy_worker(server, client) as (_, seen, may_end):
        add_last_attempts(client, "1-0")
        client.xadd("jobs", {"n": 2}, "2-0")
        until(lambda: explain(client, "1-0")["renewed"])
        assert left(client) == (1, 1)

        may_end.set()
        until(lambda: left(client) == (0, 0))

    assert seen == ["began", "ended", "1-0", "2-0"]


@pytest.mark.parametrize("why", ["nacked", "turned off", "pause is over"])
def test_otherwise_it_runs_beside_them(server, client, monkeypatch, why):
    if why == "turned off":
        client.execute_command("XGROUP CONFIG SET jobs workers poison-isolation no")
    if why == "pause is over":
        monkeypatch.setattr(isolation, "PAUSE_MAX_S", 0.05)
    with busy_worker(server, client) as (_, seen, _):
        add_last_attempts(client, "1-0", "2-0", nacked=why == "nacked")

        until(lambda: left(client) == (0, 0))

        assert sorted(seen) == ["1-0", "2-0", "began"]


def test_a_stop_gives_it_back_with_its_attempt(server, client):
    with busy_worker(server, client) as (worker, seen, _):
        add_last_attempts(client, "1-0")
        until(lambda: explain(client, "1-0")["attempts"] == 5)

        worker.stop()

        until(lambda: explain(client, "1-0")["attempts"] == 4)
    assert (seen, dead_letters(client)) == (["began", "ended"], [])


def test_of_several_in_one_reply_it_holds_only_the_one_that_runs(
    server, client, monkeypatch
):
    poll, held = consumer.Consumer.poll, []

    async def poll_together(self, count, **options):
        """As the server replies when its period of single replies is over."""
        entries = await poll(self, count, **options)
        options["block"] = False
        while 0 < len(entries) < count and (more := await poll(self, 1, **options)):
            entries += more
        return entries

    monkeypatch.setattr(consumer.Consumer, "poll", poll_together)
    add_last_attempts(client, "1-0", "2-0", "3-0")
    worker = Worker(server.url)

    @worker.on("jobs", at_once=4)
    def work(job):
        group = fields(client.execute_command("XGROUP DESCRIBE jobs workers"))
        held.append((job.id, job.attempts, group["claimed"]))

    with running(worker):
        until(lambda: left(client) == (0, 0))

    assert held == [("1-0", 5, 1), ("2-0", 5, 1), ("3-0", 5, 1)]


@pytest.mark.slow
@pytest.mark.parametrize("partitions", [1, 4])
def test_a_job_that_ends_the_process_dies_alone(server, client, partitions):
    keys = partition_keys("mail", partitions)

    def total(name):
        send = client.execute_command
        return sum(
            fields(send("XGROUP DESCRIBE", key, "workers"))[name] for key in keys
        )

    for key in keys:
        client.xgroup_create(key, "workers", "0", mkstream=True)
        client.execute_command(
            "XGROUP CONFIG SET", key, "workers", "disconnect-grace-ms", 0
        )
    for number in range(4):
        client.xadd(keys[number % partitions], {"n": number})

    for _ in range(6):
        with program(CRASHING, server.url, str(partitions)) as process:
            until(lambda process=process: process.poll() or not total("backlog"))

    assert (total("dead-letters"), total("finished")) == (1, 3)
