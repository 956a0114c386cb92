"""Dramatiq, which soon takes back the jobs of a worker that has ended."""

import signal

import dramatiq
import tally
from dramatiq.brokers.redis import RedisBroker

broker = RedisBroker(
    url=tally.URL, heartbeat_timeout=10_000, maintenance_chance=100_000
)
work = dramatiq.actor(tally.work, broker=broker)


def run_worker():
    dramatiq.Worker(broker, worker_threads=4).start()
    signal.pause()


tally.main(work.send, run_worker)
