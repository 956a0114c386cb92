"""The first wait, and the settings late-ms and failing-ms."""

from __future__ import annotations

import random

import pytest

from felixresp.engine.groups.stored.eviction import evict
from felixresp.engine.rates import MINUTE_MS
from tests.commands.groups.test_xoverview import add, finish, group, overview
from tests.support.replies import as_dict
from tests.tools.overview.test_states import started

HOUR_MS = 60 * MINUTE_MS
GROUPS = ["max-attempts 0", "key-field k", "priority-field p", "mode redis"]


def poll(driver, count=1):
    jobs = driver.show(f"XPOLL s g a COUNT {count} VISIBILITY {10 * HOUR_MS}")
    return [job[0] for job in jobs or ()]


def first_wait(driver):
    """The group's, the stream's and the total are the same."""
    found = overview(driver)
    (row,) = found["rows"]
    assert found["first-wait"] == row["first-wait"] == row["groups"][0]["first-wait"]
    return found["first-wait"]


def stream_of(driver):
    return driver.keyspace.get(0, b"s")


@pytest.mark.parametrize("settings", GROUPS)
def test_it_is_the_age_of_the_oldest_job_that_was_never_delivered(settings):
    clocked, driver = started(settings)
    for _ in range(3):
        add(driver, 1)
        clocked.advance(HOUR_MS)
    assert first_wait(driver) == 3 * HOUR_MS

    for hours in (2, 1, 0):
        driver.script("XREADGROUP GROUP g a COUNT 1 NOACK STREAMS s >")
        assert first_wait(driver) == hours * HOUR_MS


@pytest.mark.parametrize("settings", GROUPS[:3])
@pytest.mark.parametrize(("option", "hours"), [("UNSTARTED", 1), ("", 0)])
def test_a_job_that_was_returned_unstarted_still_waits(settings, option, hours):
    clocked, driver = started(settings)
    add(driver, 1)
    (id_,) = poll(driver)
    driver.script(f"XNACK s g SILENT IDS 1 {id_} {option}")
    clocked.advance(HOUR_MS)

    assert first_wait(driver) == hours * HOUR_MS


@pytest.mark.parametrize("settings", GROUPS[:3])
@pytest.mark.parametrize(
    "ending",
    [
        "XNACK s g FAIL IDS 1 {} DELAY 3600000",
        "XNACK s g SILENT IDS 1 {} DELAY 3600000 SUSPEND",
        "XNACK s g FATAL IDS 1 {}",
        "PING {}",
    ],
)
def test_a_job_that_was_delivered_is_old_but_has_no_first_wait(settings, ending):
    clocked, driver = started(f"{settings} late-ms 1000")
    driver.script("XADD s * k a")
    driver.script(ending.format(*poll(driver)))
    clocked.advance(2 * HOUR_MS)
    driver.script("XDLQ REDRIVE s g ALL")

    assert (group(driver)["oldest"], first_wait(driver)) == (2 * HOUR_MS, 0)
    assert group(driver)["state"] != "late"


@pytest.mark.parametrize("how", ["FAIL IDS 1 {}", "SILENT IDS 1 {} SUSPEND"])
def test_jobs_behind_a_retrying_or_suspended_job_are_left_out(how):
    clocked, driver = started("key-field k")
    driver.script("XADD s * k a\n XADD s * k a")
    (id_,) = poll(driver)
    clocked.advance(MINUTE_MS)
    assert first_wait(driver) == MINUTE_MS  # Behind a job in its first run.

    driver.script(f"XNACK s g {how.format(id_)} DELAY {HOUR_MS}")
    assert first_wait(driver) == 0
    clocked.advance(2 * HOUR_MS)
    assert first_wait(driver) == 0
    assert poll(driver) == [id_]
    assert first_wait(driver) == 0

    driver.script("XADD s * k b")
    clocked.advance(MINUTE_MS)
    assert first_wait(driver) == MINUTE_MS
    driver.script(f"XACK s g {id_}")
    assert first_wait(driver) == MINUTE_MS

    driver.script("XJOB CANCEL s g " + driver.show("XREVRANGE s + - COUNT 1")[0][0])
    clocked.advance(1000)
    assert first_wait(driver) == 1000  # The wait behind that job does not come back.


def test_a_short_retry_does_not_hide_the_backlog_of_its_key():
    clocked, driver = started("key-field k")
    driver.script("XADD s * k a\n XADD s * k a")
    clocked.advance(HOUR_MS)
    driver.script(f"XNACK s g FAIL IDS 1 {poll(driver)[0]} DELAY 5000")
    clocked.advance(5000)

    driver.script(f"XACK s g {poll(driver)[0]}")

    assert first_wait(driver) == HOUR_MS


