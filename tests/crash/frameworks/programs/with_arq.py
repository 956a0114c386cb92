"""arq, with a short timeout for jobs."""

import asyncio

import tally
from arq import Worker, create_pool
from arq.connections import RedisSettings

settings = RedisSettings.from_dsn(tally.URL)
loop = asyncio.new_event_loop()
asyncio.set_event_loop(loop)
pool = loop.run_until_complete(create_pool(settings))


async def work(_, number):
    await asyncio.to_thread(tally.work, number)


tally.main(
    lambda number: loop.run_until_complete(pool.enqueue_job("work", number)),
    lambda: Worker([work], redis_pool=pool, job_timeout=5, poll_delay=0.1).run(),
)
