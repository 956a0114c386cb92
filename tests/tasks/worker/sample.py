"""The application of the worker's tests. Tasks report through files in the cwd."""

from __future__ import annotations

import asyncio
import ctypes
import os
import subprocess
import time
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from pathlib import Path

from felixresp.tasks import App, Retry, current_job

app = App()
_tenant = ContextVar("tenant", default="")
_leak: list[bytes] = []
_pool: list[object] = []
_crowd = asyncio.Barrier(200)


def _began(name: str) -> None:
    with Path(name).open("a") as file:
        print(os.getpid(), file=file)


def _swap_tenant(tenant: str) -> str:
    before = _tenant.get()
    _tenant.set(tenant)
    return before


def _hold_the_gil(seconds: int) -> None:
    ctypes.PyDLL(None).sleep(seconds)


@app.task
def add(a: int, b: int) -> int:
    return a + b


@app.task
def total(count: int) -> int:
    return sum(current_job().gather("sums", [add.prepare(n, 1) for n in range(count)]))


@app.cron("0 3 1 1 *")
def yearly() -> None: ...


@app.task(queue="wide", partitions=4)
async def meet() -> None:
    await _crowd.wait()


@app.task(max_attempts=2, backoff=0)
def fail() -> None:
    msg = "no\nluck"
    raise ValueError(msg)


@app.task(max_attempts=1)
def wait_once() -> None:
    if not Path("waited").exists():
        _began("waited")
        raise Retry(0, counts=False)


@app.task
def wait_for(name: str) -> int:
    _began(f"{name}.began")
    while not Path(name).exists():
        time.sleep(0.01)
    return current_job().attempt


@app.task(timeout=0.5, max_attempts=1)
def hang_in_sleep() -> None:
    program = os.posix_spawnp("sleep", ["sleep", "1000"], os.environ)
    Path("program").write_text(f"{program}\n")
    time.sleep(1000)


@app.task(timeout=0.5, max_attempts=1)
async def hang_in_await() -> None:
    await asyncio.sleep(1000)


@app.task(timeout=0.5, max_attempts=1)
async def ignore_cancellation() -> None:
    while True:
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(1000)


@app.task(timeout=0.5, max_attempts=1)
async def block_the_loop() -> None:
    time.sleep(1000)


@app.task(timeout=0.5, max_attempts=1)
def hang_in_c() -> None:
    _hold_the_gil(1000)


@app.task(max_attempts=2, backoff=0)
def crash_beside(names: list[str]) -> None:
    files = [Path(f"{name}.began") for name in names]
    while not all(file.exists() and file.read_text() for file in files):
        time.sleep(0.01)
    os._exit(7)


@app.task
def swap_tenant(tenant: str) -> str:
    return _swap_tenant(tenant)


@app.task
async def aswap_tenant(tenant: str) -> str:
    return _swap_tenant(tenant)


@app.task
def terminate_a_program() -> int:
    with subprocess.Popen(["sleep", "10"]) as program:
        program.terminate()
    return program.returncode


@app.task
def pid(grow_mib: int = 0) -> int:
    _leak.append(b"x" * (grow_mib << 20))
    return os.getpid()


@app.task(queue="wide", result_ttl=0)
def touch(name: str) -> None:
    _began(name)


@app.task
def wait_for_shutdown() -> bool:
    _began("waiting")
    return current_job().shutdown.wait(1000)


@app.task
async def clean_up(name: str) -> None:
    _began(f"{name}.began")
    try:
        await asyncio.sleep(1000)
    finally:
        await asyncio.sleep(0)
        _began(f"{name}.cleaned")


def _hide_async(name: str):
    return clean_up(name)


hidden = app.task(name="hidden")(_hide_async)
hang_hidden = app.task(name="hang_hidden", timeout=0.5, max_attempts=1)(_hide_async)


@app.on_start
async def open_pool() -> None:
    _pool.append(asyncio.get_running_loop())
    _began("opened")


@app.on_stop
def close_pool() -> None:
    _began("closed")


@app.task
async def has_the_loop_of_the_pool() -> bool:
    return _pool == [asyncio.get_running_loop()]


@app.around_run
@asynccontextmanager
async def note_errors(message):
    try:
        yield
    except Exception as error:
        _began(f"{message.id}.{type(error).__name__}")
        raise


@app.task
def freeze() -> None:
    _began("frozen")
    _hold_the_gil(1000)
