"""Acks share a request with the next poll."""

import threading

import pytest

from felixresp.worker import Worker
from felixresp.worker import client as connections
from tests.storage.postgresql.proxy import Proxy
from tests.support.server_process import HOST
from tests.support.waiting import WAIT_S, until
from tests.worker.running import dead_letters, left, running
from tests.worker.test_own_nacks import LATER, expire_claim, state


@pytest.fixture(autouse=True)
def _short_waits(monkeypatch):
    monkeypatch.setattr(connections, "_RETRY_S", 0.02)
    monkeypatch.setattr("felixresp.worker.consumer._POLL_MS", 50)


def add(client, count):
    return [client.xadd("jobs", {"n": number}) for number in range(count)]


def drain(worker, client):
    with running(worker):
        until(lambda: left(client) == (0, 0))


def test_in_a_backlog_a_job_takes_one_request(server, client):
    requests = []

    def note(data, from_server):
        if not from_server:
            requests.append((b"XACK" in data, b"XPOLL" in data))

    add(client, 50)
    with Proxy(server.port, note) as proxy:
        worker = Worker(f"redis://{HOST}:{proxy.port}")
        worker.on("jobs")(lambda _: None)
        drain(worker, client)

    assert [has_poll for has_ack, has_poll in requests if has_ack] == [True] * 50


@pytest.mark.parametrize("at_once", [1, 4])
def test_a_stream_has_no_more_claims_than_slots(server, client, at_once):
    worker, claimed = Worker(server.url), []
    worker.on("jobs", at_once=at_once)(lambda _: claimed.append(left(client)[0]))
    add(client, 100)

    drain(worker, client)

    assert (len(claimed), max(claimed)) == (100, at_once)


def test_a_long_job_holds_up_no_other_job_of_its_poll(server, client):
    worker, may_end = Worker(server.url), threading.Event()
    worker.on("jobs", at_once=2)(lambda job: job["n"] == "0" and may_end.wait(WAIT_S))
    add(client, 20)

    with running(worker):
        until(lambda: left(client) == (1, 0))
        may_end.set()


def test_plain_handlers_of_one_poll_may_wait_for_each_other(server, client):
    worker, together = Worker(server.url), threading.Barrier(8, timeout=WAIT_S)
    attempts = []

    @worker.on("jobs", at_once=8)
    def work(job):
        together.wait()
        attempts.append(job.attempts)

    add(client, 80)
    drain(worker, client)

    assert attempts == [1] * 80


@pytest.mark.parametrize("fault", ["lost request", "lost reply", "refused ack"])
def test_a_failed_ack_costs_no_job_an_attempt(server, client, monkeypatch, fault):
    """With one attempt, a job whose claim were left to expire would not run at all."""
    client.execute_command("XGROUP CONFIG SET jobs workers max-attempts 1")
    round_trip, faults = connections._round_trip, [fault] * 2

    async def unreliable(link, commands):
        if not (faults and [one[0] for one in commands] == ["XACK", "XPOLL"]):
            return await round_trip(link, commands)
        faults.pop()
        if fault == "refused ack":
            refusal = connections.ResponseError("TRYAGAIN The shard is moving")
            return [refusal, *await round_trip(link, commands[1:])]
        if fault == "lost reply":
            await round_trip(link, commands)
        raise ConnectionResetError

    monkeypatch.setattr(connections, "_round_trip", unreliable)
    worker, seen = Worker(server.url), []
    worker.on("jobs")(lambda job: seen.append((job.id, job.attempts)))
    ids = add(client, 6)

    drain(worker, client)

    assert seen == [(id_, 1) for id_ in ids]
    assert (faults, dead_letters(client)) == ([], [])


def test_a_job_that_outlasts_its_claim_does_not_come_again_with_the_poll(
    server, client
):
    worker, seen = Worker(server.url), []

    @worker.on("jobs")
    def work(job):
        seen.append(job.id)
        if len(seen) == 2:
            expire_claim(client, job)

    ids = add(client, 4)
    drain(worker, client)

    assert seen == ids


def test_each_job_of_one_request_keeps_its_own_outcome(server, client, monkeypatch):
    monkeypatch.setattr("felixresp.worker.handlers._TOGETHER_S", WAIT_S)
    client.execute_command("XGROUP CONFIG SET jobs workers backoff", "fixed 600000")
    worker = Worker(server.url)

    @worker.on("jobs", at_once=5, give_up_on=KeyError)
    def work(job):
        worker.stop()
        match job["n"]:
            case "1":
                expire_claim(client, job)
            case "2":
                client.execute_command(
                    f"XNACK jobs workers FAIL IDS 1 {job.id} {LATER}"
                )
            case "3":
                raise OSError
            case "4":
                raise KeyError

    ids = add(client, 5)
    with running(worker) as ended:
        ended.result(WAIT_S)

    states = [state(client, id_) for id_ in ids]
    assert states == ["finished", "finished", "delayed", "delayed", "dead"]
