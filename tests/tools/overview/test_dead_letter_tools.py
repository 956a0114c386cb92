"""The command line on a queue whose only failures are dead letters."""

from __future__ import annotations

import pytest


@pytest.fixture(autouse=True)
def _letters(tools):
    tools.ask("XGROUP CREATE q workers 0 MKSTREAM")
    for number in range(1, 6):
        tools.ask(
            f"XADD q {number}-0 task t",
            "XREADGROUP GROUP workers w STREAMS q >",
            f"XNACK q workers FATAL IDS 1 {number}-0",
        )


def test_dead_letters_need_no_overview(tools):
    tools.restrict("~* +@all -xoverview")

    assert "1-0" in tools.call("dead list q workers --since 1h")
    assert "1-0" in tools.call("dead show q workers 1-0")
    tools.call("dead redrive q workers --since 1h --yes")


def test_a_failing_task_points_to_its_dead_letters(tools):
    assert "dead redrive q workers --task t" in tools.call("tasks", 3)


def test_a_search_says_that_it_found_nothing(tools):
    assert "None found" in tools.call("dead list q workers --task other")
    assert "None found" not in tools.call("dead list q workers --task t")
