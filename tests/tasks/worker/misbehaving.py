"""An application whose hooks and threads misbehave."""

from __future__ import annotations

import asyncio
import os
import time
from decimal import getcontext
from pathlib import Path

from felixresp.tasks import App, current_job

app = App()
_is_blocking = asyncio.Event()


@app.on_start
def set_precision() -> None:
    getcontext().prec = 20


def note(name: str) -> None:
    with Path(name).open("a") as file:
        print(os.getpid(), file=file)


@app.on_failure
async def alert(message, error, will_retry):  # noqa: ARG001
    if isinstance(error, KeyError):
        os._exit(1)
    if message.task.endswith("_slowly"):
        note(f"{message.id}.alerting")
        await asyncio.sleep(2.5)  # Beyond the timeout and the time to clean up.
        note(f"{message.id}.alerted")


@app.task(timeout=1, give_up_on=ValueError)
def fail_slowly() -> None:
    raise ValueError


@app.task(timeout=0.1, max_attempts=1)
async def time_out_slowly() -> None:
    await asyncio.sleep(1000)


@app.task(give_up_on=KeyError)
def fail_and_crash() -> None:
    note("ran")
    raise KeyError


@app.task(timeout=0.1, max_attempts=1)
async def leave_a_thread() -> None:
    await asyncio.to_thread(time.sleep, 1000)


@app.task
async def use_a_thread() -> int:
    return await asyncio.to_thread(os.getpid)


@app.task(timeout=1, max_attempts=1)
async def outwait_the_blocker() -> None:
    await _is_blocking.wait()
    await asyncio.sleep(0.01)


@app.task
async def block_in_a_subtask() -> None:
    async def block() -> None:
        _is_blocking.set()
        time.sleep(1.5)

    await asyncio.gather(block())


@app.task
def swap_precision(digits: int) -> int:
    before, getcontext().prec = getcontext().prec, digits
    return before


@app.task(timeout=1000)
def wait_for_shutdown() -> None:
    note("waiting")
    current_job().shutdown.wait()
