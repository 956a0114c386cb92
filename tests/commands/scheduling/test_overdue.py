"""The time by which a scheduled entry or a cron run is overdue counts for its age."""

from __future__ import annotations

from datetime import UTC, datetime
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest

from felixresp.engine.scheduling.cron_times import last_time, next_time
from felixresp.engine.scheduling.due_entries import append_due
from tests.commands.driver import Driver
from tests.support.replies import as_dict

from .replies import values

MINUTE_MS, HOUR_MS = 60_000, 3_600_000
NOON_MS = int(datetime(2030, 1, 1, 12, tzinfo=UTC).timestamp()) * 1000
LIMIT_MS = 20 * MINUTE_MS
LATER = f"XADD s * n later unique a due +{HOUR_MS}"
HOURLY = "XCRON SET s c '0 * * * *' STAMP at FIELDS n cron unique a"
both_kinds = pytest.mark.parametrize("job", [LATER, HOURLY], ids=["later", "cron"])


@pytest.fixture(autouse=True)
def _twenty_minutes_at_most(driver: Driver) -> None:
    driver.wall_ms = NOON_MS
    driver.script(f"XGROUP CONFIG SET s g max-age-ms {LIMIT_MS}")
    driver.script("XCFGSET s UNIQUE-FIELD unique")


def expired(driver: Driver) -> list[bool]:
    rows = driver.show("XPOLL s g w COUNT 9 EXPIRED")
    return ["expired" in as_dict(meta) for _, _, meta in rows]


def fields(driver: Driver) -> list[list[str]]:
    return [words for _, words in driver.show("XRANGE s - +")]


@both_kinds
@pytest.mark.parametrize(
    ("overdue_ms", "waited_ms", "is_expired"),
    [
        (LIMIT_MS, 0, False),
        (LIMIT_MS + 1, 0, True),
        (MINUTE_MS, LIMIT_MS - MINUTE_MS, False),
        (MINUTE_MS, LIMIT_MS - MINUTE_MS + 1, True),
    ],
)
def test_the_age_counts_from_the_due_time(
    driver: Driver, job: str, overdue_ms: int, waited_ms: int, is_expired: bool
) -> None:
    driver.script(job)
    driver.pass_time(HOUR_MS + overdue_ms)
    driver.pass_time(waited_ms)

    assert expired(driver) == [is_expired]


@both_kinds
@pytest.mark.parametrize(("limit_ms", "overdue_ms"), [(0, 1_800_000), (LIMIT_MS, 999)])
def test_an_entry_on_time_or_without_a_limit_is_unchanged(
    driver: Driver, job: str, limit_ms: int, overdue_ms: int
) -> None:
    driver.script(f"XGROUP CONFIG SET s g max-age-ms {limit_ms}\n{job}")
    driver.pass_time(HOUR_MS + overdue_ms)

    assert [words[::2] for words in fields(driver)] == [
        ["n", "unique", "due" if job == LATER else "at"]
    ]


@both_kinds
@pytest.mark.parametrize("unique_field", ["''", "order"])
def test_only_a_tasks_entry_gains_a_field(
    driver: Driver, job: str, unique_field: str
) -> None:
    driver.script(f"XCFGSET s UNIQUE-FIELD {unique_field}\n{job}")
    driver.pass_time(HOUR_MS + 2 * LIMIT_MS)

    assert [words[::2] for words in fields(driver)] == [
        ["n", "unique", "due" if job == LATER else "at"]
    ]


def test_the_time_in_an_outbox_is_added(driver: Driver) -> None:
    driver.script("XADD s * outbox_ms 300 due +1000")
    driver.pass_time(6000)

    assert fields(driver) == [["due", "+1000", "outbox_ms", "5300"]]


def test_a_due_time_in_the_past_means_now(driver: Driver) -> None:
    driver.script(f"XADD s * due {NOON_MS - HOUR_MS}")
    driver.pass_time()

    assert expired(driver) == [False]


@pytest.mark.parametrize(
    ("minutes", "is_expired"), [(0, False), (19, False), (21, True)]
)
def test_missed_runs_are_as_old_as_the_last(
    driver: Driver, minutes: int, is_expired: bool
) -> None:
    driver.script(HOURLY)
    driver.pass_time(500 * HOUR_MS + minutes * MINUTE_MS)

    assert values(driver, "at") == [str(NOON_MS + HOUR_MS)]
    assert values(driver, "outbox_ms") == [str(minutes * MINUTE_MS)]
    assert expired(driver) == [is_expired]


def test_a_run_in_an_unknown_zone_is_as_old_as_the_first(driver: Driver) -> None:
    driver.script(HOURLY)
    wall_ms = NOON_MS + 3 * HOUR_MS
    append_due(driver.keyspace, wall_ms, driver.server.load, lambda _: None)

    assert values(driver, "outbox_ms") == [str(2 * HOUR_MS)]


@pytest.mark.parametrize("line", [b"30 2 * * *", b"*/50 * * * *", b"1,2 0-3 * * *"])
@pytest.mark.parametrize("day", [(3, 30), (10, 26)])
def test_the_last_time_is_right_when_the_clocks_change(line, day) -> None:
    zone = ZoneInfo("Europe/Berlin")
    times = [int(datetime(2030, *day, 22, tzinfo=zone).timestamp()) * 1000]
    for _ in range(12):
        times.append(next_time(line, zone, times[-1]))

    for last_ms, next_ms in pairwise(times[1:]):
        assert last_time(line, zone, times[1], last_ms) == last_ms
        assert last_time(line, zone, times[1], next_ms - 1) == last_ms


@both_kinds
@pytest.mark.parametrize(("minutes", "count"), [(5, 1), (6, 2), (30, 2)])
def test_a_stale_entry_absorbs_no_fresh_one(
    driver: Driver, job: str, minutes: int, count: int
) -> None:
    driver.script(job)
    driver.pass_time(HOUR_MS + minutes * MINUTE_MS)
    driver.script("XADD s * n fresh unique a")

    assert driver.show("XLEN s") == count


@pytest.mark.parametrize(
    ("minutes", "outcomes"), [(5, [False]), (6, [False, False]), (30, [False, True])]
)
def test_nor_does_one_that_is_not_appended_yet(
    driver: Driver, minutes: int, outcomes: list[bool]
) -> None:
    driver.script(LATER)
    driver.wall_ms += HOUR_MS + minutes * MINUTE_MS
    driver.script("XADD s * n fresh unique a")
    driver.pass_time()

    assert expired(driver) == outcomes


def test_an_operator_runs_an_overdue_job(driver: Driver) -> None:
    ticket = driver.show(LATER)
    driver.script(HOURLY)
    driver.wall_ms += HOUR_MS + 2 * LIMIT_MS
    driver.script(f"XJOB RUN s g {ticket}\nXCRON RUN s c")

    assert expired(driver) == [False, False]


def test_a_redriven_entry_does_not_expire(driver: Driver) -> None:
    driver.script(LATER)
    driver.pass_time(HOUR_MS + 2 * LIMIT_MS)
    ((id_, _, _),) = driver.show("XPOLL s g w EXPIRED")
    driver.script(f"XNACK s g FATAL IDS 1 {id_}\nXDLQ REDRIVE s g {id_}")

    assert expired(driver) == [False]