def test_a_dead_endpoint_never_makes_its_queue_late():
    clocked, driver = started("key-field k max-attempts 2 failing-ms 0 late-ms 60000")
    for _ in range(20):
        driver.script("XADD s * k a")
    for _ in range(15):
        for delay_ms in (10 * MINUTE_MS, 0):
            (id_,) = poll(driver)
            clocked.advance(10_000)
            assert first_wait(driver) <= 10_000
            driver.script(f"XNACK s g FAIL IDS 1 {id_} DELAY {delay_ms}")
            clocked.advance(delay_ms)


def test_a_key_leaves_nothing_behind_after_its_retry():
    _, driver = started("key-field k")
    driver.script("XADD s * k a\n XADD s * k a")
    driver.script(f"XNACK s g FAIL IDS 1 {poll(driver)[0]}")
    for _ in range(2):
        driver.script(f"XACK s g {poll(driver)[0]}")

    waits = stream_of(driver).groups[b"g"].limits.lanes.retry_waits
    assert (waits.began_ms, waits.since_ms) == ({}, {})


@pytest.mark.slow
def test_a_backlog_is_found_behind_thousands_of_suspended_keys():
    clocked, driver = started("key-field k")
    for key in range(1500):
        driver.script(f"XADD s * k {key}\n XADD s * k {key}")
    while ids := poll(driver, 500):
        nack = f"XNACK s g SILENT IDS {len(ids)} {' '.join(ids)}"
        driver.script(f"{nack} SUSPEND DELAY {5 * HOUR_MS}")
    clocked.advance(HOUR_MS)
    driver.script("XADD s * k other")
    clocked.advance(HOUR_MS)

    assert first_wait(driver) == HOUR_MS


def test_paused_groups_scheduled_jobs_and_ids_that_are_no_times_are_left_out():
    clocked, driver = started("")
    driver.script("XADD s 1-1 f v\n XCFGSET s DUE-FIELD due")
    driver.script(f"XADD s * due +{3 * HOUR_MS}")
    clocked.advance(HOUR_MS)
    assert first_wait(driver) == 0

    add(driver, 1)
    clocked.advance(HOUR_MS)
    assert first_wait(driver) == HOUR_MS
    driver.script("XGROUP PAUSE s g")
    assert first_wait(driver) == 0


@pytest.mark.parametrize(
    "rewind",
    [
        "XGROUP SEEK s g EARLIEST",
        "XGROUP SETID s g 0",
        "XGROUP DESTROY s g\n XGROUP CREATE s g 0",
    ],
)
def test_a_replay_waits_since_it_began(rewind):
    clocked, driver = started("")
    add(driver, 2)
    finish(driver, 2)
    clocked.advance(5 * HOUR_MS)
    driver.script(rewind)
    clocked.advance(MINUTE_MS)

    assert first_wait(driver) == MINUTE_MS


def test_a_task_queue_without_a_group_has_one_and_a_log_has_none():
    clocked, driver = started("")
    driver.script("XADD log * event login\n XADD mail * task send")
    clocked.advance(HOUR_MS)

    rows = {row["key"]: row["first-wait"] for row in overview(driver)["rows"]}

    assert rows == {"mail": HOUR_MS, "log": 0, "s": 0}


@pytest.mark.parametrize(("key", "hours"), [("k a", 0), ("f v", 2)])
def test_an_evicted_group_knows_whether_a_retry_may_hold_a_key(key, hours):
    clocked, driver = started("key-field k")
    driver.script(f"XADD s * {key}\n XADD s * {key}")
    driver.script(f"XNACK s g FAIL IDS 1 {poll(driver)[0]}")
    clocked.advance(2 * HOUR_MS)

    evict(stream_of(driver).groups[b"g"])

    assert first_wait(driver) == hours * HOUR_MS


def random_step(driver, rng, new, running):
    """``new`` has the key of each job that was never delivered."""
    step = rng.choice(["add"] * 4 + ["poll"] * 2 + ["end"] * 2 + ["remove", "claim"])
    if step == "add":
        key = rng.choice(["a", "b", "c", "''"])
        new[driver.show(f"XADD s * k {key} p {rng.randrange(3)}")] = key
    elif step == "poll":
        for id_ in poll(driver):
            running.add(id_)
            new.pop(id_, None)
    elif step == "end" and running:
        id_ = rng.choice(sorted(running))
        running.remove(id_)
        nack = f"XNACK s g FAIL IDS 1 {id_} DELAY {rng.choice([0, 5000])}"
        driver.script(rng.choice([nack, f"XACK s g {id_}"]))
    elif step in ("remove", "claim") and new:
        id_ = rng.choice(sorted(new))
        del new[id_]
        removals = [f"XDEL s {id_}", f"XJOB CANCEL s g {id_}"]
        claim = f"XCLAIM s g a 0 {id_} FORCE JUSTID\n XACK s g {id_}"
        driver.script(claim if step == "claim" else rng.choice(removals))


