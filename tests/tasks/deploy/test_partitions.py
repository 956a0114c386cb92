"""Jobs outside the partitions that the worker's code declares."""

from datetime import timedelta

import pytest

from felixresp.client.partitions import partition_keys
from tests.tasks.deploy.conftest import declare


@pytest.mark.parametrize(
    ("producer", "worker"),
    [(1, 4), (4, 1), (16, 4), pytest.param(256, 2, marks=pytest.mark.slow)],
)
@pytest.mark.parametrize("delay", [None, timedelta(hours=1)])
def test_every_worker_serves_a_stream_with_jobs(fleet, app, producer, worker, delay):
    workers = [fleet.start(partitions=worker) for _ in range(2)]
    task = app.task(queue="mail", partitions=producer)(lambda: None)
    jobs = [task.using(key=key, run_after=delay).enqueue() for key in "abcdef"]
    strays = {job._place[0] for job in jobs} - set(partition_keys("mail", worker))

    fleet.wait(2)

    assert strays
    assert [sorted(one.served) for one in workers] == [sorted(strays)] * 2


def test_an_empty_former_partition_is_not_polled(fleet):
    fleet.kill(fleet.start(partitions=4))
    worker = fleet.start()

    fleet.wait(2)

    assert worker.served == []


def test_only_jobs_are_taken_from_the_plain_name(fleet, client):
    client.xadd("mail", {"event": "sent"})
    worker = fleet.start(partitions=4)
    fleet.wait(2)
    assert (worker.served, client.xinfo_groups("mail")) == ([], [])

    client.delete("mail")
    client.lpush("mail", "a job of Celery")
    fleet.wait(2)
    assert worker.served == []

    client.delete("mail")
    client.xadd("mail", {"task": "send"})
    fleet.wait(2)
    assert worker.served == ["mail"]


def test_a_job_is_found_by_a_program_with_other_partitions(fleet, app):
    fleet.start(partitions=4)
    fleet.wait(2)
    task = app.task(name="send", queue="mail", partitions=4)(lambda: None)
    job = task.using(run_after=timedelta(hours=1)).enqueue()
    unaware = declare(fleet.url)
    same = unaware.task(name="send", queue="mail")(lambda: None)

    assert same.get_result(job.id).cancel()
    assert same.get_result(job.id).status == "CANCELLED"
    unaware.close()
