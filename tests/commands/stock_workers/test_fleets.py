"""Healthy workers get each job as often as on Redis, and others lose theirs in time."""

from __future__ import annotations

import pytest

from tests.support.replies import as_dict
from tests.support.seeds import SEED, rounds

from .fleet import Fleet
from .jobs import GRACE_MS, TIMEOUT_MS


@pytest.mark.parametrize("number", range(rounds(40)))
def test_healthy_workers_get_each_job_as_often_as_in_mode_redis(number):
    lease, redis = (Fleet(f"{SEED} {number}", mode) for mode in ("lease", "redis"))

    lease.finish()
    redis.finish()

    assert lease.deliveries == redis.deliveries, lease.library
    assert set(redis.deliveries.values()) == {1}
    assert not lease.driver.keyspace.ledger.counts["claims_lapsed"]


@pytest.mark.parametrize("fault", ["kill", "hang"])
@pytest.mark.parametrize("number", range(rounds(20)))
def test_a_failed_workers_jobs_come_back_in_the_stated_time(number, fault):
    fleet = Fleet(f"{SEED} {number}", "lease")
    library, victim = fleet.library, fleet.workers[0]
    fleet.run_until(lambda: victim.acked >= 3 and victim.held)
    victim.hang()
    stated_ms = TIMEOUT_MS
    if fault == "kill":
        fleet.run_to(fleet.now_ms + 1000)  # An earlier close may be a healthy one.
        victim.kill()
        stated_ms = GRACE_MS if victim.pool else TIMEOUT_MS - 1000
    elif victim.pool and library.recovery in ("XAUTOCLAIM", "XPENDING IDLE"):
        stated_ms = library.min_idle_ms

    fleet.run_to(fleet.now_ms + stated_ms)

    for key, id_ in victim.held:
        job = as_dict(fleet.show(f"XEXPLAIN {key} g {id_}"))
        assert job["state"] == "owed" or fleet.deliveries[key, id_] == 2, library
    fleet.finish()
    assert fleet.deliveries == {job: 1 + (job in victim.held) for job in fleet.done}
