"""Limits in time: the rates, the circuit breaker and max-age-ms."""

from __future__ import annotations

import pytest

from felixresp.engine.groups.lanes.pace import Rate
from felixresp.engine.groups.poll import has_nothing

from .jobs import POLL, Jobs, numbers

with_and_without_lanes = pytest.mark.parametrize("lanes", ["", "priority-field p"])


@with_and_without_lanes
def test_the_rate_is_a_sliding_window_whose_timer_wakes_readers(lanes) -> None:
    jobs = Jobs(f"rate '3 1000' {lanes}")
    jobs.add(*"a" * 9)
    assert jobs.poll(2) == [1, 2]
    jobs.wait(400)
    assert jobs.poll() == [3]
    jobs.nack(1)

    assert jobs.poll() == []
    assert jobs.show("XAUTOCLAIM s g other 9999 0")[1] == []
    assert jobs.describe()["blocked-by"] == ["rate"]
    assert not jobs.wait(599)
    assert jobs.wait(1)
    assert jobs.poll() == [1, 4]
    assert jobs.poll(options="CLAIM 600") == [2, 3]


def test_a_group_that_waits_for_its_rate_needs_no_attention() -> None:
    jobs = Jobs("rate '1 3600000'")
    jobs.add(*"aa")
    jobs.ack(*jobs.poll())
    jobs.wait(600_000)
    assert jobs.describe()["state"] == "runs"
    jobs.wait(3_600_000)
    assert jobs.describe()["state"] == "unread"


def test_a_large_rate_takes_bounded_memory_and_errs_on_the_safe_side() -> None:
    rate = Rate()
    rate.configure("50000 50000")
    for now_ms in range(50_000):
        rate.charge(1, now_ms)
    rate.tick(74_999)

    assert len(rate._items) < 8192
    assert 25_000 - 13 <= rate.room <= 25_000


def test_each_key_has_its_own_rate_which_outlives_a_seek() -> None:
    jobs = Jobs("key-field k key-max-in-flight 0 key-rate '2 1000'")
    jobs.add(*"aaab", "", "", "")
    assert jobs.poll() == [1, 4, 5, 2, 6, 7]
    jobs.script("XGROUP SEEK s g 2")

    assert jobs.poll() == [4, 5, 6, 7]
    assert jobs.poll() == []
    assert not jobs.wait(999)
    assert jobs.wait(1)
    assert jobs.poll() == [3]


@with_and_without_lanes
def test_the_breaker_lets_one_new_entry_go_until_one_is_acknowledged(lanes) -> None:
    jobs = Jobs(f"breaker '2 1000' {lanes}")
    jobs.add(*"a" * 7)
    jobs.poll(4)
    jobs.nack(1)
    jobs.ack(2)
    jobs.nack(3)
    assert jobs.describe()["blocked-by"] == []
    jobs.nack(4)

    assert jobs.describe()["blocked-by"] == ["breaker"]
    for probe in (5, 6):
        assert jobs.poll() == []
        assert not jobs.wait(999)
        assert jobs.wait(1)
        assert jobs.poll() == [probe]
    jobs.ack(6)
    assert jobs.poll() == [1, 3, 4, 7]
    opened, closed = jobs.keyspace.ledger.notices
    assert "breaker is open after 2 failures" in opened
    assert "breaker is closed" in closed


@with_and_without_lanes
def test_a_lapsed_hand_out_is_one_failure_and_an_owed_entry_may_probe(lanes) -> None:
    jobs = Jobs(f"breaker '2 1000' {lanes}")
    jobs.add(*"aaa")
    for _ in range(2):
        assert jobs.poll() == [1, 2, 3]
        jobs.wait(30_000)

    assert jobs.poll() == []
    jobs.wait(1000)
    assert jobs.poll() == [1]


@with_and_without_lanes
def test_old_entries_expire_unless_claimed_or_redriven(lanes) -> None:
    jobs = Jobs(lanes)
    jobs.add(*"a" * 8)
    jobs.poll(3)
    jobs.nack(1, "FATAL")
    jobs.nack(2)
    jobs.script("XDLQ REDRIVE s g 1")
    jobs.add(*"a" * 4)
    jobs.configure("max-age-ms 1000")
    jobs.wall_ms = 1011

    assert jobs.poll() == [1, 11, 12]
    found = jobs.describe()
    assert [found[n] for n in ("expired", "dead-letters", "in-flight")] == [8, 0, 4]
    jobs.nack(3)
    assert (jobs.poll(), jobs.describe()["expired"]) == ([], 9)
    assert jobs.info()["entries-read"] == 12


def test_a_reader_is_woken_to_expire_what_fills_the_look_ahead() -> None:
    jobs = Jobs("key-field k max-lookahead-bytes 64kb max-age-ms 5000")
    jobs.wall_ms = 0
    jobs.fill([b"a"] * 2400 + [b"b"])
    jobs.wait()
    assert jobs.poll() == [1]
    block = jobs.run(POLL.format(1, "BLOCK 0"))
    jobs.wall_ms = 7000

    assert not has_nothing(jobs.group, jobs.now_ms)
    assert numbers(jobs.again(POLL.format(1, "BLOCK 0"), block)) == [2401]


def test_an_entry_that_is_too_old_absorbs_no_new_job() -> None:
    jobs = Jobs("key-field k max-age-ms 1000")
    jobs.script("XCFGSET s UNIQUE-FIELD u")
    first = jobs.show("XADD s * u 1")
    jobs.wait()
    jobs.wall_ms += 1000
    assert jobs.show("XADD s * u 1") == first
    jobs.wall_ms += 1
    assert jobs.show("XADD s * u 1") != first
