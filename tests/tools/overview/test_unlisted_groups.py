"""XOVERVIEW lists 20 groups of a stream. Of another, the tools invent no figure."""

from __future__ import annotations

import pytest

from tests.tools.overview.test_one_diagnosis import (
    HOUR_MS,
    LONG,
    MINUTE_MS,
    Stage,
    server,  # noqa: F401 (a fixture)
)

pytestmark = pytest.mark.slow


def crowd_out(tools, key="s"):
    """Give the stream 20 groups in the worst state."""
    for number in range(20):
        Stage(tools, "max-dead-letters 1", 0, key, f"full{number}").nack("FATAL")


def details(tools):
    return tools.call("explain s g"), tools.page("/queue?key=s&group=g").text


@pytest.mark.parametrize(
    ("settings", "label"),
    [
        ("", "New dead letters"),
        ("max-dead-letters 1 dead-letters-full keep", "DLQ over limit"),
    ],
)
def test_the_dead_letters_of_the_last_hour_are_not_known(tools, settings, label):
    Stage(tools, settings).nack("FATAL", count=2)
    assert "the last hour" in details(tools)[0]

    crowd_out(tools)

    for text in details(tools):
        assert label in text
        assert "Dead 2" in text
        assert "from the last hour" not in text
        assert "in the last hour" not in text


def test_the_last_poll_is_not_known(tools):
    stage = Stage(tools)
    stage.ack()
    crowd_out(tools)
    stage.wait(2 * MINUTE_MS)

    for text in details(tools):
        assert "No workers" in text
        assert "2 jobs waiting" in text
        assert "since the server started" not in text


def test_no_overdue_ms_is_advised_without_the_length_of_the_run(tools):
    stage = Stage(tools, LONG)
    stage.poll()
    crowd_out(tools)
    stage.wait(HOUR_MS)

    for text in details(tools):
        assert "If it hangs, stop its worker." in text
        assert "overdue-ms" not in text


def test_one_partition_does_not_stand_for_the_whole_queue(tools):
    for key in ("s:{0}", "s:{1}"):
        Stage(tools, key=key).nack("FATAL", count=2)
    crowd_out(tools, "s:{1}")

    explained = tools.call("explain s g")

    assert "Dead 4" in explained
    assert "in the last hour" not in explained
