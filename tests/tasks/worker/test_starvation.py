"""Jobs that are told to wait leave slots to the rest of their queue."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from felixresp.tasks.execution import Delivery, Settlement
from felixresp.tasks.prefetch.count import Prefetch
from felixresp.tasks.worker.options import Options
from felixresp.tasks.worker.starvation import MinimumDelays
from felixresp.tasks.worker.supervisor import Supervisor
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker import sample

SHOP = """
import time
from felixresp.tasks import Retry
from tests.tasks.worker.sample import _began, app

@app.task(name="ask")
def ask(takes_s: float) -> None:
    _began("asked")
    time.sleep(takes_s)
    raise Retry(1, counts=False)
"""


@pytest.fixture
def delay_after():
    """Settles a job that has run for so long in one of eight slots."""
    delays = MinimumDelays(slots=8)

    def settle(number, held_s, asked_s=1, mode="SILENT", stream="calls"):
        job = Delivery(stream, stream, f"1-{number}", {}, 1, "", "")
        settlement = Settlement(mode, delay_s=asked_s, suspends=mode == "SILENT")
        delays.note_run(job, settlement, held_s)
        return settlement.delay_s

    return settle


def test_the_delay_grows_while_jobs_only_wait_again(delay_after, caplog):
    delays = [delay_after(1, 8, asked_s=0) for _ in range(9)]

    assert delays == pytest.approx([0, 0.05, 0.1, 0.2, 0.4, 0.8, 1.6, 2.6, 3.6])
    assert delay_after(1, 8, asked_s=3600) == 3600
    assert delay_after(1, 8, stream="mail") == 1
    assert max(delay_after(1, 8000) for _ in range(10)) == 300
    assert caplog.text.count("nearly all slots of calls") == 1


@pytest.mark.parametrize("mode", ["ACK", "FAIL", "SILENT"])
def test_it_shrinks_with_any_other_run(delay_after, mode):
    assert max(delay_after(1, 8000) for _ in range(20)) == 300

    assert delay_after(2, 8, mode=mode) == (293 if mode == "SILENT" else 1)

    assert delay_after(1, 8) == 294


def test_a_backlog_that_gets_an_eighth_lengthens_no_delay(delay_after):
    for number in range(2, 100):
        assert delay_after(1, 7) == delay_after(number, 1) == 1


def test_a_poll_blocks_only_after_one_has_found_a_free_slot():
    blocks = []

    async def poll(_count, *, block, **_):
        blocks.append(block)
        return []

    supervisor = Supervisor(Options("shop"))
    supervisor._claims["calls"] = SimpleNamespace(
        held=0, poll=poll, is_limited=None, note_backlog=dict
    )
    supervisor._prefetch["calls"] = Prefetch(0, {}.get)
    supervisor._minimum_delays.by_stream["calls"] = 5

    for _ in range(2):
        asyncio.run(supervisor.poll("calls", 1, block=True))

    assert blocks == [False, True]


@pytest.mark.slow
def test_a_job_behind_them_runs(start, client, tmp_path):
    """Twelve such jobs keep both slots busy."""
    (tmp_path / "shop.py").write_text(SHOP)
    for _ in range(20):
        client.xadd("default", {"task": "ask", "args": "[0.2]"})
    start("--concurrency=2", "--queues=default", app="shop")

    assert sample.add.enqueue(1, 2).result(WAIT_S) == 3


@pytest.mark.slow
def test_a_job_that_leaves_its_slot_free_waits_as_long_as_it_asks(
    start, client, tmp_path
):
    (tmp_path / "shop.py").write_text(SHOP)
    client.xadd("default", {"task": "ask", "args": "[0.5]"})
    worker = start("--concurrency=1", "--queues=default", app="shop")

    until(lambda: len(worker.pids("asked")) > 8)

    assert "nearly all slots" not in worker.log
