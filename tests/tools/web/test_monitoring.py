"""Prometheus takes what a server tells, and the board in examples/ finds it there."""

from __future__ import annotations

import json
import re
import subprocess
import time
from collections.abc import Iterator, Sequence
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.error import HTTPError, URLError
from urllib.parse import urlencode
from urllib.request import urlopen

import pytest
import redis

from tests.support.needs import require
from tests.support.repository import ROOT
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import until
from tests.tools.web.process import pages

EXAMPLES = ROOT / "examples"
LIMIT_S = 60.0
VARIABLES = {"$instance": ".*", "$__rate_interval": "5s"}
CONFIGURATION = """\
global: {{scrape_interval: 500ms, evaluation_interval: 1s}}
rule_files: ["{rules}"]
scrape_configs:
  - job_name: felixresp
    static_configs: [{{targets: ["{exporter}"]}}]
"""


def read(url: str) -> str:
    """Nothing while nobody is ready there yet."""
    try:
        with urlopen(url) as answer:
            told: bytes = answer.read()
            return told.decode()
    except HTTPError as error:
        error.close()
        if error.code != HTTPStatus.SERVICE_UNAVAILABLE:
            raise
    except URLError:
        pass
    return ""


class Prometheus:
    def __init__(self, directory: Path, exporter: str) -> None:
        self.address = f"{HOST}:{free_port()}"
        settings = directory / "prometheus.yml"
        rules = EXAMPLES / "alerts.yml"
        settings.write_text(CONFIGURATION.format(rules=rules, exporter=exporter))
        self.log = directory / "log"
        command = ["prometheus", f"--config.file={settings}"]
        command += [f"--storage.tsdb.path={directory / 'data'}"]
        command += [f"--web.listen-address={self.address}"]
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def ask(self, what: str, **options: str) -> Any:
        """None while it does not listen yet."""
        assert self.process.poll() is None, self.log.read_text()
        told = read(f"http://{self.address}/api/v1/{what}?{urlencode(options)}")
        return json.loads(told)["data"] if told else None

    def has(self, query: str) -> bool:
        """Numbers, and not only that there are none."""
        found = self.ask("query", query=query) or {"result": []}
        return any(row["value"][1] != "NaN" for row in found["result"])


@pytest.fixture
def server(tmp_path: Path) -> Iterator[ServerProcess]:
    with ServerProcess.start(tmp_path / "data") as running:
        yield running


@pytest.fixture
def prometheus(server: ServerProcess, tmp_path: Path) -> Iterator[Prometheus]:
    require("prometheus")
    with pages(server.url) as address:
        running = Prometheus(tmp_path, address.removeprefix("http://"))
        try:
            yield running
        finally:
            running.process.kill()
            running.process.wait()


def queries() -> Sequence[str]:
    board = json.loads((EXAMPLES / "grafana.json").read_text())
    found = [
        each["expr"] for panel in board["panels"] for each in panel.get("targets", ())
    ]
    for name, value in VARIABLES.items():
        found = [query.replace(name, value) for query in found]
    assert not [query for query in found if "$" in query]
    return found


def work(client: redis.Redis) -> None:
    """Some of it is done, and some fails for good."""
    for number in range(10):
        client.xadd("jobs", {"number": number})
    read: Any = client.xreadgroup("workers", "alice", {"jobs": ">"}, count=8)
    ids = [id_ for id_, _ in read[0][1]]
    client.xack("jobs", "workers", *ids[:6])
    client.execute_command("XNACK", "jobs", "workers", "FATAL", "IDS", 1, ids[6])
    client.execute_command("XNACK", "jobs", "workers", "FAIL", "IDS", 1, ids[7])


@pytest.mark.slow
def test_every_query_of_the_board_finds_something(
    server: ServerProcess, prometheus: Prometheus
) -> None:
    empty, deadline = set(queries()), time.monotonic() + LIMIT_S
    assert empty
    with redis.Redis(port=server.port) as client:
        client.xgroup_create("jobs", "workers", mkstream=True)
        while empty and time.monotonic() < deadline:
            work(client)
            empty = {query for query in empty if not prometheus.has(query)}
            time.sleep(0.1)

    assert not empty
    (queues, of_server) = prometheus.ask("rules")["groups"]
    rules = [*queues["rules"], *of_server["rules"]]
    assert {rule["health"] for rule in rules} <= {"ok", "unknown"}


@pytest.mark.slow
def test_the_alerts_ring_when_they_should() -> None:
    require("promtool")

    for words in (
        ("check", "rules", "alerts.yml"),
        ("test", "rules", "alerts_test.yml"),
    ):
        done = subprocess.run(
            ["promtool", *words],
            cwd=EXAMPLES,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr


def test_the_exporter_for_redis_finds_all_it_asks_for(server: ServerProcess) -> None:
    name = "prometheus-redis-exporter"
    require(name)
    address = f"{HOST}:{free_port()}"
    command = [name, f"--redis.addr={server.url}", f"--web.listen-address={address}"]

    with ServerProcess(command, re.compile("Providing metrics")):  # It listens later.
        told = until(lambda: read(f"http://{address}/metrics"))

    lines = told.splitlines()
    assert "redis_up 1" in lines
    assert 'redis_exporter_last_scrape_error{err=""} 0' in lines
