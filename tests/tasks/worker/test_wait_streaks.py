"""Jobs that are told to wait leave slots to the rest of their queue."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from felixresp.tasks.execution import Settlement
from felixresp.tasks.worker import wait_streaks
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker import sample

SHOP = """
import time
from felixresp.tasks import Retry
from tests.tasks.worker.sample import _began, app

@app.task(name="ask")
def ask(takes_s: float, after_s: float) -> None:
    _began("asked")
    time.sleep(takes_s)
    raise Retry(after_s, counts=False)
"""


@pytest.fixture
def delay_at(monkeypatch):
    """Settles a job at that second, and returns its delay."""
    streaks = wait_streaks.WaitStreaks()

    def settle(now, asked_s=1, mode="SILENT", stream="calls"):
        monkeypatch.setattr(
            wait_streaks, "time", SimpleNamespace(monotonic=lambda: now)
        )
        settlement = Settlement(mode, delay_s=asked_s, suspends=mode == "SILENT")
        streaks.note_settlement(stream, settlement)
        return settlement.delay_s

    return settle


def test_a_job_waits_as_long_as_the_streak_has_lasted(delay_at, caplog):
    assert [delay_at(now) for now in (10, 10.5, 13, 1000)] == [1, 1, 3, 300]
    assert delay_at(1001, asked_s=3600) == 3600
    assert delay_at(1002, stream="mail") == 1
    assert delay_at(1003, mode="FAIL") == 1
    assert delay_at(1004, asked_s=0) == 300
    assert caplog.text.count("take every slot of calls") == 2


@pytest.mark.parametrize("mode", ["ACK", "FATAL"])
def test_a_backlog_that_gets_on_keeps_its_delays(delay_at, mode):
    for now in range(0, 100, 10):
        assert delay_at(now) == 1
        delay_at(now + 9, mode=mode)


@pytest.mark.slow
@pytest.mark.parametrize("after_s", [0, 0.1])
def test_a_job_behind_them_runs(start, client, tmp_path, after_s):
    (tmp_path / "shop.py").write_text(SHOP)
    for _ in range(12):
        client.xadd("default", {"task": "ask", "args": f"[0.1, {after_s}]"})
    start("--concurrency=2", "--queues=default", app="shop")

    assert sample.add.enqueue(1, 2).result(WAIT_S) == 3


@pytest.mark.slow
def test_a_job_that_leaves_its_slot_free_waits_as_long_as_it_asks(
    start, client, tmp_path
):
    (tmp_path / "shop.py").write_text(SHOP)
    client.xadd("default", {"task": "ask", "args": "[0, 0.25]"})
    spy = "import felixresp.tasks.worker.wait_streaks as w; w._LOG_FROM_S = 0.5"
    worker = start("--concurrency=1", "--queues=default", app="shop", before=spy)

    until(lambda: len(worker.pids("asked")) > 8)

    assert "take every slot" not in worker.log
