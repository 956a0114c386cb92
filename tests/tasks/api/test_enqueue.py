"""What enqueue puts on the server: once, not early, and in the right place."""

from __future__ import annotations

import asyncio
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest
import redis
from redis.crc import key_slot

from felixresp.tasks import App, JobCancelled, JobStatus, QueueFull, connection
from felixresp.worker import partition_keys
from tests.docs.support.rules import printed
from tests.support.replies import as_dict
from tests.support.waiting import until

HOUR = timedelta(hours=1)


@pytest.fixture
def echo(app):
    @app.task(name="echo", queue="mail")
    def echo(value: int) -> int:
        return value

    return echo


def results(jobs):
    return [job.result(timeout=0) for job in jobs]


def ids(attempts):
    return [attempt.id for attempt in attempts]


def test_a_job_has_the_documented_fields(echo, client):
    job = echo.using(priority=5, key="user-7", unique="order-17").enqueue(value=17)

    ((_, fields),) = client.xrange("mail")
    assert fields == {
        "task": "echo",
        "id": job.id,
        "kwargs": '{"value":17}',
        "priority": "5",
        "key": "user-7",
        "unique": "@task:4:echo@5:order-17",
    }


@pytest.mark.parametrize("options", [{}, {"run_after": HOUR}])
def test_a_resent_batch_adds_no_second_job(app, echo, worker, monkeypatch, options):
    send, lost = app.server._send_once, set()

    def lose_each_first_reply(commands, then):
        replies = send(commands, then)
        if repr(commands) not in lost:
            lost.add(repr(commands))
            raise redis.ConnectionError
        return replies

    app.set_up("mail")
    with monkeypatch.context() as patch:
        patch.setattr("felixresp.tasks.producer.BATCH_MAX", 4)
        patch.setattr(app.server, "_send_once", lose_each_first_reply)
        jobs = app.enqueue_many(echo.using(**options).prepare(n) for n in range(10))

    assert len(lost) == 3
    assert sorted(ids(worker.run_until_empty())) == sorted(job.id for job in jobs)
    assert results(jobs) == list(range(10))


def test_an_outage_ends_in_an_error(monkeypatch):
    monkeypatch.setattr(connection, "OUTAGE_MAX_S", 0.05)
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        task = App(f"redis://127.0.0.1:{deaf.getsockname()[1]}").task(lambda: None)

        with pytest.raises(redis.ConnectionError, match="refused"):
            task.enqueue()


def test_threads_and_event_loops_share_an_app(echo, worker):
    async def enqueue_two():
        return await asyncio.gather(echo.aenqueue(1), echo.aenqueue(2))

    with ThreadPoolExecutor(8) as threads:
        pairs = list(threads.map(lambda _: asyncio.run(enqueue_two()), range(8)))
    worker.run_until_empty()

    assert [asyncio.run(second.aresult(timeout=0)) for _, second in pairs] == [2] * 8


@pytest.mark.parametrize("run_after", [HOUR, datetime.now(UTC) + 24 * HOUR])
@pytest.mark.parametrize("before", ["nothing", "flush", "another producer"])
def test_a_delayed_job_waits_whatever_became_of_its_stream(
    echo, client, run_after, before
):
    if before != "nothing":
        echo.using(run_after=run_after).enqueue(0)
        client.flushall()
    if before == "another producer":
        client.xgroup_create("mail", "workers", mkstream=True)

    echo.using(run_after=run_after).enqueue(1)

    assert client.xlen("mail") == 0
    assert client.execute_command("XSCHEDULE LEN mail") == 1


def test_a_job_that_another_producer_added_too_early_waits(echo, client, worker):
    due_ms = int((datetime.now(UTC) + HOUR).timestamp() * 1000)
    client.xadd(
        "mail", {"task": echo.name, "id": "7", "args": "[1]", "run_after": due_ms}
    )

    (attempt,) = worker.run_until_empty()

    assert (attempt.id, attempt.attempt) == ("7", 1)
    assert attempt.after_s == pytest.approx(3600, abs=600)


def test_a_delayed_job_keeps_its_id_when_it_comes_due(echo, client, worker):
    job = echo.using(run_after=timedelta(milliseconds=1)).enqueue(1)
    until(lambda: client.xlen("mail"))

    assert job.state() == "waiting"
    assert ids(worker.run_until_empty()) == [job.id]


