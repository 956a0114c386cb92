"""A paused key is never forgotten, and never an alarm."""

from __future__ import annotations

import pytest

from felixresp.diagnosis.notes import paused_keys
from felixresp.diagnosis.overview import Group
from felixresp.engine.groups.stored.eviction import evict_idle_groups
from felixresp.engine.rates import MINUTE_MS
from tests.commands.groups.test_xoverview import group
from tests.tools.overview.test_first_wait import HOUR_MS, poll, stream_of
from tests.tools.overview.test_one_diagnosis import (
    Stage,
    details,
    doctor,
    headlines,
    task_queue,
)
from tests.tools.overview.test_states import started


def enqueue(driver, keys):
    for key in keys:
        driver.script(f"XADD s * k {key}")
    driver.script("XGROUP DESCRIBE s g")  # Reads ahead, as the timer would.


def figures(driver):
    row = group(driver)
    return row["state"], row["first-wait"], row["deliverable"]


def test_only_the_jobs_of_other_keys_wait_and_need_workers():
    clocked, driver = started(f"key-field k late-ms {HOUR_MS}")
    enqueue(driver, "aaa")
    driver.script("XGROUP PAUSEKEY s g a")
    clocked.advance(2 * HOUR_MS)
    assert figures(driver) == ("runs", 0, 0)
    assert (group(driver)["blocked-by"], group(driver)["paused-jobs"]) == ([], 3)

    enqueue(driver, "b")
    clocked.advance(1000)
    assert figures(driver) == ("runs", 1000, 1)
    clocked.advance(MINUTE_MS)
    assert figures(driver) == ("unread", MINUTE_MS + 1000, 1)


@pytest.mark.parametrize(("pause_ms", "wait_ms"), [(9 * HOUR_MS, 0), (5000, HOUR_MS)])
def test_a_pause_stays_out_of_the_first_wait_and_hides_no_backlog(pause_ms, wait_ms):
    clocked, driver = started("key-field k")
    enqueue(driver, "aa")
    clocked.advance(HOUR_MS)

    driver.script(f"XGROUP PAUSEKEY s g a FOR {pause_ms}")
    clocked.advance(pause_ms)

    assert group(driver)["first-wait"] == wait_ms


@pytest.mark.parametrize(("keys", "state"), [("aa", "runs"), ("ab", "unread")])
def test_workers_get_a_minute_after_a_resume_unless_others_wait(keys, state):
    clocked, driver = started("key-field k")
    driver.script("XGROUP PAUSEKEY s g a")
    enqueue(driver, keys)
    clocked.advance(HOUR_MS)

    driver.script("XGROUP RESUMEKEY s g a")

    assert group(driver)["state"] == state
    clocked.advance(MINUTE_MS)
    assert group(driver)["state"] == "unread"


def test_neither_a_rebuild_nor_an_idle_group_raises_an_alarm():
    clocked, driver = started("key-field k late-ms 1000")
    driver.script("XGROUP PAUSEKEY s g a")
    enqueue(driver, "aaa")
    idle = stream_of(driver).groups[b"g"]
    idle.snapshot()
    for _ in range(2):
        clocked.advance(HOUR_MS)
        evict_idle_groups(idle.stream, driver.now_ms)
    assert group(driver)["paused-jobs"] == 3

    idle.drop_lanes()

    assert figures(driver) == ("runs", 0, 0)
    partial = Group(paused_keys=1, unseen=group(driver)["unseen"])
    assert paused_keys(partial) == "1 key is paused, with 0 jobs counted so far."


