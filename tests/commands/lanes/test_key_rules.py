"""XGROUP PAUSEKEY, RESUMEKEY, LIMITKEY and KEYS."""

from __future__ import annotations

import pytest

from felixresp.commands.context import Unfinished
from felixresp.commands.groups.keys import listing
from felixresp.engine.groups.lanes.key_rules import RULES_BYTES_MAX
from tests.storage.harness import MemoryHarness, small
from tests.support.replies import as_dict

from .jobs import Jobs
from .test_random import check_lanes

LONG = "c" * 36
TIGHT = "key-field k max-lookahead-bytes 65536"


def listed(jobs, options=""):
    found = as_dict(jobs.show(f"XGROUP KEYS s g {options}"))
    return found | {"rows": [as_dict(row) for row in found["rows"]]}


def waiting(jobs, options=""):
    return [(row["key"], row["waiting"]) for row in listed(jobs, options)["rows"]]


def drain(jobs):
    served = []
    while more := jobs.poll(1000, "NOACK"):
        served += more
    return served


@pytest.mark.parametrize("key", ["a", LONG, "a%20b"])
def test_a_paused_key_gets_no_new_retried_woken_or_redriven_job(key):
    jobs = Jobs("key-field k key-max-in-flight 0")
    jobs.add(*[key] * 5, f"{key}0")
    jobs.script(f"XGROUP PAUSEKEY s g {key}0")
    assert jobs.poll(4) == [1, 2, 3, 4]

    assert [jobs.show(f"XGROUP PAUSEKEY s g {key}") for _ in range(2)] == [1, 0]
    jobs.nack(1)
    jobs.nack(2, "SILENT", "DELAY 5 SUSPEND")
    jobs.nack(3, "FATAL")
    jobs.script(f"XDLQ REDRIVE s g ALL\n XGROUP RESUMEKEY s g {key}0")
    jobs.wait()
    assert (jobs.ack(4), jobs.poll()) == (1, [6])
    assert [jobs.explain(n)["key-paused"] for n in (1, 5, 6)] == [1, 1, 0]

    assert [jobs.show(f"XGROUP RESUMEKEY s g {key}") for _ in range(2)] == [1, 0]
    assert jobs.poll() == [1, 2, 3, 5]
    assert "key-rules" not in jobs.group.stored_settings()


@pytest.mark.parametrize("ahead_ms", [0, 3_600_000])
def test_a_timed_pause_is_never_shortened_and_its_end_wakes_readers(ahead_ms):
    jobs = Jobs("key-field k")
    jobs.keyspace.ledger.wall_ahead_ms = ahead_ms
    jobs.add("a", "b")
    pauses = "a FOR 500", "a FOR 1000", "a FOR 10", "b", "b FOR 10"

    assert [jobs.show(f"XGROUP PAUSEKEY s g {one}") for one in pauses] == [
        1,
        1,
        0,
        1,
        0,
    ]
    ends = [row["paused-until"] for row in listed(jobs)["rows"]]
    assert ends == [jobs.now_ms + ahead_ms + 1000, 0]
    assert jobs.poll() == []
    assert (jobs.wait(999), jobs.wait(1)) == (False, True)
    assert (jobs.poll(), jobs.describe()["key-rules"]) == ([1], 1)


def test_only_their_exact_name_shows_the_rules_as_a_setting():
    jobs = Jobs("key-field k")
    jobs.script("XGROUP PAUSEKEY s g a")

    assert "key-rules" not in as_dict(jobs.show("XGROUP CONFIG GET s g key-*"))
    shown = as_dict(jobs.show("XGROUP CONFIG GET s g key-field key-rules"))
    assert shown == {"key-field": "k", "key-rules": "a:-1:0:0"}


def test_a_timed_pause_that_is_resumed_early_leaves_no_timer_due():
    jobs = Jobs("key-field k")
    jobs.add("a", "a")
    jobs.script("XGROUP PAUSEKEY s g a FOR 100\n XGROUP RESUMEKEY s g a")
    assert (jobs.poll(), jobs.poll()) == ([1], [])

    jobs.keyspace.run_due_timers(jobs.now_ms + 100)

    assert jobs.group.timer_at_ms > jobs.now_ms + 100


