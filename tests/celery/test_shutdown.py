"""Real workers that are told to stop: what they finish, and what they give back."""

from __future__ import annotations

import os
import signal

import pytest

from tests.celery.running import ALONE, PREFETCHING
from tests.support.waiting import WAIT_S, until

pytestmark = pytest.mark.slow


def test_a_warm_shutdown_finishes_one_task_and_gives_back_the_others(shop):
    shop.send("hold", "running")
    shop.send("note", "prefetched")
    worker = shop.worker(*ALONE, PREFETCHING, "-ldebug")
    until(lambda: shop.starts("running"))

    worker.process.terminate()
    until(lambda: "Canceling task consumer" in worker.log)
    shop.release("running")

    assert worker.process.wait(WAIT_S) == 0
    left = [(job["fields"][1], job["attempts"]) for job in shop.jobs("WAITING")]
    assert left == [("note", 0)]
    assert shop.group()["in-flight"] == 0


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_a_draining_worker_acks_each_task_when_it_ends(shop, pool):
    for name in ("short", "long"):
        shop.send("hold", name)
    worker = shop.worker(*ALONE, "-c2", f"--pool={pool}", "-ldebug")
    until(lambda: len(shop.starts()) == 2)

    worker.process.terminate()
    until(lambda: "Stopping Pool" in worker.log)
    shop.release("short")

    until(lambda: shop.group()["backlog"] == 1)


@pytest.mark.parametrize("size", [1, 1_000_000])
def test_a_warm_shutdown_acks_a_task_that_was_on_its_way_to_a_process(shop, size):
    worker = shop.worker(*ALONE, "-ldebug")
    until(lambda: "ready." in worker.log and shop.client.pubsub_numpat())
    inspect = shop.app.control.inspect(limit=1, timeout=WAIT_S)
    (stats,) = inspect.stats().values()
    (child,) = stats["pool"]["processes"]
    os.kill(child, signal.SIGSTOP)
    shop.send("note", "sent" + " " * size)
    until(lambda: "TaskPool: Apply" in worker.log)
    for _ in range(2):  # The event loop writes the task in its next turn.
        assert inspect.ping()

    worker.process.terminate()
    until(lambda: "Closing Pool" in worker.log)
    os.kill(child, signal.SIGCONT)

    assert worker.process.wait(WAIT_S) == 0
    assert (shop.starts(), shop.group()["backlog"]) == (["sent"], 0)


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_a_warm_shutdown_of_a_busy_worker_leaves_only_what_has_not_run(shop, pool):
    for number in range(500):
        shop.send("note", number)
    worker = shop.worker(*ALONE, PREFETCHING, "-c4", f"--pool={pool}")
    until(lambda: len(shop.starts()) > 20)

    worker.process.terminate()

    assert worker.process.wait(WAIT_S) == 0
    assert len(shop.starts()) + shop.group()["backlog"] == 500
    assert shop.dead_letters() == []


@pytest.mark.parametrize(
    ("pool", "how", "stopping"),
    [
        ("solo", signal.SIGTERM, "Warm shutdown"),
        ("solo", signal.SIGQUIT, "Cold shutdown"),
        ("gevent", signal.SIGTERM, "Warm shutdown"),
        ("threads", signal.SIGTERM, "Stopping Pool"),
    ],
)
def test_a_shutdown_gives_back_the_rest_of_a_batch(shop, pool, how, stopping):
    shop.send("hold", "running")
    shop.send("hold_the_gil", "next", 1)  # The pool may have taken it already.
    for _ in range(10):
        shop.send("note", "prefetched")
    worker = shop.worker(*ALONE, PREFETCHING, f"--pool={pool}", "-ldebug")
    until(shop.starts)

    worker.process.send_signal(how)
    until(lambda: stopping in worker.log)
    shop.release("running")
    worker.process.wait(WAIT_S)

    assert (shop.starts("prefetched"), shop.dead_letters()) == (0, [])
    left = [job["attempts"] for job in shop.jobs("WAITING")]
    assert left == [0] * (12 - len(shop.starts()))
