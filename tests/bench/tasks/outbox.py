"""The outbox on PostgreSQL: from commit to start, and the rows that a relay moves."""

from __future__ import annotations

import os
import random
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from statistics import median
from unittest.mock import patch

import psycopg

from felixresp.tasks import App, outbox_sql
from felixresp.tasks.outbox.database import Database
from felixresp.tasks.outbox.relay import Relay
from tests.bench.harness.rounds import FELIXRESP, running
from tests.support.postgresql import Postgres, execute
from tests.support.server_process import ServerProcess
from tests.support.waiting import WAIT_S
from tests.tasks.worker.conftest import Command

app = App(outbox=lambda: psycopg.connect(os.environ["SHOP"]))


@app.task
def now() -> float:
    return time.monotonic()


def measure(rows: int, singles: int) -> Iterator[str]:
    with (
        Postgres() as postgres,
        running([FELIXRESP]) as (server,),
        patch.dict(os.environ, SHOP=postgres.url),
        closing(app),
    ):
        app.url = server.url
        execute(postgres.url, outbox_sql("postgresql"))
        yield from _latencies(postgres.url, singles)
        yield ""
        yield from _rates(postgres.url, server, rows)


def _latencies(url: str, singles: int) -> Iterator[str]:
    yield "| ms to start | median | slowest |"
    yield "|---|---|---|"
    with tempfile.TemporaryDirectory() as name, psycopg.connect(url) as connection:
        worker = Command(Path(name), app.url, [f"{__name__}:app", "--processes=1"])
        try:
            ways = {"outbox": now.using(connection=connection), "direct": now}
            for way, task in ways.items():
                waits = []
                for _ in range(singles + 1):  # The first waits for the worker.
                    time.sleep(random.uniform(0, 0.05))  # Out of step with the polls.
                    began = time.monotonic()
                    job = task.enqueue()
                    connection.commit()
                    waits.append(1000 * (job.result(WAIT_S) - began))
                yield f"| {way} | {median(waits[1:]):.0f} | {max(waits[1:]):.0f} |"
        finally:
            worker.stop()


def _rates(url: str, server: ServerProcess, rows: int) -> Iterator[str]:
    values = f"""'{now.name}', '["ann@example.com"]' FROM generate_series(1, {rows})"""
    execute(url, f"INSERT INTO felixresp_outbox (task, args) SELECT {values}; ANALYZE")
    relay = Relay(app)
    with closing(Database(app.outbox)) as database:
        before = time.monotonic(), time.process_time(), server.cpu_s
        moved = sum(iter(lambda: relay.move(database), 0))
        after = time.monotonic(), time.process_time(), server.cpu_s
    wall, own, its = (1e6 * (b - a) / moved for a, b in zip(before, after, strict=True))
    yield "| rows | rows/s | µs of the relay's CPU a row | of the server's |"
    yield "|---|---|---|---|"
    yield f"| {moved} | {1e6 / wall:.0f} | {own:.0f} | {its:.0f} |"
