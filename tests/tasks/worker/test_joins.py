"""Joins under the worker: its reports to parents, and a server that refuses them."""

from __future__ import annotations

import asyncio
import time
from threading import Event

import pytest
from redis import exceptions

from felixresp.client.round_trips import fields_of
from felixresp.client.step_format import Parent
from felixresp.client.waking import Report
from felixresp.tasks import connection, current_job
from felixresp.tasks.execution import Delivery, Run, Settlement
from felixresp.tasks.steps import memory
from tests.support.waiting import WAIT_S
from tests.tasks.worker import sample
from tests.tasks.worker.test_settlements import MIB, all_settled, holding, strict

__all__ = ["strict"]


@pytest.mark.slow
def test_a_parent_needs_no_slot_while_its_children_run(start, client):
    worker = start("--processes", "1", "--concurrency", "1")
    jobs = [sample.total.enqueue(count) for count in (3, 120)]

    assert [job.result(WAIT_S) for job in jobs] == [6, 7260]
    assert worker.stop() == 0
    assert "waiting for sums: 0 of 3 have ended" in worker.log
    assert "WARNING" not in worker.log
    assert client.keys("*:steps*") == []


@pytest.fixture
def fill(client):
    """Fills the server's memory, and with ``reserve`` also that for running jobs."""

    def fill(*, reserve=True):
        client.config_set("maxmemory", 1)
        if reserve:
            client.set("{other}:result:large", "x" * 2 * MIB, ex=600)

    yield fill
    client.config_set("maxmemory", 0)


def report(claims, job, parent_stream, size=1):
    parent = Parent(parent_stream, "p", "1-0", "join", int(job.entry_id[2:]), 9)
    record = f'{{"return_value":"{"x" * size}"}}'
    claims.settle(job, Settlement("ACK", to_parent=Report(parent, record)))


def test_a_child_is_not_acked_before_a_full_server_has_its_report(
    app, client, caplog, fill
):
    client.hset("{up}:result:p:steps", "entry", "1-0")

    async def main():
        async with holding(app, 1) as (_, claims, (job,)):
            fill()
            report(claims, job, "up")
            while "finished children wait" not in caplog.text:
                await asyncio.sleep(0.01)
            assert client.xpending("default", "workers")["pending"] == 1
            client.config_set("maxmemory", 0)
            await all_settled(claims)

    asyncio.run(main())

    assert client.hlen("{up}:result:p:steps:join") == 1


@pytest.mark.slow
@pytest.mark.usefixtures("strict")
def test_a_report_that_can_never_arrive_holds_up_no_other(app, client, caplog):
    client.hset("{up}:result:p:steps", "entry", "1-0")
    client.set("{odd}:result:p:steps:join", "no hash")

    async def main():
        async with holding(app, 3) as (_, claims, (large, odd, healthy)):
            report(claims, large, "up", 2 * MIB)
            report(claims, odd, "odd")
            report(claims, healthy, "up")
            await all_settled(claims)

    asyncio.run(main())

    assert client.hkeys("{up}:result:p:steps:join") == ["2"]
    assert caplog.text.count("cannot report to the parent") == 2


@pytest.mark.parametrize("reserve", [False, True])
def test_a_step_uses_the_reserve_or_waits_for_room(
    app, worker, client, monkeypatch, fill, reserve
):
    waits = []
    monkeypatch.setattr(memory, "_PAUSE_S", 0)
    monkeypatch.setattr(
        memory, "warn", lambda *_: waits.append(client.config_set("maxmemory", 0))
    )
    app.task(name="a")(lambda: current_job().step("a", fill, reserve=reserve)).enqueue()

    assert [one.outcome for one in worker.run_until_empty()] == ["done"]
    assert len(waits) == reserve


def test_a_parent_gives_up_its_slot_while_the_server_is_full(app, monkeypatch, fill):
    monkeypatch.setattr(memory, "warn", lambda *_: pytest.fail("it keeps its slot"))
    part = app.task(name="part")(lambda: 7)
    app.task(name="a")(lambda: current_job().call("a", part.prepare())).enqueue()
    (entry,) = app.server.call("XPOLL", "default", "workers", "w")
    fill(reserve=False)
    Run(app, Delivery.read("default", "default", entry), Event()).call()
    job = fields_of(app.server.call("XJOB", "GET", "default", "workers", entry[0]))

    assert job["state"] == "suspended"
    assert "the server has no memory" in job["reason"]


@pytest.mark.usefixtures("strict")
def test_a_step_whose_result_the_server_hangs_up_on_fails(app, worker, monkeypatch):
    monkeypatch.setattr(memory, "_PAUSE_S", 0)
    monkeypatch.setattr(connection, "OUTAGE_MAX_S", 0)

    @app.task
    def flow() -> None:
        current_job().step("large", lambda: "x" * 2 * MIB)

    flow.enqueue()
    (attempt,) = worker.run_until_empty()

    assert (attempt.outcome, "proto-max-bulk-len" in str(attempt.error)) == (
        "dead",
        True,
    )


@pytest.mark.parametrize("error", [exceptions.TryAgainError, exceptions.TimeoutError])
def test_a_parent_waits_for_the_shard_of_its_children(app, worker, monkeypatch, error):
    send, failures = app.server.send, [error("no shard")] * 5

    def without_a_shard(commands, *then):
        if failures and commands[0][:2] == ("XADD", "parts"):
            raise failures.pop()
        return send(commands, *then)

    monkeypatch.setattr(memory, "_PAUSE_S", 0)
    monkeypatch.setattr(app.server, "send", without_a_shard)
    part = app.task(name="part", queue="parts")(lambda: 7)
    job = app.task(name="a")(lambda: current_job().call("a", part.prepare())).enqueue()
    worker.run_until_empty()

    assert (job.result(0), failures) == (7, [])


@pytest.mark.parametrize("is_async", [False, True])
def test_the_timeout_pauses_while_a_step_waits_for_the_server(
    app, monkeypatch, is_async
):
    async def report() -> None:
        await current_job().aset_progress(1)

    app.task(name="a")(
        report if is_async else lambda: current_job().set_progress(1)
    ).enqueue()
    (entry,) = app.server.call("XPOLL", "default", "workers", "w")
    run = Run(app, Delivery.read("default", "default", entry), Event())
    send, pauses = app.server.send, []

    def watched(commands):
        pauses.append([run.is_untimed(time.monotonic() + s) for s in (-60, 1)])
        return send(commands)

    monkeypatch.setattr(app.server, "send", watched)

    assert (asyncio.run(run.acall()) if is_async else run.call()).outcome == "done"
    assert pauses == [[False, True]] * 2
    assert not run.is_untimed(time.monotonic() + 1)
