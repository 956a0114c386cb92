"""A normal day raises no alarm, and odd IDs or a hung worker hide no trouble."""

from __future__ import annotations

import pytest

from tests.commands.groups.test_xoverview import add, finish, group, overview
from tests.tools.overview.test_first_wait import poll
from tests.tools.overview.test_one_diagnosis import (
    HOUR_MS,
    MINUTE_MS,
    Stage,
    details,
    headlines,
    server,  # noqa: F401 (a fixture)
)
from tests.tools.overview.test_states import started


@pytest.mark.parametrize(
    ("late_ms", "expected_ms"), [(0, HOUR_MS), (HOUR_MS - 1, HOUR_MS), (HOUR_MS, 0)]
)
def test_a_wait_within_late_ms_is_expected(late_ms, expected_ms):
    clocked, driver = started(f"late-ms {late_ms}")
    add(driver, 1)

    clocked.advance(HOUR_MS)

    found = overview(driver)
    assert (found["first-wait"], found["unexpected-wait"]) == (HOUR_MS, expected_ms)


def test_a_task_queue_without_a_group_has_no_late_ms():
    clocked, driver = started("")
    driver.script("XADD mail * task send")

    clocked.advance(HOUR_MS)

    assert overview(driver)["unexpected-wait"] == HOUR_MS


@pytest.mark.slow
def test_a_batch_within_late_ms_is_healthy_and_hides_no_shorter_wait(tools):
    batch = Stage(tools, f"rate '1 {9 * HOUR_MS}' late-ms {6 * HOUR_MS}")
    batch.ack()
    batch.wait(2 * HOUR_MS)

    assert headlines(tools) == ["1 queue is healthy"] * 3
    assert not any("raise the group's rate" in text for text in details(tools))
    found = tools.metrics()
    assert found["first_wait_seconds"] >= 7200
    assert found["unexpected_wait_seconds"] == 0
    assert found["queue_unexpected_wait_seconds s"] == 0

    Stage(tools, f"rate '1 {9 * HOUR_MS}'", key="codes").ack()
    batch.wait(20 * MINUTE_MS)

    assert headlines(tools) == ["2 queues, with a job waiting for 20 min"] * 3
    found = tools.metrics()
    assert found["unexpected_wait_seconds"] == pytest.approx(1200, rel=0.1)
    assert found["queue_unexpected_wait_seconds codes"] == pytest.approx(1200, rel=0.1)


def read(driver, consumer="a"):
    """Take a job over a connection of its own, and return that."""
    client = driver.connect()
    driver.script_as(client, f"XREADGROUP GROUP g {consumer} COUNT 1 STREAMS s >")
    return client


def test_in_mode_redis_a_worker_counts_while_it_is_connected_and_holds_a_job():
    clocked, driver = started("mode redis")
    add(driver, 5)
    busy = read(driver)
    read(driver, "idle")
    driver.script(f"XACK s g {driver.show('XPENDING s g - + 1 idle')[0][0]}")
    clocked.advance(2 * HOUR_MS)
    driver.script("XAUTOCLAIM s g janitor 86400000 0")

    assert (group(driver)["state"], overview(driver)["unexpected-wait"]) == (
        "runs",
        2 * HOUR_MS,
    )

    driver.keyspace.detach(busy.id, driver.now_ms)
    assert group(driver)["state"] == "unread"


def test_without_a_first_wait_a_hung_worker_is_no_worker():
    clocked, driver = started("mode redis")
    driver.script("XADD s 1-1 f v\n XADD s 1-2 f v")
    read(driver)

    clocked.advance(9 * MINUTE_MS)
    assert (group(driver)["state"], group(driver)["first-wait"]) == ("runs", 0)
    clocked.advance(MINUTE_MS)
    assert group(driver)["state"] == "unread"


@pytest.mark.parametrize("ahead_ms", [2 * HOUR_MS, 10**15])
def test_an_id_in_the_future_hides_neither_missing_workers_nor_a_hung_job(ahead_ms):
    clocked, driver = started("")
    driver.script(f"XADD s {driver.wall_ms + ahead_ms}-0 f v")
    finish(driver, 1)
    add(driver, 2)
    assert group(driver)["state"] == "runs"

    clocked.advance(MINUTE_MS)
    assert group(driver)["state"] == "unread"

    poll(driver)
    clocked.advance(10 * MINUTE_MS)
    assert group(driver)["state"] == "overdue"


def test_workers_get_their_minute_if_a_producers_clock_is_a_little_ahead():
    clocked, driver = started("")
    clocked.advance(HOUR_MS)

    driver.script(f"XADD s {driver.wall_ms + 5000}-0 f v")

    assert group(driver)["state"] == "runs"


@pytest.mark.parametrize(
    ("settings", "state"),
    [
        ("", "behind"),
        (f"late-ms {HOUR_MS}", "runs"),
        (f"late-ms {MINUTE_MS}", "late"),
    ],
)
def test_a_backlog_may_grow_within_late_ms(settings, state):
    clocked, driver = started(settings)
    for _ in range(14):
        add(driver, 4)
        finish(driver, 1)
        clocked.advance(MINUTE_MS // 2)

    assert group(driver)["state"] == state


@pytest.mark.parametrize(("in_flight", "state"), [(1, "runs"), (0, "unread")])
def test_late_ms_excuses_max_in_flight_but_not_missing_workers(in_flight, state):
    clocked, driver = started(
        f"late-ms {HOUR_MS} max-in-flight 1 visibility-timeout-ms {HOUR_MS}"
    )
    add(driver, 2)
    if in_flight:
        driver.script("XPOLL s g a")

    clocked.advance(2 * MINUTE_MS)

    assert group(driver)["state"] == state
