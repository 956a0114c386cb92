"""XCRON OVERVIEW tells each schedule's last run, and XCRON RUN adds one."""

import pytest

from felixresp.storage.formats.schedule_codec import decode_job, encode_job
from tests.support.replies import as_dict

HOUR_MS = 3_600_000
NOON_MS = 500_004 * HOUR_MS
HOURLY = "XCRON SET s c @hourly STAMP at FIELDS u same"


@pytest.fixture(autouse=True)
def hourly(driver):
    driver.wall_ms = NOON_MS
    driver.script(f"{HOURLY}\nXCFGSET s UNIQUE-FIELD u\nXGROUP CREATE s g 0")


def overview(driver, options=""):
    found = as_dict(driver.show(f"XCRON OVERVIEW {options}"))
    return found["matching"], list(map(as_dict, found["schedules"]))


def times(driver):
    return tuple(map(overview(driver)[1][0].get, ("last", "last-id", "next")))


def test_only_a_run_is_the_last_run(driver):
    assert times(driver) == (None, None, NOON_MS + HOUR_MS)
    driver.pass_time(HOUR_MS)
    ran = NOON_MS + HOUR_MS, f"{NOON_MS + HOUR_MS}-0"

    driver.pass_time(1000)
    driver.script(HOURLY)
    assert times(driver) == (*ran, NOON_MS + 2 * HOUR_MS)
    driver.wall_ms -= 9 * HOUR_MS
    driver.pass_time(1)
    assert times(driver) == (*ran, NOON_MS - 7 * HOUR_MS)
    driver.script(f"XCRON DEL s c\n{HOURLY}")
    assert times(driver)[:2] == (None, None)


def test_run_is_no_duplicate_makes_none_and_keeps_the_next_time(driver):
    driver.pass_time(1000)
    first = driver.show("XCRON RUN s c")
    assert times(driver) == (NOON_MS + 1000, first, NOON_MS + HOUR_MS)
    driver.pass_time(HOUR_MS - 1000)
    driver.pass_time(1000)
    driver.script("XCRON RUN s c")

    assert [fields for _, fields in driver.show("XRANGE s - +")] == [
        ["u", "same", "at", str(NOON_MS + ms)] for ms in (1000, HOUR_MS, HOUR_MS + 1000)
    ]
    assert driver.show("XCRON RUN s no") is driver.show("XCRON RUN no c") is None
    assert driver.server.actions == 2 * [
        "user 'default' at 127.0.0.1:50001 ran cron schedule 'c' now in stream 's'"
    ]


def test_the_overview_is_paged_searched_and_limited_to_the_user(driver):
    for key in "zab":
        for name in "yx":
            driver.script(f"XCRON SET {key} {name} @daily FIELDS task job-{key}")

    def names(options):
        matching, rows = overview(driver, options)
        return matching, " ".join(row["key"] + row["name"] for row in rows)

    assert names("COUNT 1") == (7, "ax")
    assert names("FROM a y COUNT 4") == (7, "ay bx by sc")
    assert names("TEXT job-z") == (2, "zx zy")
    driver.script("ACL SETUSER u on nopass +@read ~b\nAUTH u pw")
    assert names("") == (2, "bx by")
    assert overview(driver)[1][0]["allowed"] == []


def test_a_record_keeps_the_last_run_and_may_lack_it(driver):
    driver.script("XCRON RUN s c")
    job = driver.keyspace.stream(0, b"s").cron.jobs[b"c"]

    assert decode_job(encode_job(job)).last_ms == NOON_MS
    assert decode_job(encode_job(job)[:-8]) == job._replace(last_ms=0)


def failures(driver):
    names = "last-state", "last-reason"
    dead = as_dict(driver.show("XCRON OVERVIEW"))["dead"]
    return dead, *(tuple(map(row.get, names)) for row in overview(driver)[1])


