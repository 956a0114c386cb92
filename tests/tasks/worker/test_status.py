"""The worker's health check and metrics."""

from __future__ import annotations

import os
import re
import signal
from http.client import HTTPConnection

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker import sample
from tests.tasks.worker.conftest import dead_letters

pytestmark = pytest.mark.slow


def get(worker, path):
    found = until(lambda: re.search(r"serving HTTP on .*:(\d+)", worker.log))
    connection = HTTPConnection(HOST, int(found[1]), timeout=WAIT_S)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def test_metrics_by_task(start, client):
    worker = start("--http=0", "--queues=default")
    sample.add.enqueue(1, 2).result(WAIT_S)
    sample.wait_once.enqueue().result(WAIT_S)
    sample.fail.enqueue()
    dead_letters(client, 1)

    families = text_string_to_metric_families(get(worker, "/metrics")[1])

    counts = {
        (
            one.name.removeprefix("felixresp_worker_"),
            one.labels["task"].rpartition(".")[2],
            one.labels.get("outcome"),
        ): one.value
        for family in families
        for one in family.samples
        if one.name.endswith(("_total", "_count"))
    }
    assert counts == {
        ("attempts_total", "add", "done"): 1,
        ("attempts_total", "fail", "retry"): 1,
        ("attempts_total", "fail", "dead"): 1,
        ("attempts_total", "wait_once", "suspended"): 1,
        ("attempts_total", "wait_once", "done"): 1,
        ("duration_seconds_count", "add", None): 1,
        ("duration_seconds_count", "wait_once", None): 2,
        ("duration_seconds_count", "fail", None): 2,
        ("queue_time_seconds_count", "add", None): 1,
        ("queue_time_seconds_count", "fail", None): 1,
        ("queue_time_seconds_count", "wait_once", None): 1,
    }
    assert get(worker, "/other")[0] == 404


def test_the_health_check_fails_without_polls_or_processes(start, tmp_path):
    source, port = tmp_path / "shop.py", free_port()
    source.write_text("from tests.tasks.worker.sample import app")
    before = "import felixresp.tasks.worker.supervisor as s; s._UNHEALTHY_S = 2"
    url = f"redis://{HOST}:{port}"
    worker = start("--http=0", "--queues=default", app="shop", url=url, before=before)

    def becomes(status, text):
        until(
            lambda: (reply := get(worker, "/health"))[0] == status and text in reply[1]
        )

    with ServerProcess.start(tmp_path / "data", port=port):
        becomes(200, "ok")
    becomes(503, "does not poll")
    assert get(worker, "/live")[0] == 200

    source.write_text("raise ImportError")
    os.kill(worker.pids("opened")[0], signal.SIGKILL)
    becomes(503, "has no process")
