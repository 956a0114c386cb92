"""Which entry goes next: keys, priorities, turns, and what commands show of them."""

from __future__ import annotations

import pytest

from felixresp.engine.groups.poll import has_nothing
from tests.support.replies import as_dict

from .jobs import POLL, Jobs, numbers


def test_a_key_has_one_entry_in_flight_and_entries_without_one_have_no_limit() -> None:
    jobs = Jobs("key-field k")
    jobs.add("a", "a", "b", "", "", "b")

    assert jobs.poll() == [1, 3, 4, 5]
    assert jobs.poll() == []
    jobs.ack(3)
    assert jobs.poll() == [6]


@pytest.mark.parametrize(
    ("limit", "options", "expected"),
    [
        (0, "", [1, 4, 6, 2, 5, 3]),
        (2, "", [1, 4, 6, 2, 5]),
        (1, "NOACK", [1, 4, 6, 2, 5, 3]),
    ],
)
def test_keys_take_turns(limit, options, expected) -> None:
    jobs = Jobs(f"key-field k key-max-in-flight {limit}")
    jobs.add(*"aaabbc")

    assert jobs.poll(2, options) + jobs.poll(9, options) == expected


def test_higher_priorities_go_first_and_odd_values_are_clamped_or_zero() -> None:
    jobs = Jobs("priority-field p")
    jobs.add(
        ":-1", ":x", ":100", ":" + "9" * 5000, ":+007", "", ":-101", ":-100", ":1.5"
    )

    assert jobs.poll() == [3, 4, 5, 2, 6, 9, 1, 7, 8]
    assert [row[0] for row in jobs.show("XPENDING s g - + 3")] == ["1-0", "2-0", "3-0"]


def test_the_first_field_of_the_name_counts_and_long_keys_stay_apart() -> None:
    jobs, long = Jobs("key-field k"), "x" * 40
    jobs.script(f"""
        XADD s 1 v k k a k b
        XADD s 2 k a
        XADD s 3 k b
        XADD s 4 k {long}1
        XADD s 5 k {long}2
        XADD s 6 k {long}1
    """)

    assert jobs.poll() == [1, 3, 4, 5]
    assert [jobs.explain(6)[name] for name in ("key", "behind")] == [f"{long}1", "4-0"]


def test_a_failed_entry_keeps_its_key_and_comes_first_afterwards() -> None:
    jobs = Jobs("key-field k priority-field p")
    jobs.add("a")
    jobs.poll()
    jobs.nack(1, options="DELAY 500")
    jobs.add("a:9", "b:5", "c:7")

    assert jobs.poll(1) == [4]
    assert jobs.wait(500)
    assert jobs.poll() == [1, 3]
    assert jobs.explain(2)["attempts"] == 0


def test_a_dead_letter_frees_its_key_and_redriven_ones_wait_for_it() -> None:
    jobs = Jobs("key-field k")
    jobs.add(*"aaaa")
    for entry in (1, 2):
        assert jobs.poll() == [entry]
        jobs.nack(entry, "FATAL")
    assert jobs.poll() == [3]
    jobs.script("XDLQ REDRIVE s g 1 2")

    assert jobs.show("XAUTOCLAIM s g other 1000 0")[1] == []
    assert jobs.show("XCLAIM s g other 0 1") == []
    for done, following in ((3, 1), (1, 2), (2, 4)):
        assert jobs.poll() == []
        jobs.ack(done)
        assert jobs.poll() == [following]


def test_force_passes_the_limit_and_claims_are_taken_over() -> None:
    jobs = Jobs("key-field k")
    jobs.add(*"aaa")
    jobs.poll()

    assert jobs.show("XCLAIM s g other 0 2 FORCE JUSTID") == ["2-0"]
    assert jobs.poll(options="CLAIM 0") == [1, 2]
    jobs.ack(1)
    assert jobs.poll() == []
    jobs.ack(2)
    assert jobs.poll() == [3]


def test_lastid_skips_waiting_entries() -> None:
    jobs = Jobs("key-field k")
    jobs.add(*"aaaaa")
    jobs.poll()
    jobs.script("XCLAIM s g w 0 1 LASTID 4\nXACK s g 1")

    assert jobs.poll() == [5]


