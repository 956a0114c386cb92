"""arq with two workers that compete: retry, _defer_by, results, a unique job ID, abort,
cron, the health check."""

import asyncio
import time

import harness as h
from arq import create_pool
from arq.jobs import JobStatus
from arq.worker import async_check_health
from settings import QUEUE, REDIS


async def main():
    pool = await create_pool(REDIS, default_queue_name=QUEUE)
    broken = await pool.enqueue_job("broken", _job_id="unique-" + h.RUN)
    h.check(
        "a job ID is taken once",
        await pool.enqueue_job("broken", _job_id="unique-" + h.RUN),
        None,
    )
    h.check(
        "queued jobs",
        [job.function for job in await pool.queued_jobs(queue_name=QUEUE)],
        ["broken"],
    )
    for name in "ab":
        h.start(name, "-m", "arq", "settings.WorkerSettings")
    h.wait(
        "the workers",
        lambda: all(
            "redis_version=" in "".join(h.marks(name + ".log")) for name in "ab"
        ),
    )

    jobs = [
        await (
            pool.enqueue_job("work", i, time.time() + 1.9, _defer_by=2)
            if i % 10 == 8
            else pool.enqueue_job("work", i)
        )
        for i in range(h.N)
    ]
    later = await pool.enqueue_job("work", -1, _defer_by=3600)
    h.check("deferred", await later.status(), JobStatus.deferred)
    endless = await pool.enqueue_job("endless")
    h.wait_for_jobs()
    h.check(
        "results",
        [await job.result(h.left(), poll_delay=0.05) for job in jobs],
        [i * 2 for i in range(h.N)],
    )
    h.check(
        "tries",
        [(await job.result_info()).job_try for job in jobs[8:10]],
        [1, 2][: len(jobs[8:10])],
    )
    h.check("failure", type((await broken.result_info()).result), ValueError)
    h.wait(
        "the endless job and cron",
        lambda: h.marks("endless") and len(h.marks("tick")) >= 2,
    )
    h.check("in progress", await endless.status(), JobStatus.in_progress)
    h.check(
        "abort",
        [
            await job.abort(timeout=h.left(), poll_delay=0.05)
            for job in (endless, later)
        ],
        [True, True],
    )
    h.check("health", await async_check_health(REDIS, queue_name=QUEUE), 0)
    h.stop("a")
    h.stop("b")


h.run("arq", lambda: asyncio.run(main()))
