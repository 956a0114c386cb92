"""What a prefetched backlog means for other jobs, and for the acks."""

import asyncio
import time
from types import SimpleNamespace
from unittest.mock import Mock, call

import pytest

from felixresp.tasks.execution import Delivery, Settlement
from felixresp.tasks.prefetch.count import WAITING_MAX, Prefetch
from felixresp.tasks.worker.ipc import Assignment
from felixresp.tasks.worker.options import Options
from felixresp.tasks.worker.supervisor import Supervisor
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker.prefetch.conftest import SLOTS, WARM_UP, numbered
from tests.tasks.worker.prefetch.short import app, coroutine, plain

# Each job counts for the same time, and a slow poll keeps its turn, whatever else the
# machine is doing.
EQUAL_TIMES = """
from felixresp.worker import polling
from felixresp.worker.polling import Poller
polling._TURN_S = 1000
charge = Poller.charge
Poller.charge = lambda poller, stream, _: charge(poller, stream, 0.001)
"""


@pytest.mark.slow
@pytest.mark.parametrize("options", [{"priority": 100}, {"queue": "other"}], ids=str)
def test_an_urgent_job_waits_only_for_the_prefetched_ones(backlog, options):
    backlog.add(plain, WARM_UP + ["gate"] * SLOTS + ["b"] * 3000)
    backlog.start(before=EQUAL_TIMES)
    assert backlog.wait_until_stuck("gate", left=SLOTS + 3000) > 0

    urgent = plain.using(**options).enqueue("urgent")
    backlog.open_gate()
    urgent.result(WAIT_S)

    starts = backlog.starts()
    assert starts[: starts.index("urgent")].count("b") <= 2 * (WAITING_MAX + SLOTS)


@pytest.mark.slow
def test_two_busy_queues_keep_their_shares(backlog):
    backlog.add(plain, ["a"] * 3000)
    backlog.add(plain.using(queue="other"), ["b"] * 3000)
    backlog.start(before=EQUAL_TIMES)

    until(lambda: len(backlog.starts()) >= 4000)

    assert abs(backlog.starts()[:4000].count("a") - 2000) <= 2 * WAITING_MAX


@pytest.mark.parametrize(("took_s", "slot_s"), [(1, 100), (500, 500)])
def test_waiting_for_a_slot_does_not_count_for_a_queues_share(took_s, slot_s):
    charged = []
    supervisor = Supervisor(Options("shop"))
    supervisor._claims["q"] = SimpleNamespace(settle=lambda *_: None)
    supervisor._poller.charge = lambda _, seconds: charged.append(seconds)
    delivery = Delivery("q", "q", "1-0", {}, 1, "receipt", "")

    async def settle():
        job = Assignment(delivery, time.monotonic() - 1000, jobs_per_slot=10)
        supervisor._settle(job, Settlement("ACK"), took_s)

    asyncio.run(settle())

    assert charged == [pytest.approx(slot_s, rel=0.1)]


def test_settlements_that_hold_back_a_poll_do_not_wait_for_it():
    supervisor = Supervisor(Options("shop"))
    claims = supervisor._claims["q"] = Mock(held=2 * supervisor.pool.slots)
    supervisor._prefetch["q"] = Prefetch(0, {}.get)

    assert asyncio.run(supervisor.poll("q", 1, block=False)) == []

    assert claims.mock_calls == [call.send_settlements()]


@pytest.mark.slow
def test_the_jobs_of_a_key_keep_their_order(backlog):
    app.enqueue_many(
        plain.using(key=f"k{key}").prepare(f"{key}:{number}")
        for number in range(8)
        for key in range(150)
    )
    backlog.start("--processes=2")
    backlog.wait_until_done()

    by_key = {}
    for key, number in (name.split(":") for name in backlog.starts()):
        by_key.setdefault(key, []).append(int(number))
    assert list(by_key.values()) == [list(range(8))] * 150


@pytest.mark.slow
@pytest.mark.parametrize("task", [plain, coroutine], ids=["def", "async"])
def test_a_kill_repeats_no_finished_job_and_costs_one_attempt(backlog, client, task):
    """The finished jobs are acked without a further poll or the slow periodic check."""
    names = numbered(500)
    backlog.add(task, WARM_UP + ["gate"] * SLOTS + names)
    first = backlog.start(before="supervisor._CHECK_S = 1000")
    waiting = backlog.wait_until_stuck("gate", left=SLOTS + 500)
    assert waiting > 0

    client.execute_command("XGROUP CONFIG SET default workers disconnect-grace-ms 100")
    first.process.kill()
    first.process.wait()
    second = backlog.start()
    backlog.open_gate()
    backlog.wait_until_done()

    assert sorted(set(backlog.starts()) - {"a", "gate"}) == sorted(names)
    assert len(backlog.starts()) <= len(WARM_UP + names) + 2 * SLOTS
    assert second.log.count("attempt 2 done") == waiting + SLOTS


@pytest.mark.slow
@pytest.mark.parametrize("slots", [1, SLOTS])
def test_a_lone_job_after_a_backlog_waits_for_no_timer(backlog, client, slots):
    backlog.add(plain, WARM_UP)
    before = (
        "from felixresp.tasks.worker.claims import settlements\n"
        "short_jobs._CHECK_S = supervisor._CHECK_S = settlements.LINGER_S = 1000"
    )
    backlog.start("--queues=default", f"--concurrency={slots}", before=before)
    backlog.wait_until_done()

    for _ in range(10):
        until(lambda: client.info("clients")["blocked_clients"] == 1)
        assert plain.enqueue("lone").result(WAIT_S) is None