def test_a_deleted_entry_is_gone_but_one_in_flight_keeps_its_key() -> None:
    jobs = Jobs("key-field k")
    jobs.add(*"aaaaaaa")
    jobs.poll()
    jobs.script("XTRIM s MINID 5\nXDEL s 6")

    assert (jobs.poll(), jobs.info()["lag"]) == ([], 2)
    jobs.wait(30_000)
    assert jobs.poll(options="NOACK") == [5, 7]
    assert jobs.describe()["keys"] == 0


@pytest.mark.parametrize(
    ("acked", "move", "expected"), [(1, "SEEK s g 1", [2, 3]), (4, "SETID s g 2", [4])]
)
def test_a_move_fills_the_lanes_again(acked, move, expected) -> None:
    jobs = Jobs("key-field k")
    jobs.add(*"aabca")
    assert jobs.poll() == [1, 3, 4]
    jobs.ack(acked)
    jobs.script(f"XGROUP {move}")

    assert jobs.poll(2) == expected


@pytest.mark.parametrize("change", ["key-field ''", "mode redis"])
def test_without_lanes_what_was_passed_over_goes_first(change) -> None:
    jobs = Jobs("key-field k")
    jobs.add(*"aabaab")
    assert jobs.poll() == [1, 3]
    jobs.configure(change)
    jobs.add("a")

    assert jobs.info()["lag"] == 5
    assert (jobs.poll(1), jobs.poll(), jobs.poll()) == ([2], [4, 5, 6, 7], [])


def test_claims_count_for_their_new_keys() -> None:
    jobs = Jobs()
    jobs.add(*"aab")
    jobs.poll(1)
    jobs.script("CONFIG SET group-key-field k")

    assert jobs.poll() == [3]


def test_the_position_stays_below_every_waiting_entry() -> None:
    jobs = Jobs("priority-field p")
    jobs.add(":0", ":1", ":1", ":1", ":0", ":1")
    jobs.ack(*jobs.poll(4))

    info = jobs.info()
    assert (info["last-delivered-id"], info["entries-read"], info["lag"]) == (
        "0-0",
        4,
        2,
    )
    assert [jobs.explain(n)["state"] for n in (1, 2)] == ["new", "finished"]
    jobs.ack(*jobs.poll(1))
    assert [jobs.describe()[name] for name in ("head", "cursor")] == ["4-0", "4-0"]
    jobs.ack(*jobs.poll(1))
    assert [jobs.describe()[name] for name in ("head", "cursor")] == ["6-0", "6-0"]


def test_describe_and_the_overview_show_blocked_keys() -> None:
    jobs = Jobs("key-field k key-rate '1 3600000'")
    jobs.add(*"aab")
    assert [jobs.describe()[name] for name in ("keys", "keys-ready")] == [2, 2]
    jobs.ack(*jobs.poll())
    jobs.wait(600_000)

    found = jobs.describe()
    assert [found[name] for name in ("keys", "keys-ready", "unseen")] == [1, 0, 0]
    assert (found["blocked-by"], found["state"]) == (["keys"], "runs")
    row = as_dict(as_dict(as_dict(jobs.show("XOVERVIEW"))["rows"][0])["groups"][0])
    assert (row["blocked-by"], row["keys-blocked"]) == (["keys"], 1)
    assert (row["key-rate"], row["waiting"]) == ("1 3600000", 1)


def test_ten_woken_readers_get_one_key_each() -> None:
    jobs, request = Jobs("key-field k"), POLL.format(10, "BLOCK 0")
    jobs.add(*"a" * 200)
    jobs.poll()
    block = jobs.run(request)
    assert has_nothing(jobs.group, jobs.now_ms)
    jobs.add(*"0123456789")

    served = [numbers(jobs.again(request, block, left)) for left in range(10, 0, -1)]

    assert served == [[n] for n in range(201, 211)]
    assert has_nothing(jobs.group, jobs.now_ms)
    jobs.ack(1)
    assert any(change.WAKES for change in jobs.changes)


@pytest.mark.parametrize(
    "setting",
    [
        "rate 5",
        "rate '0 10'",
        "key-rate '1 86400001'",
        "breaker '1 0'",
        "key-max-in-flight -1",
        "max-age-ms -1",
        "max-lookahead-bytes 63kb",
        "key-field " + "x" * 129,
    ],
)
def test_a_bad_setting_changes_nothing(setting) -> None:
    jobs = Jobs()

    assert "argument must" in jobs.error(
        f"XGROUP CONFIG SET s g priority-field p {setting}"
    )
    assert jobs.show("XGROUP CONFIG GET s g priority-field") == ["priority-field", ""]
