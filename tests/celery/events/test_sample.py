"""One event for each pool. ``python -m tests.celery.events`` runs the whole table."""

from __future__ import annotations

import pytest

from tests.celery.events.brokers import Felixresp, Redis
from tests.celery.events.table import EVENTS, run
from tests.support.needs import REFERENCE_REDIS, needs
from tests.support.sweeps import long_after

pytestmark = pytest.mark.slow


# The IDs are the pools: tox's oldest-celery would select some events by their names.
@pytest.mark.parametrize(
    ("event", "pool", "seconds"),
    long_after(
        1,
        [
            # A new primary waits 15 s, and in this pool only the heartbeats reconnect.
            ("failover", "solo", 17),
            ("idle-proxy", "prefork", 7),  # A closed connection has a grace of 5 s.
            ("frozen-worker", "gevent", 0),
        ],
    ),
    ids=["solo", "prefork", "gevent"],
)
def test_an_event(tmp_path, event, pool, seconds):
    assert run(tmp_path, event, pool, Felixresp, seconds) == EVENTS[event].expected


@needs(REFERENCE_REDIS)
def test_a_task_that_kills_its_worker_beside_redis(tmp_path):
    ours = run(tmp_path, "crashing-task", "threads", Felixresp)
    theirs = run(tmp_path, "crashing-task", "threads", Redis)

    assert ours == EVENTS["crashing-task"].expected
    assert not theirs.stuck_at
    assert theirs.is_worse_than(ours)
    assert not ours.is_worse_than(theirs)
