"""``felixresp copy`` of stream settings, schedules, unique values and lanes."""

from __future__ import annotations

import pytest

from felixresp.cli.copy import stream_copy
from tests.cli.copy.servers import (
    FELIXRESP,
    NEW,
    OLD,
    REDIS,
    Copier,
    Raw,
    add,
    describe,
    hand_out,
)
from tests.support.replies import as_dict
from tests.support.waiting import until

GROUP = "jobs", "workers"
SETTINGS = "DUE-FIELD", "due", "UNIQUE-FIELD", "name", "RETENTION", "QUEUE"
LIMITS = (
    "key-field", "key", "priority-field", "rank", "key-max-in-flight", 1,
    "key-rate", "500 1000", "rate", "900 1000", "breaker", "9 100",
    "max-age-ms", 0, "max-lookahead-bytes", "1mb",
)  # fmt: skip


@pytest.fixture
def in_steps(monkeypatch):
    for name in ("_DUMP_MAX_BYTES", "_WHOLE_MAX_BYTES"):
        monkeypatch.setattr(stream_copy, name, 0)


def poll(ask):
    reply = ask("XREADGROUP", "GROUP", "workers", "alice", "STREAMS", "jobs", ">")
    return [id_ for id_, _ in reply[0][1]] if reply else []


def work_off(ask):
    done = []
    while ids := poll(ask):
        ask("XACK", *GROUP, *ids)
        done += ids
    return done


def pass_over(ask):
    """1-0 is claimed and 2-0 waits behind it. Above these, 3-0 is finished, 4-0 is
    claimed, 5-0 dead, 6-0 awaits redelivery, and 7-0 waits behind 4-0."""
    ask("XGROUP", "CREATE", *GROUP, 0, "MKSTREAM")
    ask("XGROUP", "CONFIG", "SET", *GROUP, *LIMITS)
    for number, key in enumerate("aabcdec", 1):
        ask("XADD", "jobs", f"{number}-0", "key", key)
    assert poll(ask) == [b"1-0", b"3-0", b"4-0", b"5-0", b"6-0"]
    ask("XACK", *GROUP, "3-0")
    ask("XNACK", *GROUP, "FATAL", "IDS", 1, "5-0")
    ask("XNACK", *GROUP, "SILENT", "IDS", 1, "6-0")


def test_a_stream_with_a_schedule_and_lanes_goes_whole(pair, tmp_path, monkeypatch):
    monkeypatch.setattr(stream_copy, "_DUMP_MAX_BYTES", 0)
    source, target = pair(FELIXRESP, FELIXRESP)
    copy, ask, there = Copier(tmp_path, source, target), Raw(source), Raw(target)
    pass_over(ask)
    ask("XCFGSET", "jobs", *SETTINGS, "MAX-BACKLOG", 50)
    later = "XADD", "jobs", "*", "name", "remind", "due", "+86400000"
    ticket = ask(*later)
    copy()

    for change in (
        ("XCRON", "SET", "jobs", "leap", "0 0 29 2 *", "FIELDS", "a", 1),
        ("XADD", "jobs", "*", "due", "+96400000"),
        ("XCFGSET", "jobs", "MAX-BACKLOG", 60),
    ):
        ask(*change)
        copy()
        assert (copy.status, copy.left) == (0, "")
        for request in (
            ("XCFGGET", "jobs"),
            ("XSCHEDULE", "LIST", "jobs"),
            ("XCRON", "LIST", "jobs"),
            ("XGROUP", "CONFIG", "GET", *GROUP),
        ):
            assert there(*request) == ask(*request)

    assert there(*later) == ticket
    assert work_off(there) == [b"6-0"]
    there("XACK", *GROUP, "1-0", "4-0")
    assert sorted(work_off(there)) == [b"2-0", b"7-0"]


@pytest.mark.usefixtures("in_steps")
@pytest.mark.parametrize("kind", [FELIXRESP, OLD, NEW])
def test_in_steps_no_waiting_entry_is_lost_and_the_key_is_named(kind, pair, tmp_path):
    source, target = pair(FELIXRESP, kind)
    copy, ask, there = Copier(tmp_path, source, target), Raw(source), Raw(target)
    pass_over(ask)
    if kind != FELIXRESP:
        ask("XDLQ", "DISCARD", *GROUP, "5-0")
    ask("XCRON", "SET", "nightly", "leap", "0 0 29 2 *", "FIELDS", "a", 1)

    for _ in range(2):
        copy()
        assert copy.status == 1
        assert "skipped jobs: jobs that a group with keys" in copy.left
        assert "skipped nightly: its scheduled entries and cron" in copy.left

    if kind == FELIXRESP:
        settings = "XGROUP", "CONFIG", "GET", *GROUP
        assert there(*settings) == ask(*settings)
        assert sorted(work_off(there)) == [b"3-0", b"6-0"]
        assert there("XDLQ", "LEN", *GROUP) == 1
        there("XACK", *GROUP, "1-0", "4-0")
    assert {b"2-0", b"7-0"} <= set(work_off(there))


