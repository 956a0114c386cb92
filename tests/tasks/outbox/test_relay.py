"""One relay's moves, step by step."""

from __future__ import annotations

import sqlite3
import time
from contextlib import closing
from datetime import datetime
from functools import partial
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import psycopg
import pymysql
import pytest
import redis
from psycopg.rows import dict_row

from felixresp.client.round_trips import fields_of
from felixresp.tasks import App, QueueFull, connection
from felixresp.tasks.job.locator import scheduled_jobs
from felixresp.tasks.outbox import database as database_module
from felixresp.tasks.outbox import relay as relay_module
from felixresp.tasks.outbox.database import Database
from felixresp.tasks.outbox.relay import BATCH, Relay, move_once
from tests.shards.nodes import Node
from tests.storage.postgresql.proxy import Proxy
from tests.support.databases import pgbouncer
from tests.support.waiting import until

from .conftest import arguments, entries, in_each_dialect, only

INSERT = "INSERT INTO felixresp_outbox"


def add(shop, task, values):
    return shop.commit(lambda c: map(task.using(connection=c).prepare, values))


def without_deletes(reader):
    """As if the relay were killed between XADD and DELETE."""
    return SimpleNamespace(oldest=reader.oldest, delete=lambda _: None)


@pytest.fixture
def clock(monkeypatch):
    """The relay's, which stands still."""
    clock = SimpleNamespace(now=time.monotonic() + 3600)
    clock.monotonic = lambda: clock.now
    monkeypatch.setattr(relay_module, "time", clock)
    return clock


@in_each_dialect
def test_a_plain_insert_is_a_job_or_a_dead_letter(shop, echo, worker):
    shop.run(f"""{INSERT} (task, args) VALUES ('echo', '["ann"]'), ('echo', '[oops')""")
    shop.run(f"{INSERT} (id, task, headers, priority) VALUES ('', '', '[', 2000000000)")
    for due in -5, 1_900_000_000, 2**63 - 1:
        shop.run(f"{INSERT} (task, run_after) VALUES ('echo', {due})")
    ids = [id_ for (id_,) in shop.run("SELECT id FROM felixresp_outbox ORDER BY seq")]

    assert move_once(echo.app) == 6
    (scheduled,) = scheduled_jobs(echo.app.server, "default")
    outcomes = {one.id: one.outcome for one in worker.run_until_empty()}

    assert scheduled["due"] == 10**13 - 1
    expected = "done", "dead", "dead", "done", "done", "done"
    assert tuple(outcomes[id_ or "outbox-3"] for id_ in ids) == expected
    assert echo.get_result(ids[0]).return_value == "ann"


@pytest.mark.usefixtures("echo")
def test_sqlite_may_have_any_value_in_any_column(shop, worker):
    values = (
        "('echo', CAST(x'ff' AS text), 'soon', 'high'), ('echo', x'5b5d', 9e999, 0.5)"
    )
    shop.run(f"{INSERT} (task, args, run_after, priority) VALUES {values}")

    assert [one.outcome for one in worker.run_until_empty()] == ["dead", "done"]


def test_rows_that_are_sent_again_add_no_entry(shop, app, echo, reader, client):
    app.configure_queue("default", partitions=2)
    add(shop, echo, range(BATCH + 1))

    assert Relay(app).move(without_deletes(reader)) == BATCH
    relay = Relay(app)
    assert (relay.move(reader), relay.pause_s) == (BATCH, 0)
    assert relay.move(reader) == 1
    assert relay.pause_s >= 0.05

    streams = app.queue("default").streams
    parts = [list(map(int, arguments(client, stream))) for stream in streams]
    assert sorted(parts[0] + parts[1]) == list(range(BATCH + 1))
    assert all(part and part == sorted(part) for part in parts)
    assert shop.rows == 0


