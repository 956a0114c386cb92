"""Broker and actors, imported by main.py and by `dramatiq actors`."""

import os
import time

import dramatiq
import harness as h
from dramatiq.brokers.redis import RedisBroker
from dramatiq.middleware import GroupCallbacks
from dramatiq.rate_limits import ConcurrentRateLimiter
from dramatiq.rate_limits import backends as limiters
from dramatiq.results import Results
from dramatiq.results import backends as results

# The rescuer looks at every command for workers that have been silent for 2 s; by
# default that is rare, and after a minute.
eager = (
    {"heartbeat_timeout": 2000, "maintenance_chance": 1_000_000}
    if os.environ.get("RESCUER")
    else {}
)
broker = RedisBroker(url=h.URL, namespace="dramatiq-" + h.RUN, **eager)
limiter = limiters.RedisBackend(url=h.URL)
broker.add_middleware(
    Results(
        backend=results.RedisBackend(url=h.URL), store_results=True, result_ttl=120_000
    )
)
broker.add_middleware(GroupCallbacks(limiter))
dramatiq.set_broker(broker)
MUTEX = ConcurrentRateLimiter(limiter, "mutex-" + h.RUN, limit=1)


@dramatiq.actor(max_retries=3, min_backoff=200, max_backoff=500)
def work(i, not_before=0.0):
    return h.job(i, not_before)


@dramatiq.actor
def add(a, b):
    return a + b


@dramatiq.actor
def note(kind):
    h.mark(kind)


@dramatiq.actor(max_retries=200, min_backoff=50, max_backoff=200)
def alone():
    with MUTEX.acquire():
        h.mark("mutex", "in")
        time.sleep(0.05)
        h.mark("mutex", "out")


@dramatiq.actor(max_retries=0)
def broken():
    msg = "always"
    raise ValueError(msg)


@dramatiq.actor(queue_name="slow")
def slow():
    h.mark("slow")
    if h.first_time("slow"):
        time.sleep(h.LIMIT)  # until the worker is killed
    return "second worker"
