"""A task queue with partitions, its worker and its tools, through a real router."""

from __future__ import annotations

from datetime import timedelta

import pytest

from felixresp.worker import partition_keys
from tests.router.fanout.partitioned import add, app, fail
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker.conftest import Command
from tests.web.reader import Reader

STREAMS = partition_keys("default", 8)


@pytest.fixture
def worker(node, client, tmp_path):  # noqa: ARG001
    app.url = node.url
    words = "tests.router.fanout.partitioned:app", "--processes=1"
    command = Command(tmp_path, node.url, words)
    yield command
    command.process.kill()
    command.process.wait()
    app.close()


@pytest.mark.slow
def test_a_queue_with_partitions_runs_over_all_shards(node, client, worker, tool):
    def at_each(*words):
        return client.call_many([(*words[:2], key, *words[2:]) for key in STREAMS])

    jobs = app.enqueue_many(add.using(key=str(n)).prepare(n, 1) for n in range(40))
    soon = add.using(run_after=timedelta(milliseconds=50)).enqueue(1, 2)
    late = add.using(run_after=timedelta(days=1)).enqueue(3, 4)
    failed = fail.enqueue()

    assert [job.result(WAIT_S) for job in jobs] == list(range(1, 41))
    assert add.get_result(soon.id).result(WAIT_S) == 3
    until(lambda: any(at_each("XCRON", "LIST")))
    assert sum(map(len, at_each("XCRON", "LIST"))) == 1
    assert late.id in "".join(
        tool("jobs.command", "list", key, "--json")[1] for key in STREAMS
    )
    assert add.get_result(late.id).cancel()

    until(lambda: any(at_each("XDLQ", "LEN", "workers")))
    assert failed.id in "".join(
        tool("admin.dead", "list", key, "--json")[1] for key in STREAMS
    )
    with Reader(node.url) as reader:
        assert set(STREAMS) <= set(reader.get("/").links)
        assert "\nfelixresp_dead_letters 1.0" in reader.get("/metrics").html
    assert worker.stop() == 0