@pytest.mark.parametrize("run_after", [-HOUR, datetime(1970, 1, 2, tzinfo=UTC)])
def test_a_time_in_the_past_means_now(echo, client, run_after):
    job = echo.using(run_after=run_after).enqueue(1)

    assert job.state() == "waiting"
    assert client.xlen("mail") == 1


@pytest.mark.parametrize(
    "options",
    [
        {"run_after": 60},
        {"run_after": datetime(2027, 1, 1)},  # noqa: DTZ001
        {"run_after": datetime(2300, 1, 1, tzinfo=UTC)},
        {"priority": 101},
        {"priority": 1.5},
    ],
)
def test_a_bad_option_is_refused_by_name(echo, options):
    with pytest.raises(ValueError, match=f"^{next(iter(options))} is"):
        echo.using(**options)


@pytest.mark.parametrize("partitions", [1, 4])
def test_a_delayed_job_is_cancelled_by_handle_or_by_id(app, echo, worker, partitions):
    app.configure_queue("mail", partitions=partitions)
    calls = [echo.using(run_after=HOUR).prepare(n) for n in range(3)]
    calls[1].message.id = "f" * 32  # From a clock that is far ahead.
    first, second, third = app.enqueue_many(calls)

    assert first.cancel()
    assert echo.get_result(second.id).cancel()
    assert not first.cancel()

    assert ids(worker.run_until_empty()) == [third.id]
    assert echo.get_result(first.id).status is JobStatus.CANCELLED
    with pytest.raises(JobCancelled):
        second.result(timeout=0)


@pytest.mark.parametrize("run_after", [None, HOUR])
def test_a_unique_job_is_its_waiting_duplicate(echo, worker, run_after):
    unique = echo.using(unique="order-17", run_after=run_after)
    jobs = [unique.enqueue(1), unique.enqueue(2)]
    worker.run_until_empty()
    jobs.append(unique.enqueue(3))
    worker.run_until_empty()

    assert results(jobs) == [1, 1, 3]


def test_a_unique_job_finds_a_twin_that_has_just_come_due(
    app, echo, client, monkeypatch
):
    unique = echo.using(unique="order-17", run_after=HOUR)
    twin, send = unique.enqueue(1), app.server.send

    def come_due_after_the_add(commands):
        replies = send(commands)
        if commands[0] == ("MULTI",):
            client.xdel("mail", replies[-1][-1])
            client.xadd("mail", {"task": "echo", "id": twin.id, "unique": "order-17"})
            client.xadd("mail", {"task": "echo", "id": "other"})
        return replies

    monkeypatch.setattr(app.server, "send", come_due_after_the_add)

    assert unique.enqueue(2).id == twin.id


@pytest.mark.parametrize("has_twin", [False, True])
def test_a_unique_job_has_a_result_if_its_entry_is_gone_at_once(
    app, echo, worker, monkeypatch, has_twin
):
    unique, send, ran = echo.using(unique="order-17"), app.server.send, []
    if has_twin:
        unique.enqueue(1)

    def finish_before_the_lookup(commands):
        if commands[0][0] == "XSCHEDULE":
            monkeypatch.undo()
            ran.extend(worker.run_until_empty())
            until(lambda: app.server.call("XLEN", "mail") == 0)
        return send(commands)

    monkeypatch.setattr(app.server, "send", finish_before_the_lookup)
    job = unique.enqueue(2)

    assert len(ran + worker.run_until_empty()) == 1 + has_twin
    assert job.result(timeout=0) == 2


def test_higher_priorities_run_first(echo, worker):
    jobs = [echo.using(priority=priority).enqueue(0) for priority in (-1, 0, 5)]

    assert ids(worker.run_until_empty()) == [job.id for job in reversed(jobs)]


def test_a_full_queue_refuses(app, echo):
    app.configure_queue("mail", max_backlog=1)
    echo.enqueue(1)

    with pytest.raises(QueueFull, match="mail"):
        echo.enqueue(2)


def test_a_queues_limits_reach_its_group(app, echo):
    app.configure_queue("mail", rate="100 1000", key_max_in_flight=5)
    echo.enqueue(1)

    reply = app.server.call("XGROUP", "CONFIG", "GET", "mail", "workers")
    assert as_dict(reply).items() >= {
        ("rate", "100 1000"),
        ("key-max-in-flight", "5"),
    }


