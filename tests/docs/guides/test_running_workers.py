"""The examples of docs/guides/running-workers.md do what the page says."""

from __future__ import annotations

import os
import re
from configparser import ConfigParser
from contextlib import closing
from unittest.mock import AsyncMock, Mock, call

import pytest

from felixresp.cli.worker import parser
from felixresp.tasks import JobFailed
from felixresp.tasks.testing import InlineWorker
from tests.docs.support.commands import lines, parse
from tests.docs.support.pages import Page
from tests.support.waiting import WAIT_S

PAGE = Page("guides/running-workers.md")
FIRST = "Start a worker"
TIMEOUT = "Limit how long a job runs"
EXPORT = "Let a long job stop early"
CRASH = "Survive crashes and outages"
pytestmark = pytest.mark.usefixtures("client")


@pytest.fixture
def shop(server, new_module):
    shop = new_module("shop")
    for heading in FIRST, TIMEOUT, EXPORT:
        PAGE.run(heading, vars(shop), server.url)
    with closing(shop.app):
        yield shop


def test_every_command_fits_the_app(shop):
    for options in map(parse, lines(*PAGE.blocks("sh"))):
        assert options.app == "shop:app"
        assert set(options.queues) <= shop.app.queues.keys()


def test_the_reference_has_every_option_with_its_default():
    text = Page("reference/jobs/workers.md").text
    rows = dict(
        re.findall(r"^\| `--([\w-]+)[^|]*\| `?([^|`]+)`? \|", text, re.MULTILINE)
    )
    defaults = vars(parser().parse_args(["shop:app"]))
    del defaults["app"]
    defaults["no_prefetch"] = not defaults.pop("prefetch")

    for name, default in defaults.items():
        shown = rows.pop(name.replace("_", "-"))
        assert not default or shown == str(default)
    assert rows == {}


def test_systemd_waits_longer_than_the_drain():
    unit = ConfigParser()
    unit.read_string(*PAGE.blocks("ini"))

    options = parse(unit["Service"]["ExecStart"])

    assert unit.getint("Service", "TimeoutStopSec") == options.drain_timeout + 10


def test_the_pool_is_opened_once_for_all_jobs(shop):
    PAGE.run("Keep connections open between jobs", vars(shop), shop.app.url)
    shop.pool = AsyncMock()
    shop.app.enqueue_many(map(shop.send.prepare, ["ann", "bob"]))

    InlineWorker(shop.app).run_until_empty()

    assert shop.pool.mock_calls == [call.open(), call.close()]


def test_an_export_stops_between_pages(shop):
    shop.reports = Mock(**{"write_next_page.side_effect": [True, False]})
    worker = InlineWorker(shop.app)
    worker.shutdown.set()
    shop.export.enqueue(1)

    first, second = worker.run_until_empty()

    assert (first.outcome, second.outcome) == ("retry", "done")
    assert (second.attempt, second.after_s) == (2, 0)


@pytest.mark.slow
def test_a_timeout_shows_where_the_task_hung(shop, start, tmp_path):
    code = PAGE.source(shop.app.url, FIRST, TIMEOUT)
    code = code.replace("60, max_attempts=3", "0.5, max_attempts=1")
    (tmp_path / "shop.py").write_text(code)
    (tmp_path / "gzip").write_text("#!/bin/sh\nexec sleep 60\n")
    (tmp_path / "gzip").chmod(0o755)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
        start("--concurrency", "1", app="shop:app")

    with pytest.raises(JobFailed, match=r"(?s)TaskTimeout.*in compress"):
        shop.compress.enqueue("report.csv").result(WAIT_S)


@pytest.mark.slow
def test_the_worker_outlives_a_crash(shop, start, tmp_path):
    (tmp_path / "shop.py").write_text(PAGE.source(shop.app.url, FIRST, CRASH))
    worker = start(app=parse(*PAGE.blocks("sh", FIRST)).app)

    PAGE.run(CRASH, vars(shop), shop.app.url)

    assert worker.stop() == 0
