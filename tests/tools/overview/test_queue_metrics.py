"""The series by which alerts name a queue."""

from __future__ import annotations

import pytest

from tests.tools.overview.test_one_diagnosis import (
    MINUTE_MS,
    Stage,
    server,  # noqa: F401 (a fixture)
)

pytestmark = pytest.mark.slow


def series(tools, name):
    found = tools.metrics().items()
    return {key[len(name) + 1 :]: n for key, n in found if key.split()[0] == name}


def test_the_partitions_of_a_queue_count_under_its_name(tools):
    for key in ("mail", "mail:{0}", "mail:{1}", "log:{eu}"):
        stage = Stage(tools, key=key)
    tools.ask("XGROUP PAUSE mail:{1} g", "XADD hooks * task send")
    stage.wait(2 * MINUTE_MS)

    assert series(tools, "queue_state") == {
        "mail unread": 2,
        "mail paused": 1,
        "log:{eu} unread": 1,
        "hooks nogroup": 1,
    }


def test_many_partitions_leave_neither_a_rest_nor_another_queue_unnamed(tools):
    for number in range(30):
        Stage(tools, key=f"mail:{{{number}}}")
    Stage(tools, jobs=1, key="sms").wait(2 * MINUTE_MS)

    assert series(tools, "queue_state") == {"mail unread": 30, "sms unread": 1}
    assert tools.metrics()["streams unread"] == 31
    assert len(series(tools, "stream_entries")) == 20


def test_only_20_queues_are_named(tools):
    for number in range(30):
        stage = Stage(tools, key=f"tenant{number}:{{0}}")
    stage.wait(2 * MINUTE_MS)

    assert 20 <= len(series(tools, "queue_state")) < 30
    assert tools.metrics()["streams unread"] == 30


def test_a_worse_state_does_not_hide_new_dead_letters(tools):
    Stage(tools, key="calm")
    stage = Stage(tools)
    stage.nack("FATAL")
    stage.wait(2 * MINUTE_MS)

    assert series(tools, "queue_state")["s unread"] == 1
    assert series(tools, "queue_recent_dead_letters") == {"s": 1}


def test_a_list_that_is_no_queue_is_marked(tools):
    for key in ("celery", "audit", "capped", "cache"):
        tools.ask(f"RPUSH {key} a b c")
    tools.ask("LTRIM capped 0 1", "EXPIRE cache 9999", "RPOPLPUSH celery running")
    tools.ask("CONFIG SET ignored-lists aud*")

    assert series(tools, "list_ignored") == {
        "celery": 0,
        "audit": 1,
        "capped": 1,
        "cache": 1,
        "running": 1,
    }
