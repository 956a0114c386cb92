"""Cancelling all jobs of one key."""

from __future__ import annotations

from datetime import timedelta

import pytest

from felixresp.job_format import result_key
from felixresp.tasks import ChildFailed, KeyStatus, Retry, current_job
from felixresp.tasks.key import cancel

HOUR = timedelta(hours=1)


@pytest.fixture(autouse=True)
def _small_batches(monkeypatch):
    monkeypatch.setattr(cancel, "_BATCH", 2)


def take(app, job, mode="", *options):
    """Claim the job, which is next, and nack it in that mode."""
    stream, entry_id = job._place
    assert app.server.call("XPOLL", stream, "workers", "w", "COUNT", 1)
    if mode:
        nack = "XNACK", stream, "workers", mode, "IDS", 1, entry_id, *options
        assert app.server.call(*nack)


def after_each_trip(app, monkeypatch, look):
    """Return a list that gets a result of ``look`` after each of the app's requests."""
    real, seen = app.server.send, []

    def send(commands):
        replies = real(commands)
        seen.append(look())
        return replies

    monkeypatch.setattr(app.server, "send", send)
    return seen


def test_running_jobs_dead_letters_and_other_keys_stay(app, send):
    key, own = app.key("mail", "c7"), send.using(key="c7")
    key.limit(in_flight=9)
    jobs = [own.enqueue(n) for n in range(9)]
    take(app, jobs[0], "FATAL")
    take(app, jobs[1])
    take(app, jobs[2], "FAIL", "DELAY", 3_600_000)
    take(app, jobs[3], "SILENT", "DELAY", 3_600_000, "SUSPEND")
    jobs += [own.using(run_after=HOUR).enqueue(n) for n in range(5)]
    jobs += [send.using(key="c70", run_after=at).enqueue(0) for at in (None, HOUR)]
    assert key.status() == KeyStatus(waiting=5, running=1, retrying=1, suspended=1)

    assert [key.cancel(), key.cancel()] == [12, 0]

    states = [job.state() for job in jobs]
    assert states == ["dead", "running", *["cancelled"] * 12, "waiting", "scheduled"]


@pytest.mark.parametrize("position", [0, 6], ids=["oldest", "newest"])
def test_no_job_starts_in_place_of_the_holder(app, client, send, monkeypatch, position):
    jobs = [
        send.using(key="c7", priority=int(n == position)).enqueue(n) for n in range(7)
    ]
    take(app, jobs[position], "FAIL", "DELAY", 3_600_000)
    poll = "XPOLL", jobs[0]._place[0], "workers", "w"
    polled = after_each_trip(app, monkeypatch, lambda: client.execute_command(*poll))

    assert app.key("mail", "c7").cancel() == 7
    assert not any(polled)


def test_the_jobs_that_are_left_never_have_a_gap(app, client, send, monkeypatch):
    jobs = [send.using(key="c7").enqueue(n) for n in range(7)]
    stream, _ = jobs[0]._place
    entries = client.xrange(stream)
    seen = after_each_trip(app, monkeypatch, lambda: client.xrange(stream))

    assert app.key("mail", "c7").cancel() == 7
    assert all(left == entries[: len(left)] for left in seen)


def test_results_and_names_are_as_after_a_single_cancel(app, client):
    tasks = [
        app.task(name=f"t{n}", result_ttl=n * HOUR)(lambda: None).using(key="c7")
        for n in (0, 2, 3, 4)
    ]
    jobs = [task.enqueue() for task in tasks]
    del app.tasks["t4"]  # This program has not imported it.
    named = tasks[1].using(once="a").enqueue()
    unique = tasks[1].using(unique="a").enqueue()

    assert app.key("default", "c7").cancel() == 6

    ttls = [client.ttl(result_key("default", job.id)) for job in jobs]
    assert [round(ttl / 3600) for ttl in ttls] == [0, 2, 3, 1]
    assert tasks[1].find("a").state() == "cancelled"
    assert named.free_name()
    assert tasks[1].using(unique="a").enqueue().id != unique.id


@pytest.fixture
def flow(app, send):
    """A workflow that waits for three children of the paused key c7."""
    app.key("mail", "c7").pause()

    @app.task(name="flow")
    def flow() -> str:
        try:
            calls = [send.using(key="c7").prepare(n) for n in range(3)]
            current_job().gather("send", calls)
        except ChildFailed:
            return "undone"
        return "sent"

    return flow


def test_a_workflow_takes_its_children_and_steps_along(app, client, worker, flow):
    flow.using(key="owner").enqueue()
    worker.run_until_empty()

    assert app.key("default", "owner").cancel() == 1

    assert app.key("mail", "c7").status() == KeyStatus(is_paused=True)
    assert client.keys("*:steps*") == []


@pytest.mark.parametrize("parents_max", [1, 10])
def test_a_parent_is_woken(app, worker, flow, monkeypatch, parents_max):
    monkeypatch.setattr(cancel, "_PARENTS_MAX", parents_max)
    job = flow.enqueue()
    worker.run_until_empty()

    assert app.key("mail", "c7").cancel() == 3

    assert job.state() == "waiting"
    worker.run_until_empty()
    assert job.result(0) == "undone"


@pytest.mark.parametrize("counts", [True, False])
def test_a_task_cancels_a_retry_of_the_test_worker(app, worker, counts):
    @app.task
    def fail():
        raise Retry(2 * HOUR, counts=counts)

    failing = fail.using(key="c7").enqueue()
    forget = app.task(app.key("default", "c7").cancel, name="forget")
    job = forget.using(run_after=HOUR).enqueue()
    worker.run_until_empty(limit=5)

    assert (job.result(0), failing.state()) == (1, "cancelled")


def test_without_results_it_works_in_a_full_memory(app, send, client):
    for number in range(5):
        send.using(key="c7").enqueue(number)
    client.config_set("maxmemory", 1)
    try:
        assert app.key("mail", "c7").cancel(result_ttl=0) == 5
    finally:
        client.config_set("maxmemory", 0)

    assert app.key("mail", "c7").status() == KeyStatus()
    assert client.keys("*:result:*") == []
