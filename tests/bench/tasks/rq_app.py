"""RQ's empty task: see compare.py."""

import probe
from redis import Redis
from rq import Queue

queue = Queue(connection=Redis.from_url(probe.URL))
probe.produce(lambda: queue.enqueue(probe.job))
