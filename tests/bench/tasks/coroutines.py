"""Concurrent ``aenqueue`` calls beside their bare XADDs with redis.asyncio."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from statistics import median

import redis.asyncio

from felixresp.tasks import App
from felixresp.tasks.message import new_job_id
from tests.bench.harness.rounds import FELIXRESP, ratio, running

COROUTINES = 40
Enqueue = Callable[[], Awaitable[object]]


def measure(rounds: int, jobs: int) -> Iterator[str]:
    with running([FELIXRESP]) as (server,):
        ours, bare = zip(*asyncio.run(_rounds(server.url, rounds, jobs)), strict=True)
    yield f"| {COROUTINES} coroutines | aenqueue | bare XADD | ratio |"
    yield "|---|---|---|---|"
    for at, row in enumerate(("enqueues/s", "enqueues per CPU second of the producer")):
        own, its = ([rates[at] for rates in side] for side in (ours, bare))
        yield f"| {row} | {median(own):.0f} | {median(its):.0f} | {ratio(own, its)} |"


async def _rounds(url: str, rounds: int, jobs: int) -> list[list[tuple[float, float]]]:
    app = App(url)
    task = app.task(name="job")(lambda: None)
    async with redis.asyncio.from_url(url) as client:
        sides = (
            task.aenqueue,
            lambda: client.xadd("bare", {"task": "job", "id": new_job_id()}),
        )
        for side in sides:  # Connects, and creates the streams.
            await _rates(side, COROUTINES)
        found = []
        order = list(sides)
        for _ in range(rounds):
            rates = {side: await _rates(side, jobs) for side in order}
            found.append([rates[side] for side in sides])
            order.reverse()
    app.close()
    return found


async def _rates(enqueue: Enqueue, jobs: int) -> tuple[float, float]:
    """Jobs per second, and per second of this process's CPU time."""
    numbers = iter(range(jobs))

    async def produce() -> None:
        for _ in numbers:
            await enqueue()

    began, cpu_began = time.monotonic(), time.process_time()
    await asyncio.gather(*(produce() for _ in range(COROUTINES)))
    return jobs / (time.monotonic() - began), jobs / (time.process_time() - cpu_began)