@pytest.mark.parametrize(("live", "state"), [("b", "runs"), ("bbb", "behind")])
def test_only_the_growth_of_other_keys_is_falling_behind(live, state):
    clocked, driver = started("key-field k key-max-in-flight 0")
    driver.script("XGROUP PAUSEKEY s g a")
    enqueue(driver, "b" * 30)
    for _ in range(16):
        clocked.advance(MINUTE_MS // 2)
        enqueue(driver, "aaaaa" + live)
        driver.script(f"XACK s g {' '.join(poll(driver, 2))}")

    assert group(driver)["state"] == state


def test_acks_of_expired_paused_jobs_do_not_hide_falling_behind():
    settings = f"key-field k key-max-in-flight 0 max-age-ms {10 * MINUTE_MS}"
    clocked, driver = started(settings)
    driver.script("XGROUP PAUSEKEY s g a")
    for step in range(36):
        clocked.advance(MINUTE_MS // 2)
        enqueue(driver, "aa" + "bbb")
        jobs = driver.show(f"XPOLL s g a COUNT {4 if step > 20 else 2} EXPIRED")
        driver.script(f"XACK s g {' '.join(job[0] for job in jobs)}")

    assert (group(driver)["expired"], group(driver)["state"]) == (30, "behind")


def test_a_backlog_full_of_old_paused_jobs_asks_for_one_worker():
    clocked, driver = started("key-field k max-age-ms 1000")
    driver.script("XCFGSET s MAX-BACKLOG 3\n XGROUP PAUSEKEY s g a")
    enqueue(driver, "aaa")
    assert group(driver)["deliverable"] == 0

    clocked.advance(2000)

    assert group(driver)["deliverable"] == 1


@pytest.mark.slow
def test_a_backlog_full_of_paused_jobs_is_not_called_healthy(tools):
    Stage(tools, "key-field k")
    tools.ask("XCFGSET s MAX-BACKLOG 3", "XGROUP PAUSEKEY s g a", "XGROUP KEYS s g")

    assert headlines(tools, 3) == ["1 queue, with a full backlog"] * 3
    assert all("refused" in text for text in details(tools))


def test_a_failing_job_counts_only_while_its_key_is_not_paused():
    _, driver = started("key-field k")
    enqueue(driver, "a")
    for delay in (0, HOUR_MS):
        driver.script(f"XNACK s g FAIL IDS 1 {poll(driver)[0]} DELAY {delay}")

    for change, state in (
        ("PAUSEKEY s g b", "failing"),
        ("PAUSEKEY s g a", "runs"),
        ("RESUMEKEY s g a", "failing"),
    ):
        driver.script(f"XGROUP {change}")
        assert group(driver)["state"] == state


@pytest.mark.slow
def test_every_tool_names_the_keys_without_the_new_commands(tools):
    for partition, key, jobs in (("s:{0}", "a", 3), ("s:{1}", "<b>", 5)):
        Stage(tools, "key-field k", jobs, partition, fields=f"k {key}")
        for name in ("a", "<b>", "c", "d"):
            tools.ask(f"XGROUP PAUSEKEY {partition} g {name}")
        tools.ask(f"XGROUP DESCRIBE {partition} g")
    metrics = tools.metrics()
    tools.restrict("~* +@all -xgroup|keys")

    assert headlines(tools) == ["1 queue is healthy"] * 3
    overviews = tools.call("queues"), " ".join(doctor(tools)), tools.page("/").text
    for text in (*overviews, *details(tools)[1:]):
        assert (
            "4 keys are paused, with 8 jobs: “<b>” (5), “a” (3), “c” (0) and 1" in text
        )
        assert "at its limit" not in text
    assert "“<b>” (5)" in details(tools)[0]
    assert (metrics["paused_entries"], metrics["group_paused_keys g s:{0}"]) == (8, 4)


@pytest.mark.slow
def test_retries_of_a_paused_key_make_neither_queue_nor_task_failing(tools):
    stage = task_queue(tools, "key-field key key-max-in-flight 0", jobs=0)
    stage.fields += " key a"
    stage.add(20)
    id_ = stage.nack("FAIL", f"DELAY {HOUR_MS}", count=20)
    assert headlines(tools, 3) == ["1 queue needs attention"] * 3

    tools.ask("XGROUP PAUSEKEY s workers a")

    assert headlines(tools) == ["1 queue, with 20 retrying jobs"] * 3
    for text in details(tools):
        assert "Key “a” is paused, with 20 jobs." in text
        assert "failing" not in text.lower()
    assert "Its key “a” is paused." in tools.call(f"explain s {id_}")
    assert "ago, for a key that is paused." in tools.call("tasks")  # It exits with 0.
