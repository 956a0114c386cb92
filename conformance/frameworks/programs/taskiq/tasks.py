"""The broker and its task, imported by main.py and by `taskiq worker tasks:broker`."""

import harness as h
from taskiq_redis import RedisAsyncResultBackend, RedisStreamBroker

broker = RedisStreamBroker(
    h.URL,
    queue_name=f"taskiq:{h.RUN}",
    consumer_group_name="g",
    xread_block=1000,
    idle_timeout=60_000,
).with_result_backend(RedisAsyncResultBackend(h.URL, result_ex_time=60))


@broker.task(task_name="work")
async def work(i: int) -> int:
    h.mark("done", i)
    return i * 2
