"""Limits in time: the rates, the circuit breaker and max-age-ms."""

from __future__ import annotations

from bisect import bisect_right
from random import Random

import pytest

from felixresp.engine.groups.lanes.key_rules import KeyRules
from felixresp.engine.groups.lanes.rate_limits import KeyRate, Rate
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

    assert rate.memory_bytes < 4096 * 40
    assert 25_000 - 13 <= rate.capacity <= 25_000


def test_each_key_has_its_own_rate_which_outlives_a_seek() -> None:
    jobs = Jobs("key-field k key-max-in-flight 0 key-rate '2 1000'")
    jobs.add(*"aaab", "", "", "")
    assert jobs.poll() == [1, 4, 5, 2, 6, 7]
    jobs.script("XACK s g 1 2\n XGROUP SEEK s g 2")

    assert jobs.poll() == [4, 5, 6, 7]
    assert jobs.poll() == []
    assert not jobs.wait(999)
    assert jobs.wait(1)
    assert jobs.poll() == [3]


@pytest.mark.parametrize("count", [3, 64, 65, 1000])
def test_a_key_gets_about_its_rate_and_never_more_in_bounded_memory(count) -> None:
    rng, rate, started, held = Random(count), KeyRate(KeyRules()), [], []
    rate.configure(f"{count} 6400")
    for now_ms in range(0, 64_000, 5):
        while rate.next_ms <= now_ms:
            rate.slide_next(now_ms)
        if rate.capacity(b"a"):
            rate.charge(b"a", now_ms)
            (held if rng.random() < 0.1 else started).append(now_ms)
        if held and rng.random() < 0.2:
            rate.refund(b"a", held.pop(rng.randrange(len(held))), now_ms)
        assert len(started) - bisect_right(started, now_ms - 6400) <= count
        assert rate.memory_bytes < 3000

    assert len(started) >= 0.98 * 10 * count


def test_a_long_window_does_not_grow_with_the_deliveries() -> None:
    jobs = Jobs("key-field k key-rate '3000 3600000' max-lookahead-bytes 64kb")
    sizes = set()
    for _ in range(30):
        jobs.fill([b"a", b"b"] * 100)
        assert len(jobs.poll(1000, "NOACK")) == 200
        jobs.wait()
        sizes.add(jobs.keyspace.ledger.lookahead_bytes)
    jobs.add("a", "b", "c")

    assert max(sizes) < 1000
    assert jobs.poll() == [6003]


@pytest.mark.parametrize("end", ["DEL s", "XGROUP DESTROY s g", "FLUSHALL"])
def test_a_deleted_group_frees_its_windows_without_a_garbage_collection(end) -> None:
    jobs = Jobs("key-field k key-rate '1 3600000'")
    jobs.add(*"abc")
    assert jobs.poll() == [1, 2, 3]
    key_rate = jobs.group.limits.key_rate
    assert key_rate.memory_bytes
    jobs.script(end)

    assert not key_rate.memory_bytes


LIMITS = ["rate '1 1000'", "rate '1 1000' key-field p", "key-field k key-rate '1 1000'"]


@pytest.mark.parametrize("limit", LIMITS)
@pytest.mark.parametrize("how", ["SILENT", "extended", "unsent"])
def test_an_entry_that_was_not_started_does_not_use_the_rate(limit, how) -> None:
    jobs = Jobs(limit)
    jobs.add(*"aa")
    for _ in range(3):
        assert (jobs.poll(), jobs.poll()) == ([1], [])
        jobs.wait(300)
        if how == "extended":
            jobs.script("XEXTEND s g 5000 IDS 1 1 CONSUMER w")
        if how == "unsent":
            jobs.keyspace.return_claims([jobs.group.pending[1 << 64]], jobs.now_ms)
        else:
            jobs.nack(1, "SILENT")
        assert not jobs.group.has_refused_poll
    jobs.ack(*jobs.poll())

    jobs.wait(999)
    assert jobs.poll() == []
    jobs.wait(1)
    assert jobs.poll() == [2]


