"""The application of the worker's tests. Tasks report through files in the cwd."""

from __future__ import annotations

import asyncio
import ctypes
import os
import threading
import time
from contextlib import suppress
from pathlib import Path

from felixresp.tasks import App, current_job

app = App()
_neighbour_runs = threading.Event()
_crowd = asyncio.Barrier(200)


def _began(name: str) -> bool:
    """Note the run, and return whether it is the first."""
    with Path(name).open("a") as file:
        is_first = file.tell() == 0
        print(os.getpid(), file=file)
    return is_first


def _hold_the_gil(seconds: int) -> None:
    ctypes.PyDLL(None).sleep(seconds)


@app.task
def add(a: int, b: int) -> int:
    return a + b


@app.cron("0 3 1 1 *")
def yearly() -> None: ...


@app.task(queue="wide", partitions=4)
async def meet() -> None:
    await _crowd.wait()


@app.task(max_attempts=2, backoff=0)
def fail() -> None:
    msg = "no\nluck"
    raise ValueError(msg)


@app.task
def wait_for(name: str) -> int:
    _began(f"{name}.began")
    while not Path(name).exists():
        time.sleep(0.01)
    return current_job().attempt


@app.task(max_attempts=2, backoff=0)
def crash() -> None:
    os._exit(7)


@app.task
def start_a_program() -> int:
    return os.posix_spawnp("sleep", ["sleep", "1000"], os.environ)


@app.task(timeout=0.5, max_attempts=1)
def hang_in_sleep() -> None:
    time.sleep(1000)


@app.task(timeout=0.5, max_attempts=1)
async def hang_in_await() -> None:
    await asyncio.sleep(1000)


@app.task(timeout=0.5, max_attempts=1)
async def ignore_cancellation() -> None:
    while True:
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(1000)


@app.task(timeout=5, max_attempts=1)
def hang_in_c() -> None:
    _neighbour_runs.wait()
    _hold_the_gil(1000)


@app.task(timeout=3, max_attempts=1)
def neighbour() -> int:
    """Its timeout passes while hang_in_c has the GIL."""
    if _began("neighbour"):
        _neighbour_runs.set()
        while True:
            time.sleep(0.01)
    return current_job().attempt


@app.task
def freeze() -> None:
    _began("frozen")
    _hold_the_gil(1000)
