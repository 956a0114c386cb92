"""Tasks that time out, and leave work behind that holds a lock."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path

import anyio.to_thread
from asgiref.sync import sync_to_async

from felixresp.tasks import current_job
from tests.support.waiting import until
from tests.tasks.worker.cancelling import endless
from tests.tasks.worker.cancelling.endless import _locked, _sleep, app, timing_out


async def in_asgiref(name: str) -> None:
    await sync_to_async(_sleep)(name)


async def in_anyio(name: str) -> None:
    await anyio.to_thread.run_sync(_sleep, name)


async def left_in_anyio(name: str) -> None:
    await anyio.to_thread.run_sync(_sleep, name, abandon_on_cancel=True)


# Each becomes a dead letter at its first timeout.
DYING = {
    function.__name__: timing_out(function, name=f"dying_{n}", max_attempts=1)
    for n, function in enumerate(
        [
            endless.in_thread.func,
            endless.in_own_executor.func,
            endless.in_subprocess.func,
            endless.stubborn_in_thread.func,
            in_asgiref,
            in_anyio,
            left_in_anyio,
        ]
    )
}


async def _time_out_by_itself(work) -> None:
    async with asyncio.timeout(None) as timeout:
        waiting = asyncio.ensure_future(work)
        while not Path(endless.TIME_OUT).exists():
            await asyncio.sleep(0.01)
        timeout.reschedule(0)
        await waiting


@app.task(max_attempts=1)
async def has_own_timeout(name: str) -> None:
    await _time_out_by_itself(asyncio.to_thread(_sleep, name))


@app.task(max_attempts=1)
async def wraps_own_timeout(name: str) -> None:
    try:
        await has_own_timeout(name)
    except TimeoutError:
        raise ConnectionError from None


@app.task(max_attempts=1)
def has_inner_loop(name: str):
    return _time_out_by_itself(in_asgiref(name))


@app.task
async def catches_its_cancellation(name: str) -> None:
    with suppress(asyncio.CancelledError):
        await asyncio.to_thread(_sleep, name)


catches_its_timeout = timing_out(catches_its_cancellation.func)


def _wait_for_end(name: str) -> None:
    with _locked(name):
        until(Path(f"{name}.end").exists)


async def _slow_at_first(name: str) -> None:
    if current_job().attempt == 1:
        await asyncio.to_thread(_wait_for_end, name)
    else:
        endless.is_alone.func(name)


slow_at_first = timing_out(_slow_at_first, max_attempts=2, backoff=lambda _: 0)
