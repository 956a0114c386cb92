"""Which uses of XPENDING and XCLAIM show that workers take over jobs themselves."""

from __future__ import annotations

import pytest

from tests.commands.driver import Driver

from .jobs import Jobs

HISTORY = "XREADGROUP GROUP g a STREAMS s 0"
READ = "XREADGROUP GROUP g a STREAMS s >"
DONE = f"{READ}\n XACK s g 1-1"
SEARCH = "XPENDING s g - + 1"
IDLE, CLAIM = "XPENDING s g IDLE 90000 - + 9", "XCLAIM s g a 90000 1-1"
SET = "XGROUP CONFIG SET s g visibility-timeout-ms 5"
DEFAULT_MS, HOUR_MS = 30_000, 3_600_000


@pytest.mark.parametrize(
    ("lines", "visibility_ms"),
    [
        (f"{HISTORY}\n {SEARCH}", HOUR_MS),
        (f"{DONE}\n {HISTORY}\n {SEARCH}", HOUR_MS),
        (f"CONFIG SET group-max-visibility-ms 60000\n {HISTORY}\n {SEARCH}", 60_000),
        (IDLE, 90_000),
        (CLAIM, 90_000),
        (f"{DONE}\n {IDLE}\n XCLAIM s g a 40000 1-1\n XCLAIM s g a 0 1-1", 90_000),
        # Not a worker that looks for abandoned jobs.
        (SEARCH, DEFAULT_MS),
        (f"{DONE}\n {SEARCH}", DEFAULT_MS),
        (f"{HISTORY}\n {DONE}\n {SEARCH}", DEFAULT_MS),
        (f"{HISTORY}\n XPENDING s g - + 100", DEFAULT_MS),
        (f"{READ}\n {HISTORY}\n {SEARCH}", DEFAULT_MS),
        (f"{HISTORY}\n XPENDING s g", DEFAULT_MS),
        (f"{HISTORY}\n {SEARCH} a", DEFAULT_MS),
        (f"{HISTORY}\n XPENDING s g 1-1 1-1 1", DEFAULT_MS),
        # Something else was stated.
        (f"{DONE}\n XAUTOCLAIM s g a 60000 0\n {HISTORY}\n {SEARCH}", 60_000),
        (f"{DONE}\n XAUTOCLAIM s g a 120000 0\n {IDLE}", 120_000),
        (f"{IDLE}\n {HISTORY}\n {SEARCH}", 90_000),
        (f"CONFIG SET group-visibility-timeout-ms 5\n {HISTORY}\n {SEARCH}", 5),
        (f"{SET}\n {HISTORY}\n {SEARCH}\n {IDLE}\n {CLAIM}", 5),
        (f"{DONE}\n {IDLE}\n {SET}", 5),
        (f"CONFIG SET group-learn-visibility no\n {HISTORY}\n {SEARCH}", DEFAULT_MS),
    ],
)
def test_what_a_group_learns(driver: Driver, lines: str, visibility_ms: int) -> None:
    driver.script(f"XADD s 1-1 f v\n XGROUP CREATE s g 0\n {lines}\n {READ}")

    described = driver.show("XGROUP DESCRIBE s g")
    assert described[described.index("visibility-ms") + 1] == visibility_ms


@pytest.mark.parametrize("line", [IDLE, CLAIM])
def test_a_hint_counts_for_the_running_job(line: str) -> None:
    jobs = Jobs(1, "st")
    jobs.read("a")
    jobs.read("a", key="t")

    jobs.send(line)

    assert jobs.expire_at(DEFAULT_MS, "t") == [1]
    assert jobs.expire_at(90_000) == [1]


@pytest.mark.parametrize(
    "look",
    [
        IDLE,
        CLAIM,
        f"{IDLE}\n {HISTORY}",
        f"XREADGROUP GROUP g me STREAMS s 0\n {SEARCH}",
        f"XREADGROUP GROUP g me STREAMS s 0\n {SEARCH}\n XCLAIM s g me 0 1",
        f"XREADGROUP GROUP g me STREAMS s >\n {IDLE}",
        f"XREADGROUP GROUP g a STREAMS t >\n {IDLE}",
    ],
)
def test_a_look_changes_no_timeout(look: str) -> None:
    jobs = Jobs(1, "st")
    jobs.read("a")

    jobs.driver.script_as(jobs.driver.connect(), look)

    assert jobs.read("a") == []
    assert jobs.expire_at(DEFAULT_MS) == [1]


def test_symfonys_first_job_has_an_hour_also_if_it_is_an_abandoned_one() -> None:
    jobs = Jobs(1)
    jobs.send(f"XCLAIM s g gone 0 1 IDLE {HOUR_MS} FORCE JUSTID")

    jobs.send(f"{HISTORY}\n {SEARCH}\n XCLAIM s g a {HOUR_MS} 1 JUSTID\n {HISTORY}")

    assert jobs.expire_at(HOUR_MS) == [1]


@pytest.mark.parametrize(
    ("sweeper", "timeout_ms"),
    [
        (["XAUTOCLAIM s g a 90000 0", READ], 90_000),
        ([READ, "XAUTOCLAIM s g a 90000 0"], 90_000),
        (["XAUTOCLAIM s g a 90000 0", HISTORY], DEFAULT_MS),
        (["XAUTOCLAIM s g script 90000 0", READ], DEFAULT_MS),
        (["XREADGROUP GROUP g a CLAIM 90000 STREAMS s >"], DEFAULT_MS),
    ],
)
def test_xautoclaim_counts_for_all_once_its_consumer_polls(sweeper, timeout_ms):
    jobs = Jobs(0)
    for line in sweeper:  # As from a pool.
        jobs.driver.script_as(jobs.driver.connect(), line)
    jobs.send("XADD s 1 n 1")

    jobs.read("b")

    assert jobs.expire_at(timeout_ms) == [1]