@pytest.mark.usefixtures("in_steps")
def test_in_steps_the_settings_come_last(pair, tmp_path):
    """They would refuse these entries, and delete what the second group needs."""
    source, target = pair(FELIXRESP, FELIXRESP)
    copy, ask, there = Copier(tmp_path, source, target), Raw(source), Raw(target)
    hand_out(ask, "jobs", "1-0", "2-0")
    ask("XGROUP", "CREATE", "jobs", "younger", 0)
    ask("XACK", *GROUP, "1-0", "2-0")

    for id_ in ("3-0", "4-0"):
        ask("XCFGSET", "jobs", "DUE-FIELD", "", "MAX-BACKLOG", 0)
        ask("XADD", "jobs", id_, "due", "tomorrow")
        ask("XCFGSET", "jobs", *SETTINGS, "MAX-BACKLOG", 1)
        counts = copy()
        assert (copy.status, describe(target)) == (0, describe(source))
        assert there("XCFGGET", "jobs") == ask("XCFGGET", "jobs")

    assert counts["entries added"] == 1
    assert "partly copied jobs: without the values of its unique" in copy.output


def test_the_targets_defaults_apply_after_a_copy_from_redis(pair, tmp_path):
    source, target = pair(REDIS, FELIXRESP)
    copy, there = Copier(tmp_path, source, target), Raw(target)
    add(Raw(source), "jobs", "1-0", "2-0")
    there("CONFIG", "SET", "stream-max-backlog", 1)
    copy()
    there("CONFIG", "SET", "stream-max-backlog", 0)

    assert (copy.status, describe(target)) == (0, describe(source))
    assert as_dict(there("XCFGGET", "jobs"))[b"max-backlog"] == 1


@pytest.mark.slow
def test_what_the_target_appends_by_itself_is_no_foreign_change(pair, tmp_path):
    """The source is paused, as during a switch, so its entries do not come due."""
    source, target = pair(FELIXRESP, FELIXRESP)
    copy, ask, there = Copier(tmp_path, source, target), Raw(source), Raw(target)
    pass_over(ask)
    ask("XCFGSET", "jobs", *SETTINGS)
    ask("XCRON", "SET", "jobs", "t", "* * * * * *", "STAMP", "at", "FIELDS", "a", 1)
    ask("XADD", "jobs", "*", "due", "+700")
    ask("CLIENT", "PAUSE", 600_000, "WRITE")
    try:
        copy()
        had = there("XLEN", "jobs")
        until(lambda: there("XLEN", "jobs") > had)
        until(lambda: not there("XSCHEDULE", "LEN", "jobs"))
        copy()
        assert (copy.status, copy.left) == (0, "")

        for change in (("XADD", "jobs", "*", "a", 2), ("XACK", *GROUP, "4-0")):
            there(*change)
            copy()
            assert "pass --replace" in copy.left
            copy("--replace")
    finally:
        ask("CLIENT", "UNPAUSE")


def test_a_copy_in_steps_does_not_continue_after_the_targets_own_ids(
    pair, tmp_path, monkeypatch
):
    source, target = pair(FELIXRESP, FELIXRESP)
    copy, ask, there = Copier(tmp_path, source, target), Raw(source), Raw(target)
    add(ask, "jobs", "1-0")
    ask("XCFGSET", "jobs", "DUE-FIELD", "due")
    ask("XADD", "jobs", "*", "due", "+300")
    copy()
    add(ask, "jobs", "*")
    until(lambda: (ask("XLEN", "jobs"), there("XLEN", "jobs")) == (3, 2))
    add(ask, "jobs", "*")
    monkeypatch.setattr(stream_copy, "_DUMP_MAX_BYTES", 0)

    copy()

    assert (copy.status, describe(target)) == (0, describe(source))


@pytest.mark.usefixtures("in_steps")
def test_in_steps_a_lifted_retention_does_not_become_explicit_limits(pair, tmp_path):
    source, target = pair(FELIXRESP, FELIXRESP)
    copy, ask, there = Copier(tmp_path, source, target), Raw(source), Raw(target)
    hand_out(ask, "jobs", "1-0", "2-0")
    for retention in ("ACKED", "AUTO"):
        ask("XCFGSET", "jobs", "RETENTION", retention)
        copy()
    there("XGROUP", "CONFIG", "SET", *GROUP, "max-attempts", 1)
    there("XNACK", *GROUP, "FAIL", "IDS", 1, "1-0")

    assert there("XTRIM", "jobs", "MAXLEN", 0) == 1
