"""An application that calls gevent's ``patch_all`` runs its jobs, or gets a message."""

from __future__ import annotations

import pytest

from tests.support.waiting import WAIT_S, until
from tests.tasks.worker.conftest import also_preloaded

pytestmark = pytest.mark.slow
REFUSAL = "felixresp: gevent has replaced the threads that the worker needs"
WARNING = "so the job of a plain task hangs"
SHOP = """
from gevent import monkey
from felixresp.tasks import App, current_job
app = App()

@app.task(name="plain")
def plain() -> None:
    for step in "abc":
        current_job().step(step, lambda: leaf.enqueue().id)

@app.task(name="leaf")
def leaf() -> None: ...
"""
ASYNC = """
@app.task(name="async")
async def awaiting() -> None:
    await leaf.aenqueue()
"""


@pytest.fixture
def start_shop(start, tmp_path):
    def start_shop(code, *flags):
        (tmp_path / "shop.py").write_text(SHOP + code)
        return start(*flags, app="shop")

    return start_shop


@also_preloaded
@pytest.mark.parametrize(
    "code", ["monkey.patch_all()", ASYNC + "app.on_start(lambda: monkey.patch_all())"]
)
def test_patched_threads_are_refused(start_shop, code):
    worker = start_shop(code)

    assert worker.process.wait(WAIT_S) == 1
    assert REFUSAL in worker.log
    assert "thread=False" in worker.log


def test_an_async_task_does_not_help_without_preloading(start_shop):
    worker = start_shop(ASYNC + "monkey.patch_all()")

    assert worker.process.wait(WAIT_S) == 1
    assert REFUSAL in worker.log


def test_a_preloaded_async_task_runs_after_a_warning(start_shop, client):
    code = "@app.task(name='idle')\nasync def idle() -> None: ...\nmonkey.patch_all()"
    worker = start_shop(code, "--preload", "--processes=2")

    client.xadd("default", {"task": "idle"})

    until(lambda: "attempt 1 done" in worker.log)
    assert worker.log.count(WARNING) == 1


@pytest.mark.parametrize("options", ["", "thread=False"])
def test_a_preloaded_async_task_can_look_up_names(start_shop, client, options):
    code = f"""
monkey.patch_all({options})
import asyncio
@app.task(name="look_up")
async def look_up() -> None:
    for _ in range(2):
        assert await asyncio.get_running_loop().getaddrinfo("127.0.0.1", 80)
"""
    worker = start_shop(code, "--preload")

    client.xadd("default", {"task": "look_up"})

    until(lambda: "attempt 1 done" in worker.log)


def test_a_patch_in_a_job_is_named_before_the_next_job_hangs(start_shop, client):
    code = """
import time
@app.task(name="patch")
def patch() -> None:
    sleep = time.sleep
    monkey.patch_all()
    print("has patched", flush=True)
    sleep(1000)
"""
    worker = start_shop(code)
    client.xadd("default", {"task": "patch"})
    until(lambda: "has patched" in worker.log)

    client.xadd("default", {"task": "leaf"})

    until(lambda: WARNING in worker.log)


@also_preloaded
def test_all_jobs_run_with_real_threads(start_shop, client):
    for task in ["plain", "async"] * 20:
        client.xadd("default", {"task": task})

    worker = start_shop(ASYNC + "monkey.patch_all(thread=False)")

    until(lambda: worker.log.count("attempt 1 done") == 20 * (1 + 3) + 20 * (1 + 1))
    assert worker.stop() == 0
    assert "has replaced the threads" not in worker.log
