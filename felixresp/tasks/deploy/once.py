"""``App.set_up``: store a queue now, whatever the running workers declare."""

from __future__ import annotations

from felixresp.client.round_trips import RoundTrips, run_trips
from felixresp.tasks import producer
from felixresp.tasks.connection import ConnectionPool
from felixresp.tasks.deploy import schedules
from felixresp.tasks.deploy.streams import find_others
from felixresp.tasks.queues import Queue


def set_up(pool: ConnectionPool, queue: Queue) -> None:
    for stream in queue.streams:
        producer.set_up(pool, queue, stream)
    run_trips(replace_schedules(queue), pool.send)


def replace_schedules(queue: Queue) -> RoundTrips[None]:
    stored = yield from schedules.read(queue.streams + (yield from find_others(queue)))
    yield from schedules.store(queue, queue.crons, stored)
    names = {cron.name for cron in queue.crons}
    yield from schedules.delete(one for one in stored if one.name not in names)
