"""The windows of rates through restarts, crashes, checkpoints and clock jumps."""

from __future__ import annotations

import pytest

from felixresp.engine.groups.stored.eviction import evict
from felixresp.storage.checkpoint.checkpoint import Checkpoint
from tests.storage.harness import JournalHarness, small

from .jobs import Jobs

pytestmark = pytest.mark.slow(everywhere=True)

KEYS = "key-field k key-max-in-flight 0"
both_rates = pytest.mark.parametrize("rate", ["rate", f"{KEYS} key-rate"])
both_ends = pytest.mark.parametrize("crash", [False, True])


@pytest.fixture
def harness(tmp_path):
    harness = JournalHarness(tmp_path, small(checkpoint_bytes=2**20))
    harness.open()
    yield harness
    harness.close()


def three_a_second(harness, rate: str) -> Jobs:
    jobs = Jobs(f"{rate} '3 1000'", harness)
    jobs.add(*"a" * 12)
    return jobs


def work(jobs: Jobs, count: int = 1000) -> int:
    found = jobs.poll(count)
    return jobs.ack(*found) if found else 0


def saved_windows(harness) -> int:
    assert harness.store.checkpoint(wait=True)
    with harness.store.image.reader() as reader:
        return len(list(reader.rows("windows")))


@both_rates
@both_ends
def test_each_delivery_leaves_the_window_at_its_time(harness, rate, crash) -> None:
    jobs = three_a_second(harness, rate)
    assert work(jobs, 2) == 2
    assert saved_windows(harness) == 1
    jobs.wait(400)
    assert work(jobs) == 1
    jobs.now_ms += 599  # The downtime.
    jobs.restart(crash=crash)
    jobs.configure(f"{rate} '3 1000'")  # As a worker does at its start.

    assert work(jobs) == 0
    assert jobs.wait(1)
    assert work(jobs) == 2
    jobs.wait(400)
    assert work(jobs) == 1


@both_rates
@both_ends
def test_a_refund_is_kept(harness, rate, crash) -> None:
    jobs = three_a_second(harness, rate)
    jobs.ack(*jobs.poll()[:2])
    saved_windows(harness)
    jobs.nack(3, "SILENT")
    jobs.restart(crash=crash)

    assert work(jobs) == 1


@both_rates
@both_ends
def test_turning_a_rate_off_empties_its_window(harness, rate, crash) -> None:
    jobs = three_a_second(harness, rate)
    work(jobs)
    saved_windows(harness)
    jobs.configure(f"{rate} none")
    jobs.configure(f"{rate} '3 1000'")
    jobs.restart(crash=crash)

    assert saved_windows(harness) == 0
    assert work(jobs) == 3


@both_rates
@both_ends
def test_a_clock_that_was_set_back_costs_one_window(harness, rate, crash) -> None:
    jobs = three_a_second(harness, rate)
    jobs.wait(3_600_000)
    work(jobs)
    jobs.now_ms -= 3_600_000
    jobs.restart(crash=crash)

    assert work(jobs) == 0
    jobs.wait(1000)
    assert work(jobs, 1) == 1
    jobs.restart(crash=crash)
    assert work(jobs) == 2


@both_rates
def test_an_evicted_group_keeps_its_window(harness, rate) -> None:
    jobs = three_a_second(harness, rate)
    work(jobs, 2)
    saved_windows(harness)
    evict(jobs.group)

    assert work(jobs) == 1


@both_rates
def test_a_delivery_during_a_checkpoint_counts_once(harness, rate) -> None:
    jobs = three_a_second(harness, rate)
    work(jobs, 1)
    harness.store.checkpoint(wait=False)
    work(jobs, 1)
    harness.checkpoint()
    jobs.restart(crash=True)

    assert work(jobs) == 1


@both_rates
def test_the_windows_of_a_failed_checkpoint_are_in_the_next(harness, rate) -> None:
    jobs = three_a_second(harness, rate)
    work(jobs, 2)
    Checkpoint(jobs.keyspace, None, None).restore_unstored()
    jobs.restart(crash=False)

    assert work(jobs) == 1


def test_a_checkpoint_has_only_the_keys_that_changed() -> None:
    jobs = Jobs(f"{KEYS} key-rate '2 1000'")
    jobs.add(*"abc")
    work(jobs)
    assert jobs.group.snapshot().rate_windows.key_rate.keys() == {b"a", b"b", b"c"}
    jobs.add("b")
    work(jobs)
    assert jobs.group.snapshot().rate_windows.key_rate.keys() == {b"b"}

    jobs.add("came and went")
    work(jobs)
    jobs.wait(1000)
    assert jobs.group.snapshot().rate_windows.key_rate.keys() == {b"a", b"b", b"c"}


@pytest.mark.parametrize("end", ["time", "XGROUP DESTROY s g", "DEL s"])
def test_no_record_outlasts_its_window(harness, end) -> None:
    jobs = Jobs(f"{KEYS} key-rate '1 1000'", harness)
    jobs.add(*"abc", "long" * 500)
    work(jobs)
    jobs.restart(crash=False)
    assert saved_windows(harness) == 4

    jobs.wait(1000) if end == "time" else jobs.script(end)

    assert saved_windows(harness) == 0
