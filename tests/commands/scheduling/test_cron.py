"""Cron schedules, through the commands."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from felixresp.engine.scheduling.cron import set_job
from felixresp.engine.scheduling.cron_times import next_time
from felixresp.engine.scheduling.due_entries import SLICE, append_due
from felixresp.system.time_zones import find_zone
from tests.commands.driver import Driver
from tests.support.replies import as_dict

from .replies import values

MINUTE_MS, HOUR_MS = 60_000, 3_600_000
NOON_MS = int(datetime(2030, 1, 1, 12, tzinfo=UTC).timestamp()) * 1000
HOURLY = "XCRON SET s c '0 * * * *' STAMP at FIELDS n 1"
LIMITS = "ERR A stream has at most 1000 cron schedules, of 64 KiB each"


@pytest.fixture(autouse=True)
def at_noon(driver: Driver) -> None:
    driver.wall_ms = NOON_MS


def hours_run(driver: Driver) -> list[float]:
    return [(int(at) - NOON_MS) / HOUR_MS for at in values(driver, "at")]


def test_set_list_and_del(driver: Driver) -> None:
    assert driver.show("XCRON SET new b '*/5 * * * * *' FIELDS f v") == NOON_MS + 5000
    driver.script("XCRON SET new a '0 22 * * *' tz Asia/Tokyo stamp at fields x 1 y 2")

    assert [as_dict(job) for job in driver.show("XCRON LIST new")] == [
        {"name": "a", "line": "0 22 * * *", "tz": "Asia/Tokyo", "stamp": "at",
         "next": NOON_MS + HOUR_MS, "fields": ["x", "1", "y", "2"]},
        {"name": "b", "line": "*/5 * * * * *", "tz": "UTC", "stamp": "",
         "next": NOON_MS + 5000, "fields": ["f", "v"]},
    ]  # fmt: skip
    assert [driver.show("XCRON DEL new b") for _ in range(2)] == [1, 0]
    driver.pass_time(HOUR_MS)
    due_ms = NOON_MS + HOUR_MS
    assert driver.show("XRANGE new - +") == [
        [f"{due_ms}-0", ["x", "1", "y", "2", "at", str(due_ms)]]
    ]
    assert (driver.show("XCRON LIST no"), driver.show("XCRON DEL no a")) == ([], 0)


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("'* * * *' FIELDS f v", "ERR Invalid cron line: wrong number of fields"),
        ("'61-2 * * * *' FIELDS f v", "ERR Invalid cron line: bad minute"),
        ("'* * * * 8-1' FIELDS f v", "ERR Invalid cron line: bad day-of-week"),
        ("'* * * * Monsoon' FIELDS f v", "ERR Invalid cron line: bad day-of-week"),
        ("'? * * * *' FIELDS f v", "ERR Invalid cron line: bad minute"),
        (
            "@reboot FIELDS f v",
            "ERR Invalid cron line: the shortcuts are @yearly, @annually, @monthly,"
            " @weekly, @daily, @midnight, @hourly",
        ),
        ("'61 * * * *' FIELDS f v", "ERR Invalid cron line: bad minute"),
        ("'0 0 30 2 *' FIELDS f v", "ERR Invalid cron line: bad day-of-month"),
        ("'0 0 */31 2 1#2' FIELDS f v", "ERR Invalid cron line: it never matches"),
        (
            "'* 2 * 3 0L' TZ Europe/Berlin FIELDS f v",
            "ERR Invalid cron line: it never matches",
        ),
        ("'* * * * ²L' FIELDS f v", "ERR Invalid cron line: not printable ASCII"),
        (f"'* * * * *{' ' * 248}' FIELDS f v", "ERR Invalid cron line: over 256 bytes"),
        ("'* * * * *' TZ Mars/Base FIELDS f v", "ERR Unknown time zone"),
        ("'* * * * *' TZ Europe FIELDS f v", "ERR Unknown time zone"),
        ("'* * * * *' TZ Europe/../UTC FIELDS f v", "ERR Unknown time zone"),
        (
            "'* * * * * *' TZ Asia/Tokyo FIELDS f v",
            "ERR A cron line with seconds runs in UTC only",
        ),
        (f"'* * * * *' FIELDS f {'v' * 65536}", LIMITS),
        ("'* * * * *' STAMP at f v", "ERR syntax error"),
        (
            "'* * * * *' FIELDS f v w",
            "ERR wrong number of arguments for 'xcron|set' command",
        ),
    ],
    ids=lambda text: text[:40],
)
def test_bad_input_changes_nothing(driver: Driver, words: str, error: str) -> None:
    assert driver.error(f"XCRON SET new c {words}") == error
    assert driver.changes == []


def test_a_stream_has_a_thousand_schedules_at_most(driver: Driver) -> None:
    for name in range(1000):
        driver.run(
            [b"XCRON", b"SET", b"s", b"%d" % name, b"0 * * * *", b"FIELDS", b"n", b""]
        )

    assert driver.error(HOURLY) == LIMITS
    driver.script("XCRON SET s 7 '0 * * * *' FIELDS n new")
    driver.pass_time(HOUR_MS)
    assert sorted(values(driver)) == [""] * 999 + ["new"]


def test_the_same_line_keeps_a_time_that_is_due(driver: Driver) -> None:
    driver.script(HOURLY)
    driver.wall_ms += HOUR_MS + 1

    assert driver.show(HOURLY.replace("n 1", "n 2")) == NOON_MS + HOUR_MS
    driver.pass_time()
    assert values(driver) == ["2"]
    assert driver.show(HOURLY.replace("'0", "'5")) == NOON_MS + HOUR_MS + 5 * MINUTE_MS


def test_missed_times_give_one_entry_with_the_first(driver: Driver) -> None:
    driver.script(HOURLY)

    for passed_ms in (HOUR_MS - 1, 1, 5 * HOUR_MS, HOUR_MS):
        driver.pass_time(passed_ms)

    assert hours_run(driver) == [1, 2, 7]


def test_a_clock_set_back_by_three_hours_repeats_nothing(driver: Driver) -> None:
    driver.script(HOURLY)

    for hours in (1, -3, 1, 1, 1, 1):
        driver.pass_time(hours * HOUR_MS)
        driver.script(HOURLY)

    assert hours_run(driver) == [1, 2]


@pytest.mark.parametrize("sets_again", [False, True])
def test_a_wrong_year_does_not_silence_a_schedule(
    driver: Driver, sets_again: bool
) -> None:
    driver.script(HOURLY)
    driver.pass_time(10_000 * HOUR_MS)
    driver.wall_ms = NOON_MS + 2 * HOUR_MS

    if sets_again:
        assert driver.show(HOURLY) == NOON_MS + 3 * HOUR_MS
    driver.pass_time()
    driver.pass_time(HOUR_MS)

    assert hours_run(driver) == [1, 3]


def test_only_the_unique_field_applies_to_a_run(driver: Driver) -> None:
    driver.script("XCFGSET s UNIQUE-FIELD n MAX-BACKLOG 1\nXADD s * at 0")
    driver.script(f"{HOURLY} due +999999")

    driver.pass_time(HOUR_MS)
    driver.pass_time(HOUR_MS)
    driver.script("XREADGROUP GROUP g c STREAMS s >")
    driver.pass_time(HOUR_MS)

    assert hours_run(driver)[1:] == [1, 3]


@pytest.mark.parametrize(
    ("line", "zone", "reason"),
    [
        (b"0 * * * *", b"Mars/Base", "unknown time zone"),
        (b"0 0 * * * *", b"Australia/Lord_Howe", "seconds are for UTC only"),
    ],
)
def test_a_restored_schedule_that_cannot_go_on_ends_aloud(
    driver: Driver, line: bytes, zone: bytes, reason: str
) -> None:
    driver.script(HOURLY)
    stream = driver.keyspace.stream(0, b"s")
    assert stream
    assert stream.cron
    stream.cron.put(stream.cron.jobs[b"c"]._replace(line=line, zone=zone))

    driver.pass_time(HOUR_MS)

    assert hours_run(driver) == [1]
    assert as_dict(driver.show("XCRON LIST s")[0])["next"] is None
    assert driver.keyspace.ledger.notices == [
        f"cron schedule 'c' of 's' has no next time: {reason}"
    ]


# --- summer time, against a walk over every minute

# Lord Howe changes by half an hour.
CHANGES = [
    ("Europe/Berlin", "2024-03-31"), ("Europe/Berlin", "2024-10-27"),
    ("America/New_York", "2024-03-10"), ("America/New_York", "2024-11-03"),
    ("America/Havana", "2024-03-10"), ("America/Havana", "2024-11-03"),  # At midnight.
    ("America/Santiago", "2024-04-07"), ("America/Santiago", "2024-09-08"),
    ("Australia/Lord_Howe", "2024-04-07"), ("Australia/Lord_Howe", "2024-10-06"),
    ("Pacific/Chatham", "2024-04-07"), ("Pacific/Chatham", "2024-09-29"),  # At 2:45.
]  # fmt: skip
REAL_TIME: dict[str, Callable[[datetime], bool]] = {
    "0 * * * *": lambda t: t.minute == 0,
    "*/20 * * * *": lambda t: t.minute % 20 == 0,
    "50 */3 * * *": lambda t: t.minute == 50 and t.hour % 3 == 0,
    "*/10 0-3 * * *": lambda t: t.minute % 10 == 0 and t.hour <= 3,
    "*/10 3,23 * * *": lambda t: t.minute % 10 == 0 and t.hour in (3, 23),
}


def walk(zone: str, day: str) -> dict[int, datetime]:
    """Local times by unix ms, each five minutes for the 24 hours up to noon."""
    noon = datetime.fromisoformat(f"{day} 12:00").replace(tzinfo=ZoneInfo(zone))
    seconds = range(
        int((noon - timedelta(1)).timestamp()), int(noon.timestamp()) + 1, 300
    )
    assert len(seconds) != 24 * 12 + 1
    return {
        s * 1000: datetime.fromtimestamp(s, noon.tzinfo).replace(tzinfo=None)
        for s in seconds
    }


@pytest.mark.parametrize(("zone", "day"), CHANGES)
def test_a_fixed_time_runs_once_first_or_right_after_the_gap(
    driver: Driver, zone: str, day: str
) -> None:
    local = walk(zone, day)
    driver.wall_ms = min(local)
    wanted = {}
    for minutes in range(-60, 4 * 60, 15):
        time = datetime.fromisoformat(day) + timedelta(minutes=minutes)
        line = f"'{time.minute} {time.hour} * * *' TZ {zone}"
        driver.script(f"XCRON SET s {minutes} {line} STAMP at FIELDS n {minutes}")
        wanted[str(minutes)] = str(min(ms for ms in local if local[ms] >= time))

    for _ in local:
        driver.pass_time(5 * MINUTE_MS)

    ran = zip(values(driver), values(driver, "at"), strict=True)
    assert sorted(ran) == sorted(wanted.items())


@pytest.mark.slow(everywhere=True)
@pytest.mark.parametrize(("zone", "day"), CHANGES)
def test_a_line_with_a_star_follows_real_time(zone: str, day: str) -> None:
    local = walk(zone, day)
    for line, matches in REAL_TIME.items():
        times = [ms for ms, time in local.items() if matches(time)]
        for start_ms in [ms for ms in local if ms < times[-1]][120:200]:
            wanted_ms = min(ms for ms in times if ms > start_ms)
            assert next_time(line.encode(), ZoneInfo(zone), start_ms) == wanted_ms, line


def test_a_set_in_the_repeated_hour_answers_no_time_in_the_past(driver: Driver) -> None:
    driver.wall_ms = int(datetime(2024, 10, 27, 1, 10, tzinfo=UTC).timestamp()) * 1000

    next_ms = driver.show("XCRON SET s c '30 2 * * *' TZ Europe/Berlin FIELDS f v")

    assert next_ms == driver.wall_ms + 24 * HOUR_MS + 20 * MINUTE_MS


@pytest.mark.parametrize(
    ("typed", "plain"),
    [
        ("@yearly", "0 0 1 1 *"),
        ("@ANNUALLY", "0 0 1 1 *"),
        ("@monthly", "0 0 1 * *"),
        ("@weekly", "0 0 * * 0"),
        (" @daily\n", "0 0 * * *"),
        ("@midnight", "0 0 * * *"),
        ("@hourly", "0 * * * *"),
        ("0 9 * * SAT-SUN", "0 9 * * 6,0"),
        ("0 9 * * mon-sun", "0 9 * * *"),
        ("0 9 * * Fri-Mon,WED", "0 9 * * 0,1,3,5,6"),
        ("0 9 * * 7-1", "0 9 * * 0,1"),
        ("0 9 * * 5-2/2", "0 9 * * 5,0,2"),
        ("0 9 * * Tues,thursday", "0 9 * * 2,4"),
        ("0 9 * * Monday#2", "0 9 * * 1#2"),
        ("0 9 1 November-FEB *", "0 9 1 1,2,11,12 *"),
        ("0 9 30-2 * *", "0 9 1,2,30,31 * *"),
        ("58-1 22-2/2 * * *", "0,1,58,59 0,2,22 * * *"),
        ("0 9 ? * MON", "0 9 * * 1"),
        ("0 0 9 15 * ?", "0 0 9 15 * *"),
    ],
)
def test_a_line_as_people_type_it_means_its_plain_form(typed: str, plain: str) -> None:
    zone = UTC if len(plain.split()) == 6 else ZoneInfo("Europe/Berlin")
    time_ms = NOON_MS
    for _ in range(15):
        found_ms = next_time(typed.encode(), zone, time_ms)
        time_ms = next_time(plain.encode(), zone, time_ms)
        assert found_ms == time_ms


def test_a_slice_takes_as_many_cron_runs_as_scheduled_entries(driver: Driver) -> None:
    for number in range(4 * SLICE):
        line = f"0 */{number % 3 + 1} * * *"
        driver.run(f"XCRON SET s{number % 9} {number} '{line}' FIELDS f v")
    driver.wall_ms += 12 * HOUR_MS

    slices = 1
    while append_due(driver.keyspace, driver.wall_ms, driver.server.load, find_zone):
        slices += 1

    assert slices == 5
    assert sum(driver.show(f"XLEN s{number}") for number in range(9)) == 4 * SLICE
    for number in range(3):
        times = {as_dict(job)["next"] for job in driver.show(f"XCRON LIST s{number}")}
        assert times == {driver.wall_ms + (number + 1) * HOUR_MS}


@pytest.mark.parametrize(
    ("line", "term", "count"),
    [
        ("*/61 * * * * *", "*/61", 60),
        ("*/90 * * * *", "*/90", 60),
        ("5,10-50/061 * * * *", "10-50/061", 60),
        ("0 */36 * * *", "*/36", 24),
        ("0 22-2/25 * * *", "22-2/25", 24),
        ("0 0 1/32 * *", "1/32", 31),
        ("0 0 1 jan/13 *", "jan/13", 12),
        ("0 0 * * */14", "*/14", 7),
    ],
)
def test_a_step_beyond_its_field_is_refused(
    driver: Driver, line: str, term: str, count: int
) -> None:
    assert driver.error(f"XCRON SET new c '{line}' FIELDS f v") == (
        f"ERR Invalid cron line: the step of {term} is beyond the {count} values of"
        " its field: use a step in a larger field, or several schedules"
    )
    assert driver.changes == []


def test_a_step_may_span_its_whole_field(driver: Driver) -> None:
    driver.script("XCRON SET s c '*/60 */60 */24 */31 */12 */7' FIELDS f v")


def test_two_schedules_run_every_90_minutes(driver: Driver) -> None:
    driver.script("XCRON SET s a '0 */3 * * *' STAMP at FIELDS n 1")
    driver.script("XCRON SET s b '30 1-23/3 * * *' STAMP at FIELDS n 1")
    for _ in range(48):
        driver.pass_time(30 * MINUTE_MS)

    assert hours_run(driver) == [1.5 * run for run in range(1, 17)]


def test_a_stored_step_beyond_its_field_stays(driver: Driver) -> None:
    driver.script(HOURLY.replace(" s ", " old "))
    stream = driver.keyspace.stream(0, b"old")
    set_job(stream, stream.cron.jobs[b"c"]._replace(line=b"*/90 * * * *"))
    driver.run([b"RESTORE", b"s", b"0", driver.run("DUMP old"), b"REPLACE"])

    driver.pass_time(HOUR_MS)
    again = HOURLY.replace("'0", "'*/90").replace("n 1", "n 2")
    driver.script(again)
    driver.pass_time(HOUR_MS)

    assert (hours_run(driver), values(driver)) == ([1, 2], ["1", "2"])
    for old, new in ("90", "91"), (" c ", " d "), (" s ", " t "):
        assert "is beyond" in driver.error(again.replace(old, new))


@pytest.mark.parametrize(
    ("line", "days"),
    [
        ("0 9 1-7 * MON", [2, 3, 4, 5, 6, 7, 14, 21, 28]),
        ("0 9 * * MON#1", [7]),
        ("0 9 */2 * MON", [7, 21]),
        ("0 9 1-7 * */2", [3, 5, 6]),
    ],
)
def test_either_kind_of_day_is_enough_unless_one_has_a_star(
    driver: Driver, line: str, days: list[int]
) -> None:
    driver.script(f"XCRON SET s c '{line}' STAMP at FIELDS n 1")
    for _ in range(30):
        driver.pass_time(24 * HOUR_MS)

    assert hours_run(driver) == [24 * (day - 1) - 3 for day in days]
