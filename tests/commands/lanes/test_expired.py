"""XPOLL EXPIRED delivers what max-age-ms would finish."""

from __future__ import annotations

import pytest

from tests.support.replies import as_dict

from .jobs import Jobs

with_and_without_lanes = pytest.mark.parametrize("lanes", ["", "priority-field p"])


def start(settings: str, keys: str) -> Jobs:
    jobs = Jobs(f"max-age-ms 1000 {settings}")
    jobs.wall_ms = 0
    jobs.add(*keys)
    jobs.wait()
    return jobs


def age(jobs: Jobs, last: int) -> None:
    """Make the entries up to ``last`` too old."""
    jobs.wall_ms = 1001 + last


def poll(jobs: Jobs, count: int = 100) -> list[int]:
    """The entries of the reply; expired ones are negative."""
    rows = jobs.show(f"XPOLL s g w COUNT {count} EXPIRED")
    signs = [-1 if row[2][-2:] == ["expired", 1] else 1 for row in rows]
    return [int(row[0][:-2]) * sign for row, sign in zip(rows, signs, strict=True)]


@with_and_without_lanes
@pytest.mark.parametrize("cold", [False, True])
def test_old_entries_come_first_and_within_count(lanes, cold) -> None:
    jobs = start(lanes, "a" * 9)
    assert poll(jobs, 2) == [1, 2]
    jobs.nack(2)
    age(jobs, 7)
    if cold:
        jobs.chill(b"s")

    assert [poll(jobs, 4), poll(jobs, 3)] == [[-2, -3, -4, -5], [-6, -7, 8]]
    assert jobs.ack(2, 3, 4, 5, 6, 7) == 6
    assert (poll(jobs), jobs.describe()["expired"]) == ([9], 6)


def test_a_claimed_entry_is_in_the_reply_though_the_next_is_not_in_memory() -> None:
    jobs = start("", "a" * 9)
    poll(jobs, 1)
    jobs.nack(1)
    age(jobs, 1)
    jobs.ack(*poll(jobs, 2)[1:])
    jobs.nack(1)
    jobs.chill(b"s")

    assert poll(jobs) + poll(jobs) == [-1, *range(3, 10)]


@with_and_without_lanes
def test_they_wait_for_no_rate_and_use_none(lanes) -> None:
    jobs = start(f"rate '1 5000' {lanes}", "aaaaa")
    age(jobs, 1)
    assert poll(jobs) == [-1, 2]
    age(jobs, 4)
    assert poll(jobs) == [-3, -4]


@with_and_without_lanes
def test_their_ack_closes_no_breaker_and_they_are_no_probe(lanes) -> None:
    jobs = start(f"breaker '1 500' {lanes}", "aaaa")
    poll(jobs, 1)
    jobs.nack(1)
    age(jobs, 1)
    assert poll(jobs) == [-1]
    jobs.ack(1)
    assert poll(jobs) == []
    jobs.wait(500)
    age(jobs, 2)
    assert poll(jobs) == [-2, 3]


@pytest.mark.parametrize("end", ["nack", "lapse"])
def test_without_an_ack_one_comes_again_and_is_no_failure(end) -> None:
    jobs = start("breaker '1 100000'", "aa")
    age(jobs, 1)
    assert poll(jobs, 1) == [-1]
    jobs.nack(1) if end == "nack" else jobs.wait(30_000)

    assert poll(jobs) == [-1, 2]
    jobs.nack(1)
    assert (jobs.poll(), jobs.describe()["expired"]) == ([], 1)


def test_they_pass_a_busy_key_and_hold_it_until_their_ack() -> None:
    jobs = start("key-field k", "aaab")
    assert poll(jobs, 1) == [1]
    age(jobs, 2)
    assert poll(jobs) == [-2, 4]
    jobs.ack(1)
    assert poll(jobs) == []
    jobs.ack(2)
    assert poll(jobs) == [3]


@pytest.mark.parametrize("limit", ["max-in-flight 1", "max-poll-bytes 1"])
def test_a_limit_makes_none_end_silently_or_run(limit) -> None:
    jobs = start(limit, "aaa")
    age(jobs, 3)
    found = []
    for _ in range(3):
        more = poll(jobs) + poll(jobs)
        found += more
        jobs.ack(*(-entry for entry in more), 99)

    assert found == [-1, -2, -3]


def test_none_runs_because_its_backoff_ends_within_the_poll() -> None:
    jobs = start("max-poll-entries 5000 max-in-flight 5000", "")
    jobs.fill([b"a"] * 1100)
    ids = " ".join(map(str, poll(jobs, 1100)))
    jobs.show(f"XNACK s g FAIL IDS 1100 {ids} DELAY 5")
    jobs.now_ms += 5
    age(jobs, 1100)

    assert poll(jobs, 2000) + poll(jobs, 2000) == list(range(-1, -1101, -1))


def test_a_redriven_entry_is_not_expired_nor_one_after_the_limit_is_raised() -> None:
    jobs = start("", "aa")
    poll(jobs, 1)
    jobs.nack(1, "FATAL")
    jobs.script("XDLQ REDRIVE s g 1")
    age(jobs, 2)
    assert poll(jobs) == [-2, 1]
    jobs.nack(2)
    jobs.configure("max-age-ms 5000")
    assert poll(jobs) == [2]


def test_without_an_age_limit_the_option_changes_nothing() -> None:
    jobs = Jobs()
    jobs.add("a")

    ((_, _, meta),) = jobs.show("XPOLL s g w EXPIRED")
    assert "expired" not in as_dict(meta)


def relayed(settings: str, *ages: object) -> Jobs:
    """Entries of one key, each with its time in an outbox."""
    jobs = start(settings, "")
    for number, age_ms in enumerate(ages, 1):
        jobs.script(f"XADD s {number}-0 k a outbox_ms {age_ms}")
    jobs.wait()
    return jobs


@with_and_without_lanes
def test_the_times_in_outbox_and_stream_add_up(lanes) -> None:
    jobs = relayed(lanes, 601, 603, "soon", -5000, "9" * 5000, "9" * 13)
    jobs.wall_ms = 400
    assert poll(jobs) == [1, -2, 3, 4, 5, -6]
    jobs.nack(1)
    jobs.wall_ms += 1
    assert (poll(jobs), jobs.describe()["expired"]) == ([-1], 3)


@pytest.mark.parametrize("limit", ["rate", "key-field k rate", "key-field k key-rate"])
def test_what_expired_in_an_outbox_uses_no_rate(limit) -> None:
    jobs = relayed(f"{limit} '1 5000'", 2000, 2000, 0, 0)
    for entry in -1, -2, 3:
        assert poll(jobs) == [entry]
        jobs.ack(abs(entry))
    assert poll(jobs) == []


def test_what_expired_in_an_outbox_is_no_probe() -> None:
    jobs = relayed("breaker '1 500'", 0, 2000, 0, 0)
    jobs.nack(*poll(jobs, 1), "FATAL")
    jobs.wait(500)
    assert poll(jobs) == [-2]
    jobs.ack(2)
    assert [poll(jobs), poll(jobs)] == [[3], []]


def test_a_redriven_entry_from_an_outbox_does_not_expire() -> None:
    jobs = relayed("", 900)
    jobs.nack(*poll(jobs), "FATAL")
    jobs.wall_ms = 500
    jobs.script("XDLQ REDRIVE s g ALL")
    assert poll(jobs) == [1]