def test_own_limits_replace_the_groups_and_outlast_a_pause():
    jobs = Jobs("key-field k key-rate '2 1000'")
    jobs.add(*"aaaaaabb")
    jobs.script("XGROUP LIMITKEY s g a INFLIGHT 3 RATE 4")
    jobs.script("XGROUP PAUSEKEY s g a\n XGROUP RESUMEKEY s g a")

    assert sorted(jobs.poll()) == [1, 2, 3, 7]
    jobs.ack(1, 2, 3)
    assert jobs.poll() == [4]
    assert [row["blocked-by"] for row in listed(jobs)["rows"]] == ["rate", "in-flight"]
    jobs.script("XGROUP LIMITKEY s g a RATE 9")
    assert jobs.poll() == []
    jobs.ack(4)
    assert jobs.poll() == [5]


@pytest.mark.parametrize(("group", "own", "first"), [(5, 1, 1), (1, 5, 2)])
def test_strict_order_follows_the_own_limit(group, own, first):
    jobs = Jobs(f"key-field k priority-field p key-max-in-flight {group}")
    jobs.add("a")
    jobs.nack(*jobs.poll())
    jobs.add("a:9")

    jobs.script(f"XGROUP LIMITKEY s g a INFLIGHT {own}")

    assert jobs.poll(1) == [first]


def test_a_high_own_rate_keeps_a_small_window_through_a_crash():
    harness = MemoryHarness(small())
    harness.open()
    jobs = Jobs("key-field k key-rate '2 64000'", harness)
    jobs.script("XGROUP LIMITKEY s g a RATE 100")
    for _ in range(100):
        jobs.add("a", "b")
        jobs.poll(2, "NOACK")
        jobs.wait()

    jobs.restart(crash=True)

    windows = jobs.group.rate_windows.key_rate
    assert (windows.used(b"a"), windows.used(b"b")) == (100, 2)
    assert windows.slot_count <= 4


@pytest.mark.parametrize("is_paused_first", [True, False])
def test_a_paused_backlog_hides_no_key_and_runs_in_order(is_paused_first):
    jobs = Jobs(f"{TIGHT} priority-field p")
    jobs.settings.stream_node_max_entries = 100
    if is_paused_first:
        jobs.script("XGROUP PAUSEKEY s g a")
    jobs.fill([b"a"] * 6000)
    jobs.add("a:1", "b")
    jobs.wait()
    assert listed(jobs)["exact"] == is_paused_first

    jobs.script("XGROUP PAUSEKEY s g a")
    jobs.wait()
    assert (waiting(jobs), listed(jobs)["exact"]) == ([("a", 6001), ("b", 1)], 1)
    assert jobs.keyspace.ledger.lookahead_bytes < 2 * 6000
    assert drain(jobs) == [6002]

    jobs.script("XGROUP RESUMEKEY s g a")
    jobs.add("b", "a")
    served = drain(jobs)
    assert served.index(6003) <= 2
    assert [n for n in served if n != 6003] == [6001, *range(1, 6001), 6004]
    assert jobs.keyspace.ledger.lookahead_bytes == 0


def test_resumed_keys_take_no_more_of_the_lookahead_than_before():
    jobs = Jobs(TIGHT)
    jobs.fill([b"a", b"b", b"c"] * 600)
    for key in "abc":
        jobs.script(f"XGROUP PAUSEKEY s g {key} FOR 100")
    jobs.wait()
    jobs.wait(100)

    jobs.add("live")

    assert sorted(jobs.poll()) == [1, 2, 3, 1801]


