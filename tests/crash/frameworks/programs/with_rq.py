"""RQ with one queue, whose jobs are retried if a worker abandons them."""

import tally
from redis import Redis
from rq import Queue, Retry, Worker

queue = Queue(connection=Redis.from_url(tally.URL))


def run_worker():
    Worker(
        [queue], maintenance_interval=2, job_monitoring_interval=2, worker_ttl=20
    ).work()


tally.main(lambda n: queue.enqueue(tally.work, n, retry=Retry(max=10)), run_worker)