def test_a_failure_is_shown_until_the_next_run(driver):
    id_ = driver.show("XCRON RUN s c")
    driver.script(f"XPOLL s g w\nXNACK s g FAIL IDS 1 {id_} DELAY 9000 REASON slow")
    assert failures(driver) == (0, ("retrying", "slow"))
    driver.script(f"XJOB RUN s g {id_}\nXPOLL s g w")
    driver.script(f"XNACK s g FATAL IDS 1 {id_} REASON gone")
    assert failures(driver) == (1, ("dead", "gone"))
    driver.script(f"XDLQ REDRIVE s g {id_}")
    assert failures(driver) == (0, (None, None))
    driver.script(f"XPOLL s g w\nXNACK s g FATAL IDS 1 {id_} REASON gone")
    driver.pass_time(HOUR_MS)
    assert failures(driver) == (0, (None, None))


def test_a_dead_run_is_found_after_a_restart_and_only_by_who_may_read_it(driver):
    driver.script("XCRON SET s b @hourly FIELDS u other\nXCRON RUN s b")
    id_ = driver.show("XCRON RUN s c")
    driver.script(f"XPOLL s g w COUNT 2\nXNACK s g FATAL IDS 1 {id_} REASON gone")
    driver.keyspace.stream(0, b"s").cron.last_ids.clear()  # These are not stored.
    driver.chill(b"s")

    assert failures(driver) == (1, (None, None), ("dead", "gone"))
    assert overview(driver)[1][1]["last-id"] == id_
    driver.script("ACL SETUSER u on nopass +xcron ~*\nAUTH u pw")
    assert failures(driver) == (0, (None, None), (None, None))


@pytest.mark.parametrize("absorbed_runs", [0, 2])
@pytest.mark.parametrize(
    ("mode", "delay", "state"),
    [
        ("FATAL", "", "dead"),
        ("FAIL", "DELAY 9000", "retrying"),
        ("FAIL", "DELAY 0", "retrying"),
    ],
)
def test_a_restart_hides_no_failure(driver, absorbed_runs, mode, delay, state):
    for _ in range(1 + absorbed_runs):
        driver.pass_time(HOUR_MS)
    id_ = times(driver)[1]
    driver.script(f"XPOLL s g w\nXNACK s g {mode} IDS 1 {id_} {delay} REASON why")
    last_ids = driver.keyspace.stream(0, b"s").cron.last_ids
    last_ids.clear()

    assert failures(driver)[1] == (state, "why")
    driver.now_ms += 1000
    driver.pass_time(1000)
    driver.script("XCRON RUN s c")
    last_ids.clear()
    assert failures(driver)[1] == (None, None)


def outcome(driver):
    return overview(driver)[1][0]["last-outcome"]


def test_a_run_that_appends_nothing_is_skipped(driver):
    assert outcome(driver) is None
    driver.pass_time(HOUR_MS)
    assert outcome(driver) == "appended"
    driver.pass_time(HOUR_MS)
    driver.script(HOURLY)
    assert outcome(driver) == "skipped"
    driver.wall_ms -= 9 * HOUR_MS
    driver.pass_time(1)
    assert outcome(driver) == "skipped"
    driver.script("XCRON RUN s c")
    assert outcome(driver) == "appended"
    driver.pass_time(HOUR_MS)
    driver.script(f"XCRON DEL s c\n{HOURLY}")
    assert outcome(driver) is None


def test_the_outcome_depends_on_no_time_and_no_backlog(driver):
    driver.script(f"XADD s {NOON_MS + 99 * HOUR_MS}-0 u ahead\nXCFGSET s MAX-BACKLOG 1")
    driver.pass_time(5 * HOUR_MS + 60_000)  # As after downtime.
    assert (outcome(driver), driver.show("XLEN s")) == ("appended", 2)
    driver.pass_time(HOUR_MS)
    assert (outcome(driver), driver.show("XLEN s")) == ("skipped", 2)
    driver.script("XPOLL s g w COUNT 2")
    driver.pass_time(HOUR_MS)
    assert (outcome(driver), driver.show("XLEN s")) == ("appended", 3)


def test_after_a_restart_only_a_unique_run_may_have_been_skipped(driver):
    driver.script("XCRON SET s plain @hourly FIELDS n 1")
    driver.pass_time(HOUR_MS)
    driver.keyspace.stream(0, b"s").cron.last_ids.clear()  # These are not stored.

    outcomes = [row["last-outcome"] for row in overview(driver)[1]]
    assert outcomes == ["unknown", "appended"]
    driver.pass_time(HOUR_MS)
    assert outcome(driver) == "skipped"
