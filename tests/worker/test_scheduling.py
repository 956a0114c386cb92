"""felixresp.worker on groups with keys, priorities and rates."""

from __future__ import annotations

import threading
from collections import defaultdict

import pytest

from felixresp.worker import Worker
from tests.support.waiting import WAIT_S, until
from tests.worker.running import dead_letters, fields, left, running


def configure(client, *settings):
    client.execute_command("XGROUP CONFIG SET jobs workers", *settings)


def test_each_key_runs_in_order_through_retries_while_keys_overlap(server, client):
    configure(client, "key-field", "key", "rate", "8 20", "key-rate", "3 10")
    worker, events = Worker(server.url), defaultdict(list)
    together = threading.Barrier(3, timeout=WAIT_S)

    @worker.on("jobs", at_once=5, give_up_on=ValueError)
    def work(job):
        number = int(job["n"])
        events[job["key"]].append(number)
        if number == 0:
            together.wait()
        events[job["key"]].append(number)
        if number == 2:
            raise ValueError
        if number == 1 and job.attempts < 3:
            raise OSError

    for key in "abc":
        for number in range(5):
            client.xadd("jobs", {"key": key, "n": number})
    with running(worker):
        until(lambda: left(client) == (0, 0))

    begun_and_ended = [n for n in (0, 1, 1, 1, 2, 3, 4) for _ in range(2)]
    assert events == dict.fromkeys("abc", begun_and_ended)
    assert len(dead_letters(client)) == 3


def test_an_urgent_job_overtakes_since_nothing_is_prefetched(server, client):
    configure(client, "priority-field", "rank")
    worker, ranks = Worker(server.url), []

    @worker.on("jobs")
    def work(job):
        ranks.append(job["rank"])
        if len(ranks) == 1:
            client.xadd("jobs", {"rank": 9})
        elif len(ranks) == 4:
            worker.stop()

    for rank in (-1, 1, 1):
        client.xadd("jobs", {"rank": rank})
    worker.run()

    assert ranks == ["1", "9", "1", "-1"]


def test_a_shutdown_hands_the_key_on_without_using_an_attempt(server, client):
    """The first worker's idle slot polls while the ack opens the key."""
    configure(client, "key-field", "key")
    seen = []
    for number in range(3):
        client.xadd("jobs", {"key": "a", "n": number})

    for _ in range(3):
        worker = Worker(server.url)

        @worker.on("jobs", at_once=2)
        def work(job, worker=worker):
            seen.append((job["n"], job.attempts))
            worker.stop()

        worker.run()

    assert seen == [("0", 1), ("1", 1), ("2", 1)]
    assert left(client) == (0, 0)


@pytest.mark.parametrize("is_held", [False, True])
def test_a_handler_may_settle_its_job_itself(is_held, server, client):
    worker = Worker(server.url)

    @worker.on("jobs")
    def work(job):
        worker.stop()
        if is_held:
            nack = "XNACK jobs workers FAIL IDS 1", job.receipt, "DELAY", 600_000
            client.execute_command(*nack)
            raise OSError
        client.execute_command("XACKADD jobs workers", job.id, "next", "a", 1)

    id_ = client.xadd("jobs", {"a": 1})
    worker.run()

    state = fields(client.execute_command("XEXPLAIN jobs workers", id_))["state"]
    assert (state, client.xlen("next")) == (
        ("delayed", 0) if is_held else ("finished", 1)
    )