def test_a_tests_worker_ignores_rates_and_cron(app, echo, worker):
    app.configure_queue("mail", rate="1 3600000", key_rate="1 3600000")
    app.cron("* * * * * *", queue="mail")(lambda: None)
    jobs = [echo.using(key="a").enqueue(n) for n in range(3)]

    assert ids(worker.run_until_empty()) == [job.id for job in jobs]
    assert app.server.call("XCRON", "LIST", "mail") == []


@pytest.mark.parametrize("queue", ["mail", "{shop}:mail", "a{b"])
def test_all_keys_of_a_queue_share_a_slot(app, client, worker, queue):
    app.task(queue=queue)(lambda: None).enqueue()
    worker.run_until_empty()

    first, second = (key_slot(key.encode()) for key in client.scan_iter())
    assert first == second


def test_jobs_of_one_key_stay_in_one_partition(app, echo, client, worker):
    app.configure_queue("mail", partitions=4)
    calls = [echo.using(key=f"user-{n % 20}").prepare(n) for n in range(60)]
    jobs = app.enqueue_many(calls)

    keys = [
        {fields["key"] for _, fields in client.xrange(stream)}
        for stream in partition_keys("mail", 4)
    ]
    worker.run_until_empty()

    assert all(keys)
    assert sum(map(len, keys)) == 20
    assert [echo.get_result(job.id).return_value for job in jobs] == list(range(60))


def test_a_producer_needs_only_xadd_once_the_queue_exists(app, echo, client, server):
    app.set_up("mail")
    client.execute_command("ACL SETUSER producer on >secret %W~mail +xadd")
    app.url = server.url.replace("//", "//producer:secret@")

    echo.enqueue(1)

    assert client.xlen("mail") == 1


def test_cron_schedules_follow_the_code(app, client, server):
    def crons():
        listed = map(as_dict, app.server.call("XCRON", "LIST", "default"))
        return [(cron["line"], cron["tz"], cron["fields"]) for cron in listed]

    app.cron("0 3 * * *", tz="Europe/Berlin", name="report")(lambda: None)
    client.execute_command(
        "XCRON", "SET", "default", "own", "0 1 * * *", "FIELDS", "a", "b"
    )
    own = "0 1 * * *", "UTC", ["a", "b"]
    app.set_up("default")
    assert crons() == [own, ("0 3 * * *", "Europe/Berlin", ["task", "report"])]

    newer = App(server.url)
    newer.cron("0 4 * * *")(newer.task(name="report", priority=5)(lambda: None))
    newer.set_up("default")
    newer.close()
    assert crons() == [own, ("0 4 * * *", "UTC", ["task", "report", "priority", "5"])]


def test_a_cron_job_runs(app, client, worker):
    app.cron("* * * * * *", name="tick", partitions=2)(lambda: None)
    app.set_up("default")
    first, second = partition_keys("default", 2)
    until(lambda: client.xlen(first))
    app.queue("default").crons.clear()
    app.set_up("default")

    assert client.xlen(second) == 0
    assert {(run.task, run.outcome) for run in worker.run_until_empty()} == {
        ("tick", "done")
    }


@pytest.mark.slow
def test_a_script_names_its_tasks_as_the_worker_will_and_loads_no_server(tmp_path):
    (tmp_path / "shop.py").write_text(
        "import sys\n"
        "from felixresp.tasks import App\n"
        "def send(): ...\n"
        "print(App().task(send).name, *(name.split('.')[1] for name in sys.modules"
        " if name.startswith('felixresp.')))"
    )

    done = subprocess.run(
        [sys.executable, tmp_path / "shop.py"],
        capture_output=True,
        text=True,
        check=True,
        timeout=120,
    )

    name, *loaded = done.stdout.split()
    assert name == "shop.send"
    shared = {"job_format", "redaction", "slots", "system"}
    assert set(loaded) == {"tasks", "worker", "client", *shared}


def test_the_manuals_permissions_suffice(app, echo, client, server, worker):
    printed("task-worker").create(client, name="worker")
    app.url = server.url.replace("//", "//worker:secret@")
    app.cron("0 3 * * *", queue="mail")(lambda: None)

    app.set_up("mail")
    job, other = (echo.using(run_after=HOUR, unique=n).enqueue(1) for n in "ab")
    assert other.cancel()
    worker.run_until_empty()

    assert job.result(timeout=0) == 1
