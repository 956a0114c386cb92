"""taskiq's empty task, on its broker with acknowledgements: see compare.py."""

import asyncio

import probe
from taskiq_redis import RedisStreamBroker

broker = RedisStreamBroker(probe.URL)
job = broker.task(task_name="job")(probe.async_job)


if __name__ == "__main__":
    loop = asyncio.new_event_loop()
    loop.run_until_complete(broker.startup())
    probe.produce(lambda: loop.run_until_complete(job.kiq()))
