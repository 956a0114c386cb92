"""The worker's functions and settings, for `arq settings.WorkerSettings`."""

import asyncio

import harness as h
from arq import Retry, cron
from arq.connections import RedisSettings

QUEUE = "arq:queue-" + h.RUN
REDIS = RedisSettings.from_dsn(h.URL)


async def work(_ctx, i, not_before=0.0):
    try:
        return h.job(i, not_before)
    except RuntimeError:
        raise Retry(defer=1) from None


async def broken(_ctx):
    msg = "always"
    raise ValueError(msg)


async def endless(_ctx):
    h.mark("endless")
    await asyncio.sleep(h.LIMIT)


async def tick(_ctx):
    h.mark("tick")


class WorkerSettings:
    functions = work, broken, endless
    cron_jobs = (cron(tick, name="tick-" + h.RUN, second=set(range(60))),)
    redis_settings = REDIS
    queue_name = QUEUE
    allow_abort_jobs = True
    keep_result = 120
    poll_delay = 0.1
