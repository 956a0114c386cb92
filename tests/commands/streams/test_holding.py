"""``MAXLEN ~`` without a policy or a retention waits for groups in mode lease."""

from __future__ import annotations

from contextlib import closing

import pytest

from felixresp.engine.groups.stored.eviction import evict
from tests.commands.groups.test_xoverview import overview
from tests.commands.lanes.jobs import Jobs
from tests.commands.streams.test_trim_losses import counts
from tests.storage.harness import JournalHarness, small

NODE = 100  # entries
ADD = "XADD s MAXLEN ~ 1000 * k v"
# The first takes the fast path, and the others the regular one.
TRIMS = [ADD, "XADD s NOMKSTREAM MAXLEN ~ 1000 * k v", "XTRIM s MAXLEN ~ 1000 LIMIT 0"]


def backlog(count=2000, *, finished=0, settings="", harness=None):
    jobs = Jobs(settings, harness)
    jobs.settings.stream_node_max_entries = NODE
    jobs.fill([b""] * count)
    finish(jobs, finished)
    return jobs


def finish(jobs, count):
    while count:
        count -= jobs.ack(*jobs.poll(min(count, 500)))


def first(jobs):
    return jobs.keyspace.stream(0, b"s").first_id() >> 64


def held(jobs):
    groups = overview(jobs)["rows"][0]["groups"]
    return {one["name"]: one["beyond-maxlen"] for one in groups if one["beyond-maxlen"]}


@pytest.mark.parametrize("trim", TRIMS)
@pytest.mark.parametrize(("finished", "oldest"), [(0, 1), (299, 201), (300, 301)])
def test_a_trim_stops_at_the_node_of_the_oldest_new_job(trim, finished, oldest):
    jobs = backlog(finished=finished)

    jobs.script(f"{trim}\n{trim}")

    assert first(jobs) == oldest
    assert held(jobs) == {"g": jobs.show("XLEN s") - 1000}
    assert counts(jobs) == {}


@pytest.mark.parametrize("trim", TRIMS)
@pytest.mark.parametrize("nack", ["", "FAIL IDS 1 251", "FAIL IDS 1 251 DELAY 60000"])
def test_one_running_or_retrying_job_holds_the_later_ones_until_its_ack(trim, nack):
    jobs = backlog(finished=250)
    jobs.poll(1)
    finish(jobs, 1749)
    if nack:
        assert jobs.show(f"XNACK s g {nack}") == 1

    jobs.script(f"{trim}\n{trim}")
    assert first(jobs) == 201

    assert jobs.ack(251) == 1
    jobs.script(trim)
    assert (first(jobs), held(jobs)) == (1001, {})


@pytest.mark.parametrize(
    "commands",
    [
        "XTRIM s MAXLEN 1000",
        "XADD s MAXLEN = 1001 * k v",
        "XTRIM s MINID ~ 1001",
        "XTRIM s MAXLEN ~ 999",
        "XADD s MAXLEN ~ 999 * k v",
        "XTRIM s MAXLEN ~ 1000 KEEPREF",
        "XADD s DELREF MAXLEN ~ 1000 * k v",
        f"XCFGSET s RETENTION LIMITS\n{ADD}",
        f"CONFIG SET stream-retention limits\n{ADD}",
        f"XGROUP CONFIG SET s g mode redis\n{ADD}",
        f"XGROUP DESTROY s g\n{ADD}",
        f"XGROUP SETID s g $\n{ADD}",
    ],
)
@pytest.mark.parametrize("was_held", [False, True])
def test_other_trims_do_not_wait(commands, was_held):
    jobs = backlog()
    if was_held:
        assert jobs.show("XTRIM s MAXLEN ~ 1000") == 0

    jobs.script(commands)

    assert (first(jobs), held(jobs)) == (1001, {})


@pytest.mark.parametrize("trim", TRIMS)
@pytest.mark.parametrize(("length_max", "is_held"), [(1500, True), (1_000_000, False)])
def test_the_count_follows_a_higher_maxlen(trim, length_max, is_held):
    jobs = backlog()

    jobs.script(f"{trim}\n{trim.replace('1000', str(length_max))}")

    assert held(jobs) == ({"g": jobs.show("XLEN s") - length_max} if is_held else {})


def test_the_next_slowest_group_takes_over():
    jobs = backlog(finished=700)
    jobs.script(f"XGROUP CREATE s old 0\nXGROUP CREATE s older 0\n{ADD}")
    assert (first(jobs), held(jobs)) == (1, {"old": 1001, "older": 1001})

    jobs.script(f"XGROUP DESTROY s old\n{ADD}")
    assert (first(jobs), held(jobs)) == (1, {"older": 1002})

    jobs.script(f"XGROUP DESTROY s older\n{ADD}")
    assert (first(jobs), held(jobs)) == (701, {"g": 303})


def test_the_holder_is_listed_among_many_busier_groups():
    jobs = backlog()
    jobs.poll(1)
    finish(jobs, 1999)
    for number in range(50):
        jobs.script(f"XGROUP CREATE s busy{number} 1500")

    jobs.script(ADD)

    assert held(jobs) == {"g": 1001}


def test_a_job_below_the_cursor_holds_the_stream():
    """felixresp copy makes a group's pending jobs in this way."""
    jobs = backlog()
    jobs.script("XGROUP SETID s g $\nXCLAIM s g w 0 451 FORCE")

    jobs.script(f"{ADD}\n{ADD}")

    assert first(jobs) == 401


def test_a_dead_letter_is_kept_but_holds_nothing():
    jobs = backlog()
    jobs.nack(*jobs.poll(1), "FATAL")
    finish(jobs, 499)

    jobs.script(f"{ADD}\n{ADD}")
    assert (jobs.show("XLEN s"), held(jobs)) == (1503, {"g": 502})

    finish(jobs, 1000)
    jobs.script(f"XDLQ REDRIVE s g ALL\n{ADD}")
    assert (first(jobs), jobs.show("XLEN s"), held(jobs)) == (1, 1004, {})


def test_xtrim_removes_a_discarded_letter_while_it_waits():
    jobs = backlog()
    jobs.nack(*jobs.poll(1), "FATAL")
    finish(jobs, 499)
    jobs.script(f"{ADD}\nXDLQ DISCARD s g ALL")

    assert jobs.show("XTRIM s MAXLEN ~ 1000") == 1
    assert first(jobs) == 501


@pytest.mark.slow
@pytest.mark.parametrize("trim", TRIMS)
def test_beyond_the_bound_the_oldest_jobs_are_lost_and_logged(trim):
    jobs = backlog(1000 + 100_000 + NODE - 3)
    jobs.script(f"{trim}\n{trim}")
    assert (first(jobs), counts(jobs)) == (1, {})

    jobs.script("XADD s * k v\n" * 3 + trim)

    assert (first(jobs), counts(jobs)) == (NODE + 1, {"g": NODE})


@pytest.mark.parametrize("is_evicted", [False, True])
def test_a_group_without_consumers_holds_after_a_crash(tmp_path, is_evicted):
    with closing(JournalHarness(tmp_path, small())) as harness:
        harness.open()
        jobs = backlog(finished=300, harness=harness)
        jobs.script("XGROUP DELCONSUMER s g w")
        jobs.restart(crash=True)
        if is_evicted:
            harness.checkpoint()
            evict(jobs.group)

        jobs.script(ADD)

        assert jobs.group.resident is not is_evicted
        assert first(jobs) == 301
