"""RQ with forking workers and its scheduler: retry, enqueue_in, results, dependencies,
a group, registries, requeue, stop over pub/sub."""

import time
from datetime import timedelta

import harness as h
import jobs
from redis import Redis
from rq import Queue, Repeat, Retry, Worker
from rq.command import send_shutdown_command, send_stop_job_command
from rq.group import Group


def main():
    redis = Redis.from_url(h.URL)
    bulk, high, low = (
        Queue(f"{name}-{h.RUN}", connection=redis) for name in ("bulk", "high", "low")
    )
    low.enqueue(jobs.note, "order", "low")
    high.enqueue(jobs.note, "order", "high")
    high.enqueue(jobs.note, "order", "front", at_front=True)
    high.enqueue(jobs.note, "order", "cancelled").cancel()
    h.check("queue length", (len(high), len(low)), (2, 1))
    # A worker of one queue moves each job to a second list; a worker of several queues
    # pops it.
    for name, queues in ("one", [bulk]), ("two", [high, low]):
        # Imports the jobs once, not in each fork.
        h.start(
            name,
            "-m",
            "rq.cli",
            "worker",
            "--url",
            h.URL,
            "--name",
            name + h.RUN,
            "--with-scheduler",
            "--config",
            "jobs",
            *(q.name for q in queues),
        )
    h.wait("three jobs", lambda: len(h.marks("order")) >= 3)
    h.check(
        "order of queues, at_front, cancel", h.marks("order"), ["front", "high", "low"]
    )

    def put(i):
        queue = bulk if i % 20 < 10 else low
        if i % 10 == 8:  # RQ rounds the time down to a second
            return queue.enqueue_in(
                timedelta(seconds=3), jobs.work, i, time.time() + 1.9
            )
        return queue.enqueue(jobs.work, i, retry=Retry(max=2, interval=1))

    all_jobs = [put(i) for i in range(h.N)]
    first = bulk.enqueue_in(timedelta(seconds=2), jobs.note, "chain", "first")
    second = high.enqueue(jobs.note, "chain", "second", depends_on=first)
    third = low.enqueue(jobs.note, "chain", "third", depends_on=[first, second])
    group = Group.create(connection=redis)
    group.enqueue_many(
        high, [Queue.prepare_data(jobs.note, ("group", i)) for i in range(3)]
    )
    high.enqueue(jobs.note, "repeat", 1, repeat=Repeat(times=2, interval=1))
    failing = high.enqueue(jobs.fails_once)
    h.wait_for_jobs()
    h.wait("their state", lambda: all(job.is_finished for job in all_jobs))
    h.check(
        "results", [job.return_value() for job in all_jobs], [i * 2 for i in range(h.N)]
    )
    h.check(
        "a result that is waited for",
        third.latest_result(timeout=int(h.left())).return_value,
        "third",
    )
    h.check("dependencies", h.marks("chain"), ["first", "second", "third"])
    h.check("meta", third.get_meta(), {"noted": "third"})
    h.check(
        "group",
        sorted(
            job.latest_result(timeout=int(h.left())).return_value
            for job in group.get_jobs()
        ),
        [0, 1, 2],
    )
    h.wait("a repeated job", lambda: len(h.marks("repeat")) == 3)

    h.wait("the failed registry", lambda: failing.id in high.failed_job_registry)
    h.check("traceback", "ValueError: once" in failing.latest_result().exc_string, True)
    high.failed_job_registry.requeue(failing.id)
    h.wait("the requeued job", lambda: failing.return_value(True) == "requeued")

    endless = bulk.enqueue(jobs.endless)
    h.wait("the endless job", lambda: h.marks("endless"))
    h.check("started registry", bulk.started_job_registry.get_job_ids(), [endless.id])
    h.check("workers", [w.name for w in Worker.all(queue=bulk)], ["one" + h.RUN])
    send_stop_job_command(redis, endless.id)
    h.wait("the stopped job", lambda: endless.is_stopped)
    finished = set(
        bulk.finished_job_registry.get_job_ids()
        + low.finished_job_registry.get_job_ids()
    )
    h.check(
        "finished registry", [job.id for job in all_jobs if job.id not in finished], []
    )

    h.stop("one")
    two = h.workers["two"]
    send_shutdown_command(redis, "two" + h.RUN)
    two.wait(h.left())
    h.kill("two")
    h.check("workers signed off", Worker.count(queue=bulk) + Worker.count(queue=low), 0)
    for _ in range(3):
        low.enqueue(jobs.note, "never", 1)
    h.check("empty, a script", (low.empty(), len(low)), (3, 0))


h.run("rq", main)
