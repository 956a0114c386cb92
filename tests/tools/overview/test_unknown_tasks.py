"""A job that workers keep putting back, because they lack its task, is failing."""

from __future__ import annotations

import pytest

from felixresp.cli.output.terminal import Terminal
from tests.commands.groups.test_xoverview import add, group
from tests.tools.overview.test_first_wait import poll
from tests.tools.overview.test_one_diagnosis import (
    HOUR_MS,
    MINUTE_MS,
    details,
    server,  # noqa: F401 (a fixture)
    task_queue,
)
from tests.tools.overview.test_states import started

TASK = "shop.billing.reminders.send_overdue_notice"
UNKNOWN = f"REASON 'UnknownTask: this worker has no task {TASK}'"


def end(driver, mode, options):
    (id_,) = poll(driver)
    driver.script(f"XNACK s g {mode} IDS 1 {id_} {options}")


def put_back(clocked, minutes, reason=UNKNOWN):
    """Return the group's state after each minute."""
    states = []
    for _ in range(minutes):
        end(clocked.driver, "SILENT", f"DELAY {MINUTE_MS} {reason}")
        clocked.advance(MINUTE_MS // 2)
        assert poll(clocked.driver) == []  # The worker keeps polling.
        clocked.advance(MINUTE_MS // 2)
        states.append(group(clocked.driver)["state"])
    return states


def test_the_queue_is_failing_from_failing_ms_until_a_worker_runs_the_job():
    clocked, driver = started("")
    add(driver, 1)
    began_ms = driver.wall_ms

    assert put_back(clocked, 30) == ["runs"] * 4 + ["failing"] * 26
    assert group(driver)["failing-since"] == began_ms

    poll(driver)
    assert group(driver)["state"] == "runs"


def test_one_real_failure_after_the_deploy_is_not_failing_yet():
    clocked, driver = started("")
    add(driver, 1)
    put_back(clocked, 10)

    end(driver, "FAIL", "DELAY 1000 REASON timeout")

    assert group(driver)["state"] == "runs"


def test_the_sleep_of_a_workflow_does_not_count():
    clocked, driver = started("")
    add(driver, 1)
    end(driver, "SILENT", f"DELAY {HOUR_MS} SUSPEND")
    clocked.advance(HOUR_MS)

    assert put_back(clocked, 5) == ["runs"] * 4 + ["failing"]


@pytest.mark.parametrize(
    ("settings", "reason"), [("failing-ms 0", UNKNOWN), ("", "REASON draining")]
)
def test_other_reasons_and_a_failing_ms_of_0_need_no_attention(settings, reason):
    clocked, driver = started(settings)
    add(driver, 1)

    assert set(put_back(clocked, 10, reason)) == {"runs"}


@pytest.mark.slow
def test_every_tool_names_the_task(tools, monkeypatch):
    stage = task_queue(tools, jobs=2)
    stage.nack("FAIL", f"DELAY {HOUR_MS} REASON timeout")
    for _ in range(6):
        stage.wait(MINUTE_MS)
        stage.nack("SILENT", f"DELAY {MINUTE_MS} {UNKNOWN}")

    for text in (*details(tools), tools.page("/").text, tools.call("queues", 3)):
        assert "Jobs failing" in text
        assert TASK in text

    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    assert Terminal().is_tty
    assert TASK in tools.call("queues", 3)
