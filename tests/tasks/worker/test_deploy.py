"""Real workers of two releases. tests/tasks/deploy has the cases."""

import pytest

from felixresp.client.partitions import partition_keys
from felixresp.tasks import App
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker import releases

pytestmark = pytest.mark.slow
MODULE = releases.__name__


def test_a_rollback_after_sigkill_leaves_no_job_schedule_or_limit(start, app, server):
    call, first = app.server.call, partition_keys("default", 2)[0]
    new = start(app=f"{MODULE}:new")
    until(lambda: call("XCRON", "LIST", first))
    assert app.task(releases.one).enqueue().result(WAIT_S) == 1
    new.process.kill()
    new.process.wait()
    partitioned = App(server.url)
    job = partitioned.task(partitions=2)(releases.one).enqueue()
    partitioned.close()

    old = start(app=f"{MODULE}:old")

    assert app.tasks[job.task.name].get_result(job.id).result(WAIT_S) == 1
    rate = "XGROUP", "CONFIG", "GET", "default", "workers", "rate"
    until(lambda: call(*rate)[1] == "none" and not call("XCRON", "LIST", first))
    assert old.stop() == 0


def test_a_worker_does_not_start_on_a_queue_of_celery(start, client):
    client.sadd("_kombu.binding.default", "default\x06\x16\x06\x16default")

    worker = start(app=f"{MODULE}:old")

    assert worker.process.wait(WAIT_S) == 1
    assert "default is a Celery queue" in worker.log
    assert client.lpush("default", "{}") == 1
