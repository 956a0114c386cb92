"""Healthy workers get each job as often as on Redis, and others lose theirs in time."""

from __future__ import annotations

import pytest

from tests.support.replies import as_dict
from tests.support.seeds import SEED, rounds
from tests.support.sweeps import long_after

from .fleet import Fleet
from .jobs import GRACE_MS, TIMEOUT_MS

pytestmark = pytest.mark.slow(everywhere=True)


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


@pytest.mark.parametrize("number", range(rounds(20)))
def test_a_longer_timeout_never_delivers_a_job_more_often(number):
    for timeout_ms in TIMEOUT_MS, TIMEOUT_MS + 1, 40_000, 120_000:
        fleet = Fleet(f"{SEED} {number}", "lease", recovery="")
        for key in fleet.library.keys:
            fleet.send(f"XGROUP CONFIG SET {key} g visibility-timeout-ms {timeout_ms}")

        fleet.finish()

        assert set(fleet.deliveries.values()) == {1}, (timeout_ms, fleet.library)


@pytest.mark.slow
@pytest.mark.parametrize("number", long_after(5, range(rounds(40))))
def test_the_advice_repeats_only_the_jobs_of_a_killed_worker(number):
    fleet = Fleet(f"{SEED} {number}", "redis", habits=True)
    library = fleet.library
    fleet.finish()
    fleet.enqueue()
    fleet.run_until(lambda: any(worker.held for worker in fleet.workers))

    modes = fleet.take_advice()
    fleet.finish()

    # A plain XPENDING may be a monitor's, and it has found nothing to claim.
    has_loop = library.recovery in ("XAUTOCLAIM", "XPENDING IDLE")
    if library.recovery != "XPENDING IDLE" or library.connections == "one":
        assert modes == {"redis" if has_loop else "lease"}, library
    assert set(fleet.deliveries.values()) == {1}, library

    fleet.enqueue()
    fleet.run_until(lambda: any(worker.held for worker in fleet.workers))
    victim = max(fleet.workers, key=lambda worker: len(worker.held))
    victim.kill()
    fleet.finish()

    repeated = {job for job, count in fleet.deliveries.items() if count > 1}
    assert repeated >= set(victim.held), library
    if not library.acks_late:  # Fewer of those run out of jobs later than measured.
        assert repeated == set(victim.held), library


@pytest.mark.parametrize(
    "habit", [{"long_job_ms": 45_000}, {"sorts": True}, {"acks_late": True}]
)
def test_each_habit_repeats_jobs_without_the_advice(habit):
    plain = {"recovery": "", "batch": 0, "threads": 1, "job_max_ms": 20_000}
    fleet = Fleet("habits", "lease", **plain, **habit)

    fleet.run_to(300_000)

    assert max(fleet.deliveries.values()) > 1
