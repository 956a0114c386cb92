"""The examples of the outbox's guide and of the job format do what they say."""

from __future__ import annotations

import json
import re
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest
import redis

from felixresp.tasks import App
from felixresp.tasks.outbox.table import COLUMNS
from felixresp.tasks.testing import InlineWorker
from tests.support.needs import NODE_MODULES, needs
from tests.support.repository import DOCS, ROOT
from tests.support.server_process import ServerProcess, environment
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker.conftest import Command

pytestmark = pytest.mark.slow
GUIDE = (DOCS / "guides/outbox.md").read_text()
FORMAT = (DOCS / "reference/job-format.md").read_text()


def blocks(page, language):
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```", page)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with ServerProcess.start(tmp_path_factory.mktemp("data")) as running:
        yield running


@pytest.fixture
def python(tmp_path):
    """Runs in a directory with the guide's shop.py."""
    (tmp_path / "shop.py").write_text(blocks(GUIDE, "python")[0])
    variables = environment() | {"PYTHONPATH": str(ROOT)}
    variables["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"

    def run(*words):
        command = [sys.executable, *words]
        subprocess.run(command, cwd=tmp_path, env=variables, check=True, timeout=120)

    return run


def test_a_rolled_back_order_sends_no_mail(python, server, tmp_path):
    python("shop.py")
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection, connection:
        connection.execute(*blocks(FORMAT, "sql"))

    worker = Command(tmp_path, server.url, ["shop:app", "--processes=1"])
    try:
        until(lambda: worker.log.count("attempt 1 done") == 2)
    finally:
        worker.stop()

    # Another thread's log line, which begins with the year, may come before the \n.
    mails = re.findall(r"mail to (\S+) about order (17|1)", worker.log)
    assert sorted(mails) == [("ann@example.com", "1"), ("ann@example.com", "17")]


def test_the_guides_test_passes(python, tmp_path):
    (tmp_path / "test_shop.py").write_text(blocks(GUIDE, "python")[-1])

    python("-m", "pytest", "-q", "-p", "felixresp.pytest_plugin", "test_shop.py")


def test_every_column_is_described():
    table = FORMAT.partition("## The outbox table")[2].partition("\n## ")[0]
    cells = " ".join(re.findall(r"(?m)^\| (.*?) \|", table))

    assert set(re.findall(r"`(\w+)`", cells)) == {"seq", *COLUMNS}


@needs("node-redis")
def test_node_enqueues(server):
    variables = environment() | {"NODE_PATH": NODE_MODULES, "REDIS_URL": server.url}
    command = ["node", "-e", *blocks(FORMAT, "js")]
    job_id = subprocess.check_output(command, env=variables, text=True, timeout=WAIT_S)

    with closing(App(server.url)) as app, redis.Redis.from_url(server.url) as client:
        app.task(name="shop.send", queue="mail")(lambda to, order: [to, order])
        InlineWorker(app).run_until_empty()
        result = json.loads(client.get(f"{{mail}}:result:{job_id.strip()}"))

    assert result["return_value"] == ["ann@example.com", 17]
