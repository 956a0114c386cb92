"""Tasks that run until they are killed. Each holds a lock for as long as it runs."""

from __future__ import annotations

import asyncio
import ctypes
import fcntl
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from felixresp.tasks import App, JobFailed, current_job
from felixresp.tasks.worker.child.timeouts import CLEANUP_S, _own_timer
from tests.tasks.worker import sample

TIME_OUT = "time-out"

app = App()
wait_for = app.task(name="wait_for")(sample.wait_for.func)


@app.on_failure
def note_failure(*_) -> None:
    Path("failed").touch()


@contextmanager
def _locked(name):
    with Path(name).open("a") as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        print(os.getpid(), file=file, flush=True)
        yield


def _sleep(name: str) -> None:
    with _locked(name):
        time.sleep(1000)


shared = app.task(name="shared")(_sleep)
isolated = app.task(name="isolated", timeout=1000)(_sleep)


@app.task(timeout=1000)
def in_c(name: str) -> None:
    with _locked(name):
        ctypes.PyDLL(None).sleep(1000)


@app.task
async def awaiting(name: str) -> None:
    with _locked(name):
        await asyncio.sleep(1000)


@app.task
async def blocking(name: str) -> None:
    _sleep(name)


@app.task
async def in_thread(name: str) -> None:
    await asyncio.to_thread(_sleep, name)


@app.task
async def in_own_executor(name: str) -> None:
    await asyncio.get_running_loop().run_in_executor(ThreadPoolExecutor(), _sleep, name)


def _command(name):
    # A killed process keeps its lock until the kernel has freed its memory.
    code = f"from {__name__} import _sleep; big = b'x' * 2**28; _sleep({name!r})"
    return sys.executable, "-c", code


@app.task
async def in_subprocess(name: str) -> None:
    await (await asyncio.create_subprocess_exec(*_command(name))).wait()


@app.task
async def in_popen(name: str) -> None:
    subprocess.Popen(_command(name))
    await asyncio.sleep(1000)


@app.task
async def stubborn_in_thread(name: str) -> None:
    try:
        await asyncio.to_thread(_sleep, name)
    finally:
        await asyncio.sleep(1000)


def timing_out(function, **options):
    """Make a task whose timeout is paused until the test creates the file TIME_OUT."""

    async def task(name: str) -> None:
        run = _own_timer.get().run
        run.is_untimed = lambda _: not Path(TIME_OUT).exists()
        await function(name)

    options.setdefault("name", f"timed_{function.__name__}")
    return app.task(timeout=1, **options)(task)


times_out = timing_out(in_thread.func)
times_out_cleanly = timing_out(awaiting.func)
ignores_timeout = timing_out(stubborn_in_thread.func)


@app.task
async def delays_the_loop(name: str) -> None:
    """Once the file exists, keep the loop from running, as busy threads can."""
    with _locked(f"{name}.began"):
        while not Path(name).exists():
            await asyncio.sleep(0.01)
        asyncio.get_running_loop().call_soon(time.sleep, CLEANUP_S + 0.5)
        await asyncio.sleep(0.01)


@timing_out
async def stops_at_a_step(name: str) -> None:
    asyncio.get_running_loop().run_in_executor(None, _sleep, name)
    for number in range(10_000):
        await current_job().astep(f"pause {number}", asyncio.sleep, 0.1)


@app.task
def in_inner_loop(name: str):
    return in_subprocess.func(name)


@app.task
async def past_the_loop(name: str) -> None:
    await asyncio.wrap_future(ThreadPoolExecutor().submit(_sleep, name))


@app.task
async def stubborn(name: str) -> None:
    with _locked(name):  # An abandoned job would never release it.
        pass
    while True:
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(1000)


@app.task(max_attempts=1)
def is_alone(name: str) -> bool:
    with _locked(name):
        return True


@app.task
def has_failed_child(name: str) -> bool:
    calls = [wait_for.prepare(name)]
    (outcome,) = current_job().gather("child", calls, return_exceptions=True)
    return isinstance(outcome, JobFailed)
