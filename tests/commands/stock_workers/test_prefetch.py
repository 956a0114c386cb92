"""A timeout of 30 s or more restarts when the worker settles an earlier job."""

from __future__ import annotations

import random

import pytest

from tests.support.replies import as_dict
from tests.support.seeds import SEED, rounds

from .jobs import GRACE_MS, TIMEOUT_MS, Jobs


@pytest.mark.parametrize(
    "settling",
    [
        "XACK s g 2",
        "XACK s g 99 2",
        "XNACK s g FAIL IDS 1 2 DELAY 99000",
        "XNACK s g FATAL IDS 1 2",
        "XACKDEL s g IDS 1 2",
        "XDEL s 2",
        "XDELEX s IDS 1 2",
        "XDELEX s DELREF IDS 1 2",
    ],
)
@pytest.mark.parametrize("count", [1, 4])
def test_settling_a_job_restarts_the_timeouts_of_later_ones(settling, count):
    jobs = Jobs(5)
    for _ in range(4 // count):
        jobs.read("a", f"COUNT {count}")
    jobs.read("b")
    jobs.at(20_000)

    jobs.driver.script_as(jobs.driver.connect(), settling)

    assert [jobs.deadline(number) for number in (1, 3)] == [30_000, 50_000]
    assert jobs.expire_at(30_000) == [1, 5]
    assert jobs.show("XPENDING s g 3 3 1") == [["3-0", "a", 30_000, 1]]
    assert jobs.expire_at(50_000) == [3, 4]


@pytest.mark.parametrize(
    ("before", "after", "deadline_ms"),
    [
        ("XGROUP CONFIG SET s g visibility-timeout-ms 29999", "PING", 29_999),
        ("CONFIG SET group-visibility-timeout-ms 25000", "PING", 25_000),
        ("XGROUP CONFIG SET s g learn-visibility no", "PING", 30_000),
        ("XPOLL s g a", "PING", 30_000),
        ("PING", "XEXTEND s g 25000 IDS 1 2 CONSUMER a", 25_000),
    ],
)
def test_a_timeout_that_is_short_or_chosen_is_exact(before, after, deadline_ms):
    jobs = Jobs(2)
    jobs.send(f"{before}\n XREADGROUP GROUP g a STREAMS s >\n {after}")
    jobs.at(20_000)

    jobs.send("XACK s g 1")

    assert jobs.expire_at(deadline_ms) == [2]


@pytest.mark.parametrize("command", ["XGROUP CONFIG SET s g ", "CONFIG SET group-"])
def test_setting_a_timeout_takes_no_restart_back(command):
    jobs = Jobs(2)
    jobs.read("a")
    jobs.at(20_000)

    jobs.send(f"XACK s g 1\n {command}visibility-timeout-ms 5")

    assert jobs.expire_at(50_000) == [2]


@pytest.mark.parametrize("command", ["XGROUP CONFIG SET s g ", "CONFIG SET group-"])
@pytest.mark.parametrize("timeout_ms", [30_000, 40_000])
def test_a_timeout_of_30_s_or_more_restarts(command, timeout_ms):
    jobs = Jobs(2)
    jobs.send(f"{command}visibility-timeout-ms {timeout_ms}")
    jobs.read("a")
    jobs.at(20_000)

    jobs.send("XACK s g 1")

    assert jobs.expire_at(20_000 + timeout_ms) == [2]


def test_a_learned_timeout_restarts_too():
    jobs = Jobs(2)
    jobs.read("a")
    jobs.send("XAUTOCLAIM s g a 100000 0")
    jobs.at(90_000)

    jobs.send("XACK s g 1")

    assert jobs.expire_at(190_000) == [2]


@pytest.mark.parametrize(
    "delivery",
    [
        "XGROUP CONFIG SET s g priority-field n\n XREADGROUP GROUP g a STREAMS s >",
        "XREADGROUP GROUP g b STREAMS s >\n XCLAIM s g a 0 3 2 1",
        "XCLAIM s g b 0 3 2 1 FORCE\n XREADGROUP GROUP g a CLAIM 0 STREAMS s >",
    ],
)
def test_the_order_is_that_of_the_reply(delivery):
    jobs = Jobs(3)
    jobs.send(delivery)
    jobs.at(20_000)

    jobs.send("XACK s g 2")

    assert (jobs.expire_at(30_000), jobs.expire_at(50_000)) == ([3], [1])


@pytest.mark.parametrize(
    "heartbeat",
    [
        "XCLAIM s g a 0 1 JUSTID",
        "XCLAIM s g a 10000 1",
        "XCLAIM s g b 10000 1\n XREADGROUP GROUP g a STREAMS s >",
        "XREADGROUP GROUP g a COUNT 1 STREAMS s 0",
        "XEXTEND s g 60000 IDS 1 1 CONSUMER a",
    ],
)
def test_a_heartbeat_or_takeover_leaves_a_job_in_its_place(heartbeat):
    jobs = Jobs(2)
    jobs.read("a")
    jobs.at(20_000)

    jobs.send(f"{heartbeat}\n XACK s g 1")

    assert jobs.expire_at(50_000) == [2]


def test_only_streams_that_are_read_together_share_their_acks():
    jobs = Jobs(1, "stuv")
    jobs.send("XREADGROUP GROUP g a STREAMS s t u > > >")
    jobs.read("a", key="v")
    jobs.at(20_000)

    jobs.send("XACK t g 1\n DEL t")

    assert [jobs.deadline(1, key) for key in "suv"] == [30_000, 50_000, 30_000]
    assert len(jobs.group().consumers[b"a"].progress.consumers) == 2


@pytest.mark.parametrize("grace_ms", [-1, 15_000])
def test_a_dead_worker_loses_its_batch_after_the_disconnect_grace(grace_ms):
    jobs = Jobs(2)
    jobs.send(f"XGROUP CONFIG SET s g disconnect-grace-ms {grace_ms}")
    jobs.read("a")
    jobs.at(25_000)
    jobs.send("XACK s g 1")

    jobs.disconnect()

    assert jobs.expire_at(25_000 + max(grace_ms, GRACE_MS)) == [2]


def test_a_worker_that_acks_on_another_connection_is_not_dead():
    jobs = Jobs(2)
    jobs.read("a")
    jobs.at(25_000)
    jobs.disconnect()
    jobs.at(28_000)

    jobs.send("XACK s g 1")

    assert jobs.expire_at(58_000) == [2]


@pytest.mark.parametrize("left", [1000, 1300])
def test_a_batch_above_one_slice_of_expiry_is_kept_and_lost_whole(left):
    jobs = Jobs(1500)
    jobs.send("XGROUP CONFIG SET s g max-poll-entries 1500")
    jobs.read("a")
    jobs.at(20_000)

    jobs.send("XACK s g 1 " + " ".join(map(str, range(left + 2, 1501))))

    assert jobs.expire_at(50_000) == list(range(2, left + 2))


def test_the_acks_behind_a_held_job_do_not_pile_up():
    jobs = Jobs(600)
    jobs.read("a", "COUNT 1")
    jobs.read("a", "COUNT 1")
    jobs.at(5)
    jobs.send("XACK s g 1")
    while read := jobs.read("a", "COUNT 1"):
        jobs.advance(1)
        jobs.send(f"XACK s g {read[0]}")

    assert len(jobs.group().consumers[b"a"].progress._acks) < 100
    assert jobs.expire_at(30_005) == [2]


def test_a_prefetched_job_does_not_count_as_running_for_long():
    jobs = Jobs(2)
    jobs.read("a")
    jobs.at(20_000)
    jobs.send("XACK s g 1")
    jobs.at(21_000)

    row = as_dict(as_dict(jobs.show("XOVERVIEW"))["rows"][0])

    assert as_dict(row["groups"][0])["longest-run"] == 1000
    (claim,) = jobs.show("XGROUP CLAIMS s g a")
    assert as_dict(claim)["until"] == jobs.began_ms + 50_000


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("number", range(rounds(6)))
def test_deadlines_are_those_of_a_naive_model(number):
    dice, jobs = random.Random(f"{SEED} {number}"), Jobs(200, "st")
    jobs.send("CONFIG SET group-max-attempts 1")  # The model has no earlier holders.
    buffers = {"a": {}, "b": {}}  # Each job's deadline, in the order of delivery.
    for _ in range(400):
        name, buffer = dice.choice(list(buffers.items()))
        if not buffer or dice.random() < 0.15:
            read = f"XREADGROUP GROUP g {name} COUNT {dice.randint(1, 9)}"
            for key, entries in jobs.show(f"{read} STREAMS s t > >") or ():
                buffer |= {(id_, key): jobs.now_ms + TIMEOUT_MS for id_, _ in entries}
        else:
            (id_, key), *later = list(buffer)[dice.randrange(min(len(buffer), 4)) :]
            jobs.send(f"XACK {key} g {id_}")
            del buffer[id_, key]
            buffer |= dict.fromkeys(later, jobs.now_ms + TIMEOUT_MS)
        jobs.advance(dice.choice([0, 1, 100, 2000 * number]))

        for name, buffer in buffers.items():
            buffers[name] = {job: ms for job, ms in buffer.items() if ms > jobs.now_ms}
        held = buffers["a"] | buffers["b"]
        assert sum(jobs.group(key).in_flight for key in "st") == len(held)
        for job in dice.sample(list(held), min(len(held), 2)):
            assert jobs.deadline(*job) == held[job]


def test_one_slow_job_repeats_only_its_own_batch():
    jobs, buffers, runs = Jobs(100), {"a": [], "b": []}, 0
    for turn in range(120):
        for name, buffer in buffers.items():
            jobs.advance(10_000)
            if buffer and (name, turn) != ("a", 3):
                jobs.send(f"XACK s g {buffer.pop(0)}")
                runs += 1
            if len(buffer) < 3:
                buffer.extend(jobs.read(name, f"COUNT {3 - len(buffer)}"))

    assert 100 < runs <= 103


def after_deploys(attempts, acks, isolation):
    jobs = Jobs(50)
    jobs.send(f"CONFIG SET group-max-attempts {attempts}")
    jobs.send(f"CONFIG SET group-poison-isolation {isolation}")
    for name in range(attempts):
        for number in jobs.read(name)[:acks]:
            jobs.advance(1000)
            jobs.send(f"XACK s g {number}")
        jobs.disconnect()
        jobs.advance(TIMEOUT_MS)
    return jobs


@pytest.mark.parametrize(
    ("attempts", "acks", "left", "dead"),
    [(5, 2, 41, 0), (5, 0, 49, 1), (6, 2, 39, 0), (6, 0, 49, 1)],
)
def test_with_isolation_the_last_deploy_interrupts_one_job(attempts, acks, left, dead):
    jobs = after_deploys(attempts, acks, "yes")

    assert len(jobs.read("f")) == left
    assert jobs.show("XDLQ LEN s g") == dead


@pytest.mark.parametrize(("acks", "dead"), [(2, 1), (0, 50)])
@pytest.mark.parametrize("attempts", [5, 6])
def test_a_deploy_buries_no_job_that_only_waited(acks, dead, attempts):
    jobs = after_deploys(attempts, acks, "no")

    assert len(jobs.read("f")) == 50 - attempts * acks - dead
    assert jobs.show("XDLQ LEN s g") == dead
