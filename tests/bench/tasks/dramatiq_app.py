"""Dramatiq's empty task, without results: see compare.py."""

import dramatiq
import probe
from dramatiq.brokers.redis import RedisBroker

dramatiq.set_broker(RedisBroker(url=probe.URL))
job = dramatiq.actor(probe.job)

if __name__ == "__main__":
    probe.produce(job.send)
