"""Docket, with a short timeout for redelivery."""

import asyncio
from datetime import timedelta

import tally
from docket import Docket, Worker

loop = asyncio.new_event_loop()
docket = loop.run_until_complete(Docket(url=tally.URL).__aenter__())


async def work(number):
    await asyncio.to_thread(tally.work, number)


async def run_worker():
    async with Worker(docket, redelivery_timeout=timedelta(seconds=10)) as worker:
        await worker.run_forever()


docket.register(work)
tally.main(
    lambda number: loop.run_until_complete(docket.add(work)(number)),
    lambda: loop.run_until_complete(run_worker()),
)