def retried_keys(driver):
    keys = set()
    for id_, *_ in driver.show("XPENDING s g - + 1000"):
        story = as_dict(driver.show(f"XEXPLAIN s g {id_}"))
        if story["state"] != "claimed" or story["attempts"] > 1:
            keys.add(story["key"])
    return keys


def longest_wait(driver, new, left_out):
    times = [int(id_.split("-")[0]) for id_, key in new.items() if key not in left_out]
    return driver.wall_ms - min(times, default=driver.wall_ms)


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize("settings", [*GROUPS[:3], "key-field k priority-field p"])
@pytest.mark.parametrize("seed", range(4))
def test_it_agrees_with_a_naive_model(settings, seed):
    clocked, driver = started(f"max-attempts 0 {settings}")
    driver.script("CONFIG SET stream-node-max-entries 4")
    rng, new, running, ever_held = random.Random(seed), {}, set(), set()
    for _ in range(200):
        random_step(driver, rng, new, running)
        clocked.advance(1000)

        held = retried_keys(driver)
        ever_held = (ever_held | held) & set(new.values())
        least, most = (longest_wait(driver, new, keys) for keys in (ever_held, held))
        assert least <= first_wait(driver) <= most


@pytest.mark.parametrize(
    "settings", ["", "rate '1 3600000'", "max-in-flight 1", "key-field f", "mode redis"]
)
def test_a_longer_first_wait_than_late_ms_is_late_whatever_the_cause(settings):
    clocked, driver = started(f"{settings} late-ms 20000")
    add(driver, 3)
    driver.script("XREADGROUP GROUP g a COUNT 1 STREAMS s >")
    clocked.advance(20_000)
    assert group(driver)["state"] != "late"

    clocked.advance(1)

    found = group(driver)
    assert (found["state"], found["since"]) == ("late", driver.wall_ms - 1)
    assert overview(driver)["states"]["look"] == 1
    driver.script("XGROUP CONFIG RESET s g late-ms")
    assert group(driver)["state"] != "late"


def test_late_ranks_below_no_workers_and_above_falling_behind():
    clocked, driver = started("")
    for _ in range(14):
        add(driver, 4)
        finish(driver, 1)
        clocked.advance(MINUTE_MS // 2)
    assert group(driver)["state"] == "behind"

    driver.script("XGROUP CONFIG SET s g late-ms 1000")
    assert group(driver)["state"] == "late"
    clocked.advance(MINUTE_MS)
    assert group(driver)["state"] == "unread"


@pytest.mark.parametrize(("jobs", "every_ms"), [(1, 2 * MINUTE_MS), (2, 20_000)])
def test_the_backlogs_time_is_that_at_the_present_rate(jobs, every_ms):
    clocked, driver = started("")
    add(driver, 180)
    assert group(driver)["backlog-time"] == 0
    for _ in range(30):
        clocked.advance(every_ms)
        finish(driver, jobs)

    found = group(driver)

    expected_ms = found["waiting"] / jobs * every_ms
    assert found["backlog-time"] == pytest.approx(expected_ms, rel=0.2)


def test_a_pause_does_not_count_for_the_present_rate():
    clocked, driver = started("")
    add(driver, 5)
    driver.script("XGROUP PAUSE s g")
    clocked.advance(2 * HOUR_MS)
    driver.script("XGROUP RESUME s g")
    clocked.advance(MINUTE_MS)
    finish(driver, 1)

    assert 0 < group(driver)["backlog-time"] <= 8 * MINUTE_MS


def fail_all(driver, delay_ms):
    ids = poll(driver, 100)
    driver.script(f"XNACK s g FAIL IDS {len(ids)} {' '.join(ids)} DELAY {delay_ms}")


@pytest.mark.parametrize(
    ("failing_ms", "state"), [(60_000, "failing"), (60_001, "runs"), (0, "runs")]
)
def test_failing_ms_says_how_long_retries_are_routine(failing_ms, state):
    _, driver = started(f"failing-ms {failing_ms}")
    add(driver, 1)
    fail_all(driver, 0)
    fail_all(driver, 60_000)

    assert group(driver)["state"] == state


def test_with_failing_ms_0_no_retries_need_attention_but_a_dead_letter_does():
    clocked, driver = started("max-attempts 0 failing-ms 0")
    for _ in range(14):
        add(driver, 5)
        fail_all(driver, HOUR_MS)
        clocked.advance(MINUTE_MS // 2)
    add(driver, 1)
    assert overview(driver, "BYQUEUE")["states"]["look"] == 0

    driver.script(f"XNACK s g FATAL IDS 1 {poll(driver)[0]}")

    assert overview(driver, "BYQUEUE")["states"]["dying"] == 1
