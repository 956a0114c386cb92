"""``App.set_up``: store a queue now, whatever the running workers declare."""

from __future__ import annotations

from felixresp.client.round_trips import RoundTrips, run_trips
from felixresp.client.shards import ask_down_shards, down_text
from felixresp.tasks import producer
from felixresp.tasks.connection import ConnectionPool
from felixresp.tasks.deploy import schedules
from felixresp.tasks.deploy.streams import find_others, others_in
from felixresp.tasks.queues import Queue
from felixresp.worker.failures import warn


def set_up(pool: ConnectionPool, queue: Queue) -> None:
    for stream in queue.streams:
        producer.set_up(pool, queue, stream)
    run_trips(replace_schedules(queue), pool.send)


def replace_schedules(queue: Queue) -> RoundTrips[None]:
    """Store the queue's schedules, and delete those that it does not declare."""
    if down := (yield from ask_down_shards()):
        text = "%s: any schedules that %s has there, in former partitions, stay"
        warn(text, down_text(down), queue.name)
    others = yield from find_others(queue, others_in(down, queue))
    stored = yield from schedules.read(queue.streams + others)
    yield from schedules.store(queue, queue.crons, stored)
    names = {cron.name for cron in queue.crons}
    yield from schedules.delete(one for one in stored if one.name not in names)