def test_a_recovery_loop_does_not_retry_the_job_of_a_paused_key():
    jobs = Jobs("key-field k")
    jobs.add("a", "b")
    jobs.poll()
    jobs.script("XGROUP PAUSEKEY s g a")

    assert jobs.poll(9, "CLAIM 0") == [2]
    assert jobs.show("XAUTOCLAIM s g other 0 0 JUSTID")[1] == ["2-0"]
    assert jobs.show("XCLAIM s g other 0 1 JUSTID") == []
    assert jobs.show("XCLAIM s g w 0 1 JUSTID") == ["1-0"]
    assert jobs.show("XCLAIM s g other 0 1 JUSTID FORCE") == ["1-0"]


def test_many_paused_keys_hide_no_other():
    jobs, keys = Jobs(TIGHT), [b"%d" % n for n in range(150)]
    for key in keys:
        jobs.run([b"XGROUP", b"PAUSEKEY", b"s", b"g", key])
    jobs.fill([*keys, *keys, b"live"])
    jobs.wait()

    assert jobs.poll() == [301]


@pytest.mark.parametrize("rule", ["PAUSEKEY", "LIMITKEY"])
def test_counts_leave_out_deleted_jobs(rule):
    jobs = Jobs("key-field k")
    jobs.script(f"XGROUP {rule} s g {LONG}")
    jobs.fill([LONG.encode()] * 700 + [b"gone", b""])
    jobs.wait()

    jobs.script("XDEL s 350 700 701\n XTRIM s MINID 11")
    jobs.chill(b"s")

    assert (waiting(jobs), listed(jobs)["keys"]) == ([(LONG, 688)], 1)
    check_lanes(jobs)


def test_old_paused_jobs_expire_and_free_their_lane():
    jobs = Jobs("key-field k max-age-ms 100")
    jobs.script("XGROUP PAUSEKEY s g a")
    jobs.add(*"aaaa")
    jobs.wall_ms = 50
    jobs.wait()
    assert jobs.poll() == []
    jobs.wall_ms = 1050

    assert jobs.wait(1000)  # A blocked reader polls again.
    assert jobs.poll() == []
    assert (jobs.describe()["expired"], jobs.describe()["keys"]) == (4, 0)


def many_paused(settings):
    """100 paused keys alternate with 20 jobs each. A job of another key follows."""
    jobs, keys = Jobs(settings), [f"p{n}" for n in range(100)]
    jobs.configure(f"key-rules '{' '.join(sorted(f'{key}:-1:0:0' for key in keys))}'")
    jobs.add(*keys * 20, "live")
    assert any(listed(jobs)["exact"] for _ in range(5))
    return jobs


def test_many_paused_keys_expire_in_small_steps():
    jobs = many_paused("key-field k max-age-ms 10000")
    jobs.wall_ms = 20_000

    jobs.poll()

    assert 0 < jobs.describe()["expired"] < 1000
    for _ in range(10):
        jobs.poll()
    assert (jobs.describe()["expired"], jobs.describe()["keys"]) == (2001, 0)


@pytest.mark.parametrize("is_polled", [False, True])
def test_pauses_that_are_due_together_end_in_steps_and_free_their_memory(is_polled):
    jobs = Jobs("key-field k")
    empty_bytes = jobs.keyspace.data_bytes
    for number in range(3500):
        jobs.script(f"XGROUP PAUSEKEY s g {number} FOR 1000")
    jobs.add("3499")
    assert jobs.keyspace.data_bytes > empty_bytes + 3500 * 400
    assert not (is_polled and jobs.poll())
    jobs.wait(10)

    jobs.now_ms += 1000
    if is_polled:
        jobs.keyspace.run_due_timers(jobs.now_ms)
    else:
        jobs.describe()
    assert 0 < jobs.group.key_rules.count < 3500

    assert jobs.wait() or not is_polled
    assert jobs.group.key_rules.count == 0
    assert jobs.keyspace.data_bytes < empty_bytes + 20_000
    assert jobs.poll() == [1]


def test_a_large_trim_of_paused_jobs_rebuilds_the_lanes():
    jobs = many_paused("key-field k")

    jobs.script("XTRIM s MAXLEN 201")

    assert jobs.group.limits.lanes is None
    jobs.script("XGROUP RESUMEKEY s g p0")
    assert drain(jobs) == [1801, 2001, 1901]
    assert waiting(jobs, "KEY p7") == [("p7", 2)]
    check_lanes(jobs)