@pytest.mark.parametrize("limit", LIMITS)
@pytest.mark.parametrize(
    "script",
    [
        "XNACK s g FAIL IDS 1 1",
        "XNACK s g SILENT IDS 1 1 RETRYCOUNT 0",
        "XCLAIM s g other 0 1\nXNACK s g SILENT IDS 1 1",
        "XREADGROUP GROUP g other CLAIM 0 STREAMS s >\nXNACK s g SILENT IDS 1 1",
        "XNACK s g SILENT IDS 1 2 FORCE",
    ],
)
def test_an_entry_that_may_have_been_started_uses_the_rate(limit, script) -> None:
    jobs = Jobs(f"{limit} key-max-in-flight 0")
    jobs.add(*"aa")
    assert jobs.poll() == [1]
    jobs.script(script)

    assert jobs.poll() == []


@pytest.mark.parametrize("limit", LIMITS)
def test_giving_back_an_old_delivery_does_not_refund_a_later_one(limit) -> None:
    jobs = Jobs(f"{limit} key-max-in-flight 0")
    jobs.add(*"aaa")
    assert jobs.poll() == [1]
    jobs.wait(1000)
    assert jobs.poll() == [2]
    jobs.nack(1, "SILENT")

    assert jobs.poll() == []


@with_and_without_lanes
def test_only_the_probe_itself_gives_the_probe_back(lanes) -> None:
    jobs = Jobs(f"breaker '1 1000' rate '9 1' {lanes}")
    jobs.add(*"aaaa")
    jobs.poll(2)
    jobs.nack(1)
    jobs.wait(1000)
    assert jobs.poll() == [3]
    jobs.nack(2, "SILENT")
    assert jobs.poll() == []
    jobs.nack(3, "SILENT")

    assert (jobs.poll(), jobs.poll()) == ([4], [])


def test_a_probe_is_a_new_entry_of_any_key_but_keeps_the_order_of_its_key() -> None:
    jobs = Jobs("key-field k priority-field p breaker '2 1000'")
    jobs.add("a:1", "b:1", "a:1", "c")
    for entry in jobs.poll(2):
        jobs.nack(entry)

    for probe in (4, 1):
        jobs.wait(1000)
        assert jobs.poll() == [probe]


@pytest.mark.parametrize(
    ("script", "opens"),
    [
        ("XNACK s g FATAL IDS 2 1 2", True),
        ("XGROUP CONFIG SET s g max-attempts 1\nXNACK s g FAIL IDS 2 1 2", True),
        ("XNACK s g SILENT IDS 2 1 2", False),
        ("XNACK s g FAIL IDS 1 1\nXNACK s g FATAL IDS 1 1", False),
        ("XNACK s g FATAL IDS 2 3 4 FORCE", False),
    ],
)
def test_the_breaker_counts_each_attempt_that_fails(script, opens) -> None:
    jobs = Jobs("breaker '2 1000'")
    jobs.add(*"aaaa")
    jobs.poll(2)
    jobs.script(script)

    assert jobs.describe()["blocked-by"] == ["breaker"] * opens


@pytest.mark.parametrize(("grace_ms", "opens"), [(-1, True), (100, False)])
def test_the_breaker_counts_a_dead_worker_as_max_attempts_does(grace_ms, opens) -> None:
    jobs = Jobs(f"breaker '1 1000' disconnect-grace-ms {grace_ms}")
    jobs.add("a")
    jobs.poll()
    jobs.wait(2000)
    jobs.keyspace.detach(jobs.client.id, jobs.now_ms)
    jobs.wait(10_000)

    assert jobs.explain(1)["state"] == "owed"
    assert jobs.describe()["blocked-by"] == ["breaker"] * opens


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


def test_an_entry_absorbs_new_jobs_for_a_quarter_of_the_age_limit() -> None:
    jobs = Jobs("key-field k max-age-ms 1000")
    jobs.script("XCFGSET s UNIQUE-FIELD u")
    first = jobs.show("XADD s * u 1")
    jobs.wait()
    jobs.wall_ms += 250
    assert jobs.show("XADD s * u 1") == first
    jobs.wall_ms += 1
    assert jobs.show("XADD s * u 1") != first
