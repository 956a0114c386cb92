"""The state of a group with limits, and how many of its entries are deliverable."""

from __future__ import annotations

import pytest

from felixresp.engine.rates import MINUTE_MS
from tests.commands.clock import ClockedDriver
from tests.commands.groups.test_xoverview import add, finish, group, overview
from tests.support.replies import as_dict


def started(settings):
    clocked = ClockedDriver()
    clocked.driver.script("XGROUP CREATE s g 0 MKSTREAM")
    clocked.driver.script(f"XGROUP CONFIG SET s g backoff none {settings}")
    return clocked, clocked.driver


@pytest.mark.parametrize(
    ("settings", "keys", "state"),
    [
        ("rate '1 1000'", "aaaa", "runs"),
        ("rate '2 1000'", "aaaa", "behind"),
        ("key-field k", "aaaa", "runs"),
        ("key-field k", "abcd", "behind"),
        ("key-field k key-max-in-flight 0", "aaaa", "behind"),
        ("key-field k key-max-in-flight 0 key-rate '1 1000'", "aaaa", "runs"),
    ],
)
def test_a_growing_backlog_is_behind_only_if_more_workers_would_help(
    settings, keys, state
):
    clocked, driver = started(settings)
    for _ in range(14):
        for key in keys:
            driver.script(f"XADD s * k {key}")
        finish(driver, 1)
        clocked.advance(MINUTE_MS // 2)

    found = group(driver)
    assert (found["blocked-by"], found["state"]) == ([], state)


def test_a_queue_of_scheduled_jobs_is_idle():
    clocked, driver = started("")
    driver.script("XCFGSET s DUE-FIELD due\n XADD s * due +86400000")
    clocked.advance(10 * MINUTE_MS)

    assert (group(driver)["state"], overview(driver)["scheduled"]) == ("idle", 1)


def test_an_open_breaker_needs_attention_until_a_probe_is_acknowledged():
    clocked, driver = started("breaker '1 1000'")
    driver.script("XADD s 1-0 f v\n XPOLL s g a\n XNACK s g FAIL IDS 1 1-0")
    opened_ms = driver.wall_ms
    clocked.advance(5 * MINUTE_MS)
    assert (group(driver)["state"], group(driver)["since"]) == ("breaker", opened_ms)
    states = overview(driver, "STATE breaker")["states"]
    assert (states["look"], states["dead"], states["breaker"]) == (1, 0, 1)

    driver.script("XGROUP PAUSE s g")
    assert group(driver)["state"] == "paused"
    driver.script("XGROUP RESUME s g\n XPOLL s g a")
    assert (group(driver)["state"], group(driver)["waiting"]) == ("breaker", 0)
    driver.script("XACK s g 1-0")
    assert group(driver)["state"] == "runs"


def test_an_open_breaker_needs_attention_only_for_keys_that_are_not_paused():
    clocked, driver = started("breaker '1 1000' key-field k")
    driver.script("XADD s 1-0 k a\n XPOLL s g a\n XNACK s g FAIL IDS 1 1-0")
    driver.script("XGROUP PAUSEKEY s g a")
    clocked.advance(MINUTE_MS)
    assert overview(driver)["states"]["look"] == 0

    driver.script("XADD s 2-0 k b")
    clocked.advance(MINUTE_MS)

    assert group(driver)["state"] == "breaker"


@pytest.mark.parametrize(
    ("settings", "deliverable"),
    [
        ("", 9),
        ("max-in-flight 5", 4),
        ("rate '3 60000'", 2),
        ("key-field f", 0),
        ("key-field f key-max-in-flight 4", 3),
        ("priority-field p", 9),
    ],
)
def test_deliverable_is_what_another_worker_gets(settings, deliverable):
    _, driver = started(settings)
    add(driver, 10)
    driver.script("XPOLL s g a COUNT 1\n XGROUP PAUSE s g")
    assert group(driver)["deliverable"] == 0
    driver.script("XGROUP RESUME s g")

    assert group(driver)["deliverable"] == deliverable
    driver.script("XPOLL s g b COUNT 100")
    assert group(driver)["in-work"] == 1 + deliverable


@pytest.mark.parametrize("ending", ["FAIL", "SILENT SUSPEND"])
def test_a_job_that_is_due_counts_in_the_lag_without_any_worker(ending):
    """So KEDA starts a pod for a retry or a sleeping workflow."""
    clocked, driver = started("")
    mode, _, suspend = ending.partition(" ")
    driver.script("XADD s 1-0 f v\n XPOLL s g a")
    driver.script(f"XNACK s g {mode} IDS 1 1-0 DELAY {MINUTE_MS} {suspend}")

    def lag():
        return as_dict(driver.show("XINFO GROUPS s")[0])["lag"]

    assert lag() == 0
    clocked.advance(MINUTE_MS)
    assert lag() == 1