@pytest.mark.parametrize(("before", "after"), [(100, 3600), (7200, 7200)])
def test_the_server_remembers_rows_for_an_hour(shop, app, echo, client, before, after):
    client.xadd("default", {"task": "echo"})  # Another program has created the stream.
    client.execute_command("XCFGSET default IDMP-MAXSIZE 1 IDMP-DURATION", before)
    add(shop, echo, [1])

    move_once(app)

    settings = client.execute_command("XCFGGET default")
    values = list(settings.values()) if isinstance(settings, dict) else settings[1::2]
    assert values[:4] == [after, 100, "run_after", "unique"]


@only("postgresql", "mysql")
def test_a_late_commit_is_not_skipped_and_blocks_nothing(
    shop, echo, relay, reader, client
):
    late = shop.open()
    add(shop, echo, range(20))
    echo.using(connection=late).enqueue(40)
    add(shop, echo, range(20, 40))

    assert relay.move(reader) == 40
    assert relay.move(reader) == 0
    late.commit()
    assert relay.move(reader) == 1
    assert arguments(client) == [*map(str, range(41))]


@in_each_dialect
def test_full_and_unknown_queues_hold_up_no_other(
    shop, app, echo, reader, client, clock
):
    app.configure_queue("full", max_backlog=2)
    shop.run(f"{INSERT} (queue, task) VALUES ('Default', 'echo'), ('default ', 'echo')")
    add(shop, echo.using(queue="full", key="a"), range(BATCH + 5))
    add(shop, echo, [7])
    relay = Relay(app)

    assert [relay.move(reader) for _ in range(3)] == [2, 1, 0]
    assert isinstance(relay.holds["full"].error, QueueFull)
    assert relay.error is None
    assert reader.other_queues(list(app.queues)) == {"Default": 1, "default ": 1}
    (overview,) = app.server.send([("XOVERVIEW",)])
    assert fields_of(overview)["recently-refused"] == 0
    client.execute_command("XCFGSET full MAX-BACKLOG 0")
    clock.now += 1
    assert relay.move(reader) + relay.move(reader) == BATCH + 3
    assert arguments(client, "full") == [*map(str, range(BATCH + 5))]
    assert not relay.holds


def test_a_refusal_is_an_error_of_its_queue_alone(shop, app, echo, reader, client):
    app.configure_queue("taken")
    client.set("taken", 1)
    add(shop, echo.using(queue="taken"), [1])
    add(shop, echo, [2])

    with pytest.raises(redis.ResponseError, match="the key taken is no stream"):
        move_once(app)

    assert (arguments(client), len(reader.oldest(["taken"], 9))) == (["2"], 1)


def test_silent_streams_share_one_wait(shop, app, echo, reader, clock, monkeypatch):
    def silence(*_):
        clock.now = max(clock.now, connection._deadline.get().reply)
        raise redis.TimeoutError

    app.configure_queue("default", partitions=8)
    add(shop, echo, range(50))
    monkeypatch.setattr(app.server, "send", silence)
    relay, began = Relay(app), clock.now

    assert relay.move(reader) == 0
    assert clock.now - began == pytest.approx(5)
    assert relay.holds["default"].until - clock.now == pytest.approx(5)
    relay.unmark_old_streams()
    assert clock.now - began == pytest.approx(5)


def test_large_rows_go_in_smaller_batches(shop, echo, relay, reader, monkeypatch):
    monkeypatch.setattr(relay_module, "BATCH_BYTES", 2500)
    add(shop, echo, ["x" * 3000, *["x" * 1000] * 5])
    asked = []
    spy = SimpleNamespace(delete=reader.delete)
    spy.oldest = lambda queues, n: asked.append(n) or reader.oldest(queues, n)

    assert [relay.move(spy) for _ in range(4)] == [1, 1, 2, 2]
    assert asked == [BATCH, 1, 2, 4]


@pytest.mark.usefixtures("echo")
def test_slow_polls_get_long_pauses(relay, clock):
    def pause_after(took_s):
        def oldest(*_):
            clock.now += took_s
            return []

        relay.move(SimpleNamespace(oldest=oldest))
        return round(relay.pause_s, 3)

    assert [*map(pause_after, [0.001, 0.5, 0.5, 0.001])] == [0.05, 0.05, 2, 0.05]


