"""The examples of docs/guides/monitoring-workers.md do what the page says."""

from __future__ import annotations

import re
import subprocess
import sys
from contextlib import closing
from urllib.request import urlopen

import pytest
import sentry_sdk
import yaml

from felixresp.tasks.testing import InlineWorker
from tests.docs.support.commands import parse
from tests.docs.support.pages import Page
from tests.support.needs import needs
from tests.support.server_process import free_port
from tests.support.waiting import WAIT_S, until
from tests.tasks.sentry import recording_client

PAGE = Page("guides/monitoring-workers.md")
FIRST = "Monitoring workers"
pytestmark = pytest.mark.usefixtures("client")


@pytest.fixture
def shop(server, new_module):
    shop = new_module("shop")
    PAGE.run(FIRST, vars(shop), server.url)
    with closing(shop.app):
        yield shop


def get(port, path):
    with urlopen(f"http://127.0.0.1:{port}{path}", timeout=WAIT_S) as response:
        return response.read().decode()


def shapes(log):
    """Its lines without the times, the IDs and the worker's name."""
    varying = r"^\S+ \S+|\[\d+\]|\S*[0-9a-f]{8}|[\d.]+ s$"
    return {re.sub(varying, "*", line) for line in log.splitlines()}


def test_the_commands_set_the_level_the_format_and_the_port():
    quiet, as_json, serving = map(parse, PAGE.blocks("sh"))

    assert (quiet.log_level, serving.http) == ("warning", ("*", 9400))
    assert as_json.log_format == "json"


@pytest.mark.slow
def test_a_worker_logs_and_serves_what_is_shown(shop, start, tmp_path):
    (tmp_path / "shop.py").write_text(PAGE.source(shop.app.url, FIRST))
    port = str(free_port())
    worker = start("--http", port, app="shop:app")
    shop.send.enqueue("ann@example.com").result(WAIT_S)
    log, metrics = PAGE.blocks("text")
    probes, service = (
        yaml.safe_load(block.replace("9400", port)) for block in PAGE.blocks("yaml")
    )

    until(lambda: shapes(log) <= shapes(worker.log))
    until(lambda: set(metrics.splitlines()) <= set(get(port, "/metrics").splitlines()))
    assert [get(**probe["httpGet"]) for probe in probes.values()] == ["ok\n"] * 2
    _, _, *arguments = service["healthcheck"]["test"]
    subprocess.run([sys.executable, *arguments], check=True, timeout=WAIT_S)
    served = re.findall(r"# TYPE (\w+)", get(port, "/metrics"))
    named = re.findall(r"felixresp_worker_\w+", Page("reference/jobs/workers.md").text)
    assert named
    assert set(named) <= set(served)


@pytest.mark.slow
def test_the_lines_about_jobs_go_to_the_handlers_of_the_app(shop, start, tmp_path):
    code = PAGE.source(shop.app.url, FIRST, "Use your own log handlers")
    (tmp_path / "shop.py").write_text(code)
    worker = start(app="shop:app")
    job = shop.send.enqueue("ann@example.com")
    job.result(WAIT_S)

    worker.stop()

    line = f"INFO felixresp.tasks shop.send {job.id} attempt 1 done"
    assert line in (tmp_path / "jobs.log").read_text()
    assert "has started" in worker.log
    assert job.id not in worker.log


@needs("promtool")
def test_the_queries_give_the_failure_rate_and_the_share_of_slots(tmp_path):
    (metrics,) = PAGE.blocks("text", "Metrics")
    done, *_, running, slots = (line.split()[0] for line in metrics.splitlines())
    values = {done: "0+600x9", done.replace("done", "retry"): "0+60x9"}
    values |= {running: "2x9", slots: "8x9"}
    samples = {"labels": '{task="shop.send"}', "value": 1}, {"value": 0.25}
    test = {
        "interval": "1m",
        "input_series": [{"series": name, "values": values[name]} for name in values],
        "promql_expr_test": [
            {"expr": query, "eval_time": "9m", "exp_samples": [sample]}
            for query, sample in zip(PAGE.blocks("promql"), samples, strict=True)
        ],
    }
    path = tmp_path / "queries.yml"
    path.write_text(yaml.safe_dump({"tests": [test]}))

    subprocess.run(["promtool", "test", "rules", path], check=True, timeout=WAIT_S)


def test_sentry_gets_one_event_for_a_dead_letter(shop, monkeypatch):
    events = []
    job = shop.send.enqueue("ann")

    with (
        recording_client(events.append) as sentry,
        sentry_sdk.isolation_scope() as scope,
    ):
        # The real init() would patch libraries for all later tests.
        monkeypatch.setattr(sentry_sdk, "init", lambda: scope.set_client(sentry))
        PAGE.run("Sentry", vars(shop), shop.app.url)
        InlineWorker(shop.app).run_until_empty()

    tags = {"task": "shop.send", "queue": "mail", "job_id": job.id}
    assert [event["tags"] for event in events] == [
        tags | {"attempt": 3, "will_retry": False}
    ]