def test_the_list_has_each_state_and_selects():
    jobs = Jobs("key-field k key-max-in-flight 3")
    jobs.add(*"aaaaa")
    jobs.poll()
    jobs.nack(1, "FAIL", "DELAY 500 REASON refused")
    jobs.nack(2, "SILENT", "DELAY 500 SUSPEND")
    jobs.add("b", "c", "c")
    jobs.script("XGROUP PAUSEKEY s g d")

    assert listed(jobs, "COUNT 1") == {
        "keys": 4,
        "with-rules": 1,
        "exact": 1,
        "rows": [
            {"key": "a", "waiting": 2, "running": 1, "retrying": 1, "suspended": 1}
            | {"attempts": 1, "reason": "refused", "blocked-by": "in-flight"}
            | {"paused-until": 0, "own-in-flight": 0, "own-rate": 0}
        ],
    }
    assert waiting(jobs) == [("a", 2), ("c", 2), ("b", 1), ("d", 0)]
    assert waiting(jobs, "FAILING") == [("a", 2)]
    assert waiting(jobs, "PAUSED") == [("d", 0)]
    assert waiting(jobs, "KEY none") == [("none", 0)]


@pytest.mark.parametrize("meanwhile", ["DEL s", "XGROUP CONFIG SET s g mode redis"])
def test_a_long_list_lets_others_run_and_survives_them(monkeypatch, meanwhile):
    jobs, run = Jobs("key-field k"), listing.run_incrementally
    jobs.fill([b"%036d" % n for n in range(2000)])
    jobs.wait()

    def interrupted(steps):
        answer = run(steps)
        assert isinstance(answer, Unfinished)
        jobs.script(meanwhile)
        return answer

    monkeypatch.setattr(listing, "run_incrementally", interrupted)

    assert listed(jobs)["exact"] == 0


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("PAUSEKEY s g ''", "1 to 1000 bytes"),
        (f"PAUSEKEY s g {'a' * 1001}", "1 to 1000 bytes"),
        ("PAUSEKEY s g a FOR 0", "FOR must be from 1"),
        ("PAUSEKEY s g a FOR", "syntax error"),
        ("LIMITKEY s g a INFLIGHT -1", "INFLIGHT must be from 1"),
        ("LIMITKEY s g a RATE 5", "key-rate: set that first"),
        ("KEYS s g PAUSED FAILING", "syntax error"),
        ("PAUSEKEY s plain a", "needs a key-field"),
        ("KEYS s plain", "needs a key-field"),
        ("CONFIG SET s g key-rules a:-2:0:0", "must be a reply of"),
        ("CONFIG SET s g key-rules 'a:-1:0:0 a:0:1:0'", "must be a reply of"),
    ],
    ids=lambda text: text[:40],
)
def test_mistakes_are_refused(line, error):
    jobs = Jobs("key-field k")
    jobs.script("XGROUP CREATE s plain 0")

    assert error in jobs.show(f"XGROUP {line}")
    assert jobs.show("XGROUP KEYS s g RULES") == ""


@pytest.mark.slow
def test_at_the_cap_a_further_rule_is_refused_until_a_pause_ends():
    jobs = Jobs("key-field k")
    names = [f"{n:01000}" for n in range(RULES_BYTES_MAX // 1008 + 1)]
    words = " ".join(f"{name}:-1:0:0" for name in names[2:])
    jobs.run([*b"XGROUP CONFIG SET s g key-rules".split(), words.encode()])
    jobs.script(f"XGROUP PAUSEKEY s g {names[0]} FOR 10")

    assert "exceed 5 MiB" in jobs.show(f"XGROUP PAUSEKEY s g {names[1]}")
    jobs.wait()
    assert jobs.show(f"XGROUP PAUSEKEY s g {names[1]}") == 1