def test_rows_are_read_again_after_a_stall(shop, app, echo, reader, client, clock):
    def stall(_):
        clock.now += 61
        return []

    app.relay_commands, relay = stall, Relay(app)
    add(shop, echo, [1])

    assert (relay.move(reader), relay.pause_s, entries(client)) == (0, 0, [])
    assert relay.move(reader) == 1


@pytest.mark.slow
def test_partitions_on_shards(shop, tmp_path):
    with Node(tmp_path / "node", 2) as node:
        app = App(node.url, outbox=shop.connect)
        task = app.task(name="echo", partitions=4)(lambda value: value)
        keyed = task.using(key="a")
        add(shop, task, range(100))
        add(shop, keyed, range(100, 120))
        with closing(app), closing(Database(shop.connect)) as reader:
            until(lambda: Relay(app).move(without_deletes(reader)) == 120)
            until(lambda: not move_once(app))
        with redis.Redis.from_url(node.url, decode_responses=True) as client:
            parts = [arguments(client, stream) for stream in task.queue.streams]

    assert all(parts)
    assert sorted(int(one) for part in parts for one in part) == list(range(120))
    home = task.queue.streams.index(task.queue.stream_for(keyed.prepare(0).message))
    assert parts[home][-20:] == [*map(str, range(100, 120))]


@only("postgresql")
def test_enqueue_and_relay_leave_nothing_in_pgbouncers_connections(
    shop, postgres, echo, relay
):
    with pgbouncer(postgres.port) as port:
        url = shop.url.replace(str(postgres.port), str(port))
        connect = partial(psycopg.connect, url, autocommit=True, row_factory=dict_row)
        with closing(Database(connect)) as reader:
            for number in range(8):
                with connect() as request:
                    echo.using(connection=request).enqueue(number)
                assert relay.move(reader) == 1
        with connect() as other:
            query = "SELECT count(*), current_setting('statement_timeout') AS timeout"
            found = other.execute(f"{query} FROM pg_prepared_statements").fetchall()

    assert found == [{"count": 0, "timeout": "0"}]
    ((options,),) = shop.run(
        "SELECT reloptions FROM pg_class WHERE relname = 'felixresp_outbox'"
    )
    assert "autovacuum_vacuum_scale_factor=0" in options


@only("postgresql", "mysql")
def test_no_wait_for_the_database_is_endless(shop, request, monkeypatch):
    monkeypatch.setattr(database_module, "TIMEOUT_S", 1)
    if shop.dialect == "mysql":
        port, lock = request.getfixturevalue("mariadb_port"), "WRITE"
    else:
        port, lock = request.getfixturevalue("postgres").port, ""
    errors = psycopg.OperationalError, pymysql.OperationalError

    with Proxy(port) as proxy:
        connect = partial(shop.connect, port=proxy.port)
        with closing(Database(connect)) as reader, closing(shop.connect()) as holder:
            holder.cursor().execute(f"LOCK TABLE felixresp_outbox {lock}")
            with pytest.raises(errors, match=r"(statement|Lock wait) timeout"):
                reader.oldest(["default"], 1)
        with closing(Database(connect)) as reader:
            proxy.silence_all()
            with pytest.raises(errors):
                reader.oldest(["default"], 1)


@in_each_dialect
def test_all_relays_of_a_database_agree_on_its_identity(shop, reader, tmp_path):
    other = partial(sqlite3.connect, tmp_path / "other.db")

    with closing(Database(shop.connect)) as same, closing(Database(other)) as another:
        assert same.identity() == reader.identity() != another.identity()


@in_each_dialect
def test_a_time_keeps_its_zone(app, shop, worker):
    @app.task
    def zone_of(at: datetime) -> str:
        return str(at.tzinfo)

    (job,) = add(shop, zone_of, [datetime(2027, 1, 2, tzinfo=ZoneInfo("Asia/Tokyo"))])
    worker.run_until_empty()

    assert job.result(timeout=0) == "Asia/Tokyo"
