"""RQ's empty jobs, on workers that do not fork for each: see jobs.py."""

import sys

import workers
from redis import Redis
from rq import Queue, SimpleWorker

queue = Queue(connection=Redis.from_url(sys.argv[1]))


def work() -> None:
    SimpleWorker([queue], connection=queue.connection).work(logging_level="ERROR")


workers.serve(work, lambda: queue.enqueue(workers.job))
