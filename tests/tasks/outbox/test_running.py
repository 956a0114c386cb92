"""The relays of workers: their lease, their log, the health check and the metrics."""

from __future__ import annotations

import re
import sqlite3
from contextlib import ExitStack, closing
from functools import partial
from threading import Event

import pytest

from felixresp.tasks import App, outbox_sql
from felixresp.tasks.outbox import running
from felixresp.tasks.outbox.running import relaying
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker.conftest import start  # noqa: F401
from tests.tasks.worker.test_permissions import WORKER, denied, signed_in
from tests.tasks.worker.test_status import get

from .conftest import Shop, arguments
from .test_relay import INSERT, add

SAMPLE = "tests.tasks.outbox.sample:app"


class Watched:
    """A relay's thread, which counts its polls and can be made to hang in one."""

    def __init__(self, url, path):
        self.polls, self.reports, self.runs = 0, [], Event()
        self.runs.set()
        self.app = App(url, outbox=partial(self._connect, path))
        self.app.configure_queue("default")

    def _connect(self, path):
        connection = sqlite3.connect(path)
        connection.set_trace_callback(self._trace)
        return connection

    def _trace(self, statement):
        self.polls += "ORDER BY seq" in statement
        self.runs.wait(WAIT_S)

    def works(self):
        return self.reports[-1].works


@pytest.fixture
def relays(server, shop, monkeypatch):
    monkeypatch.setattr(running, "CHECK_IN_S", 0.02)

    def begin(path=shop.connect.args[0], url=server.url):
        one = Watched(url, path)
        stack.callback(one.app.close)
        one.end = stack.enter_context(ExitStack())
        one.end.enter_context(relaying(one.app, one.reports.append))
        one.end.callback(one.runs.set)
        return one

    with ExitStack() as stack:
        yield begin


def test_one_relay_of_each_database_polls(
    relays, shop, echo, client, monkeypatch, tmp_path
):
    monkeypatch.setattr(running, "LEASE_MS", 3_600_000)
    first = relays()
    until(first.works)
    second = relays()
    until(lambda: len(second.reports) > 5)
    assert (second.works(), second.polls) == (True, 0)

    path = tmp_path / "other.db"
    other = Shop("sqlite", "", partial(sqlite3.connect, path), None)
    add(other, echo, [1])
    relays(path)
    until(lambda: not other.rows)
    first.end.close()  # It gives the lease up.
    add(shop, echo, [2])
    until(lambda: not shop.rows)

    assert arguments(client) == ["1", "2"]


@pytest.mark.slow
def test_the_lease_of_a_stalled_relay_passes_on(
    relays, shop, echo, client, monkeypatch
):
    monkeypatch.setattr(running, "LEASE_MS", 300)
    first = relays()
    until(first.works)
    first.runs.clear()
    second = relays()
    add(shop, echo, [1])

    until(lambda: not shop.rows and second.works())

    assert arguments(client) == ["1"]


def test_a_relay_that_only_waits_knows_that_the_other_is_stuck(
    relays, shop, echo, client, caplog
):
    client.set("default", "no stream")
    add(shop, echo, [1])
    first = relays()
    until(lambda: first.polls)
    second = relays()

    until(lambda: len(second.reports) > 5)
    assert not any(report.works for report in first.reports + second.reports)
    assert "rows of default stay in the outbox: the key default is no" in caplog.text
    client.delete("default")
    until(lambda: first.works() and second.works())


def test_the_manuals_rule_for_workers_allows_the_relay(
    relays, shop, server, echo, client
):
    words = [word.replace("mail", "default") for word in WORKER.words]
    WORKER._replace(words=words).create(client)
    add(shop, echo.using(unique="a"), [1])

    relay = relays(url=signed_in(server.url))
    until(relay.works)
    relay.end.close()

    assert (shop.rows, denied(client) - {"scan"}) == (0, set())


def test_the_streams_that_get_rows_are_marked(relays, shop, echo, client):
    client.sadd("{default}:streams", "default", "default:{old}")
    client.set("default:{old}:outbox", "")
    add(shop, echo, [1])

    until(relays().works)

    assert client.keys("*:outbox") == ["{default}:outbox"]
    assert client.ttl("{default}:outbox") > 86_400


def gauge(worker, name):
    text = get(worker, "/metrics")[1]
    return float(re.search(rf"(?m)^felixresp_worker_outbox_{name} (.*)", text)[1])


@pytest.mark.slow
def test_a_worker_shows_what_its_relay_cannot_do(start, shop, client):  # noqa: F811
    shop.run("DROP TABLE felixresp_outbox")
    before = "import felixresp.tasks.worker.supervisor as s; s._UNHEALTHY_S = 2.5"
    worker = start("--http=0", "--queues=default", app=SAMPLE, before=before)

    until(lambda: "the outbox's relay is stuck" in get(worker, "/health")[1])
    assert gauge(worker, "stuck_seconds") > 2.5
    assert worker.log.count("cannot relay the outbox, retrying") == 1
    assert "no such table: felixresp_outbox" in worker.log

    with closing(shop.connect()) as connection:
        connection.execute("BEGIN")
        connection.execute(outbox_sql("sqlite"))
        rows = [[name] for name in ("mail", "mail", "gone", "gone")]
        connection.executemany(f"{INSERT} (queue, task) VALUES (?, 'echo')", rows)
        connection.commit()
    until(lambda: get(worker, "/health")[0] == 200)
    until(lambda: gauge(worker, "held_queues") == 2)
    until(lambda: client.info("errorstats")["errorstat_FULL"]["count"] > 1)

    assert (client.xlen("mail"), shop.rows) == (1, 3)
    assert worker.stop() == 0
    assert worker.log.count("rows of mail stay in the outbox: the queue mail has") == 1
    assert (
        worker.log.count("2 rows stay in the outbox: the app has no queue 'gone'") == 1
    )


@pytest.mark.slow
def test_rows_move_while_processes_are_recycled_and_die(start, shop, echo):  # noqa: F811
    start("--processes=1", "--concurrency=1", "--max-jobs=1", app=SAMPLE)

    assert add(shop, echo, [1])[0].result(WAIT_S) == 1
    shop.run(f"{INSERT} (task) VALUES ('die')")
    until(lambda: not shop.rows)
    assert add(shop, echo, [2])[0].result(WAIT_S) == 2


@pytest.mark.slow
def test_a_burst_empties_the_outbox_beside_a_stalled_relay(start, shop, echo, client):  # noqa: F811
    before = "import felixresp.tasks.worker.burst as b; b.EMPTY_S = 0.1"
    assert start("--burst", app=SAMPLE, before=before).process.wait(WAIT_S) == 0
    (status,) = client.keys("*:outbox:*:works")
    client.set(status.removesuffix(":works"), "another relay")
    (job,) = add(shop, echo, [1])
    shop.run(f"{INSERT} (queue, task) VALUES ('gone', 'echo')")
    shop.run("ALTER TABLE felixresp_outbox RENAME TO migrating")
    worker = start("--burst", app=SAMPLE, before=before)

    def polls():
        return client.info("commandstats")["cmdstat_xpoll"]["calls"]

    until(lambda: "cannot relay the outbox" in worker.log)
    enough = polls() + 8
    until(lambda: polls() > enough)
    assert "has ended" not in worker.log
    shop.run("ALTER TABLE migrating RENAME TO felixresp_outbox")

    assert worker.process.wait(WAIT_S) == 0
    assert (job.result(0), shop.rows) == (1, 1)
