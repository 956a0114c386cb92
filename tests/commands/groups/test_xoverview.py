"""XOVERVIEW: what it says of streams and groups while the test moves the time."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import pytest

from felixresp.commands.context import Unfinished
from felixresp.commands.dispatch import dispatch
from felixresp.commands.groups import top_k
from felixresp.commands.reports.xoverview import command as xoverview
from felixresp.commands.reports.xoverview import queues as xoverview_queues
from felixresp.commands.reports.xoverview.totals import Hours
from felixresp.engine.groups.stats import overview as overview_module
from felixresp.engine.groups.stats.overview import GroupStatus
from felixresp.engine.rates import MINUTE_MS
from felixresp.protocol.encoder import encode
from tests.commands.clock import ClockedDriver
from tests.commands.decode import plain
from tests.commands.driver import Driver
from tests.commands.pending import readable
from tests.support.replies import as_dict

NEEDS_LOOK = (
    "full",
    "stuck",
    "breaker",
    "unread",
    "behind",
    "cap",
    "dying",
    "nogroup",
    "overdue",
    "failing",
    "overfull",
    "abandoned",
    "late",
)


@pytest.fixture
def clocked() -> ClockedDriver:
    return ClockedDriver()


def overview(driver: Driver, options: str = "") -> dict[str, Any]:
    found = as_dict(driver.show(f"XOVERVIEW {options}"))
    found["states"] = as_dict(found["states"])
    found["rows"] = [as_dict(row) for row in found["rows"]]
    for row in found["rows"]:
        row["groups"] = [as_dict(group) for group in row["groups"]]
    return found


def keys(driver: Driver, options: str = "") -> list[str]:
    return [row["key"] for row in overview(driver, options)["rows"]]


def group(driver: Driver) -> dict[str, Any]:
    """The only group of the only stream."""
    [row] = overview(driver)["rows"]
    [found] = row["groups"]
    assert row["state"] == found["state"]
    return dict(found)


def add(driver: Driver, count: int, key: str = "s") -> None:
    for _ in range(count):
        driver.script(f"XADD {key} * f v")


def finish(driver: Driver, count: int, key: str = "s") -> None:
    """One worker takes so many and is done with them."""
    read: Any = driver.show(f"XREADGROUP GROUP g a COUNT {count} STREAMS {key} >")
    ids = [id_ for id_, _ in read[0][1]]
    assert driver.show(f"XACK {key} g {' '.join(ids)}") == count == len(ids)


@pytest.mark.parametrize("page", ["", "SORT key COUNT 1", "STATE idle SKIP 5"])
def test_the_worst_are_told_beside_any_page(driver: Driver, page: str) -> None:
    for key, waiting in {"a": 0, "b": 1, "c": 3, "d": 2}.items():
        driver.script(f"XGROUP CREATE {key} g 0 MKSTREAM")
        driver.script(f"XGROUP PAUSE {key} g")
        add(driver, waiting, key)

    for count, worst in ((2, ["c", "d"]), (9, ["c", "d", "b"])):
        found = overview(driver, f"{page} WORST {count}")
        assert [as_dict(row)["key"] for row in found.pop("worst")] == worst
        assert found == overview(driver, page)


def test_the_hours_of_many_streams_are_added() -> None:
    hours = Hours()
    for _ in range(250):
        hours.add(range(60))
        hours.add(())

    assert hours.total() == [250 * minute for minute in range(60)]


# --- states, one by one


def test_a_group_is_idle_until_something_comes_and_again_when_it_is_done(
    clocked: ClockedDriver,
) -> None:
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    assert group(driver)["state"] == "idle"

    add(driver, 2)
    assert group(driver)["state"] == "runs"
    finish(driver, 2)
    assert group(driver)["state"] == "runs"

    clocked.advance(2 * MINUTE_MS)
    found = group(driver)
    assert (found["state"], found["finished"]) == ("idle", 2)
    assert clocked.began_ms < found["since"] <= driver.wall_ms


def test_a_group_is_unread_when_nobody_asks_for_a_minute(
    clocked: ClockedDriver,
) -> None:
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    clocked.advance(5 * MINUTE_MS)
    add(driver, 1)

    clocked.advance(MINUTE_MS - 1)
    assert group(driver)["state"] == "runs"
    clocked.advance(1)
    found = group(driver)
    assert (found["state"], found["since"]) == ("unread", driver.wall_ms)
    assert found["oldest"] == MINUTE_MS
    clocked.advance(5000)
    assert group(driver)["since"] == driver.wall_ms - 5000

    finish(driver, 1)
    assert group(driver)["state"] == "runs"


@pytest.mark.parametrize(
    "words",
    [
        "XGROUP DESTROY s g\n XGROUP CREATE s g 0",
        "XGROUP SEEK s g EARLIEST",
        "XGROUP SETID s g 0",
        "COPY s t\n RENAME t s",
    ],
)
def test_workers_have_a_minute_to_ask_for_what_is_new_to_their_group(
    clocked: ClockedDriver, words: str
) -> None:
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    add(driver, 2)
    finish(driver, 1)
    clocked.advance(9 * MINUTE_MS)
    assert group(driver)["state"] == "unread"

    driver.script(words)

    clocked.advance(MINUTE_MS - 1)
    assert group(driver)["state"] == "runs"
    clocked.advance(1)
    found = group(driver)
    assert (found["state"], found["since"]) == ("unread", driver.wall_ms)


def test_an_empty_queue_that_an_outbox_feeds_needs_workers(
    clocked: ClockedDriver,
) -> None:
    driver = clocked.driver
    driver.script("XGROUP CREATE s workers 0 MKSTREAM\n SET {s}:outbox 1")

    clocked.advance(MINUTE_MS - 1)
    assert group(driver)["state"] == "idle"
    clocked.advance(1)
    found = group(driver)
    assert (found["state"], found["since"]) == ("unread", driver.wall_ms)
    for words, state in (
        ("XGROUP PAUSE s workers", "paused"),
        ("XGROUP RESUME s workers\n DEL {s}:outbox", "idle"),
        ("SET {s}:outbox 1", "unread"),
        ("XPOLL s workers busy-with-another-queue", "idle"),
    ):
        driver.script(words)
        clocked.advance(2 * MINUTE_MS)
        assert group(driver)["state"] == state


def test_a_worker_with_a_long_job_does_not_leave_its_group_unread(
    clocked: ClockedDriver,
) -> None:
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    driver.script("XGROUP CONFIG SET s g visibility-timeout-ms 600000")
    add(driver, 2)
    driver.script("XREADGROUP GROUP g a COUNT 1 STREAMS s >")

    clocked.advance(5 * MINUTE_MS)
    assert group(driver)["state"] == "runs"

    clocked.advance(5 * MINUTE_MS)  # It is gone: the claim has lapsed.
    found = group(driver)
    assert (found["state"], found["waiting"], found["owed"]) == ("unread", 2, 1)


def test_a_group_is_behind_when_more_comes_in_for_five_minutes(
    clocked: ClockedDriver,
) -> None:
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    clocked.to_next_minute()
    for _ in range(5):
        assert group(driver)["state"] in ("idle", "runs")
        add(driver, 4)
        clocked.advance(MINUTE_MS // 2)
        finish(driver, 1)
        clocked.advance(MINUTE_MS // 2)

    found = group(driver)
    assert (found["state"], found["since"]) == ("behind", driver.wall_ms)
    assert (found["waiting"], found["finished-rate"]) == (15, "0.017")

    clocked.advance(MINUTE_MS // 2)
    finish(driver, 1)
    clocked.advance(MINUTE_MS // 2)  # In this minute, more got done than came in.
    assert group(driver)["state"] == "runs"


def test_jobs_that_start_in_time_and_are_suspended_leave_no_group_behind(
    clocked: ClockedDriver,
) -> None:
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    for _ in range(12):
        id_ = driver.show("XADD s * f v")
        assert group(driver)["state"] == "runs"
        driver.script("XPOLL s g a")
        driver.script(f"XNACK s g SILENT IDS 1 {id_} DELAY 3600000 SUSPEND")
        clocked.advance(MINUTE_MS * 3 // 4)


def test_a_single_burst_leaves_no_group_behind(clocked: ClockedDriver) -> None:
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    add(driver, 50)
    for _ in range(7):
        clocked.advance(MINUTE_MS // 2)
        finish(driver, 2)
        clocked.advance(MINUTE_MS // 2)

        assert group(driver)["state"] == "runs"


def test_a_group_is_at_its_cap_while_others_wait(clocked: ClockedDriver) -> None:
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    driver.script("XGROUP CONFIG SET s g max-in-flight 2 visibility-timeout-ms 900000")
    add(driver, 2)
    driver.script("XREADGROUP GROUP g a STREAMS s >")
    assert group(driver)["state"] == "runs"

    add(driver, 1)
    found = group(driver)
    assert (found["state"], found["in-work"], found["waiting"]) == ("cap", 2, 1)
    since = found["since"]
    clocked.advance(3 * MINUTE_MS)
    assert group(driver)["since"] == since == driver.wall_ms - 3 * MINUTE_MS


def test_a_group_is_stuck_when_too_much_is_done_out_of_turn(
    clocked: ClockedDriver,
) -> None:
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    driver.script("XGROUP CONFIG SET s g max-acked-ahead-ranges 2")
    add(driver, 8)
    read: Any = driver.show("XREADGROUP GROUP g a COUNT 6 STREAMS s >")
    ids = [id_ for id_, _ in read[0][1]]
    driver.script(f"XACK s g {ids[1]} {ids[3]} {ids[5]}")
    assert readable(driver) == []

    driver.chill(b"s")
    assert group(driver)["state"] == "stuck"
    assert driver.server.loaded == []


def test_a_group_is_full_when_its_list_of_dead_letters_is(
    clocked: ClockedDriver,
) -> None:
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    driver.script("XGROUP CONFIG SET s g max-dead-letters 2")
    add(driver, 3)
    read: Any = driver.show("XREADGROUP GROUP g a COUNT 2 STREAMS s >")
    first, second = [id_ for id_, _ in read[0][1]]

    driver.script(f"XNACK s g FATAL IDS 1 {first}")
    found = group(driver)
    assert (found["state"], found["dead-letters"], found["dead-hour"]) == (
        "dying",
        1,
        1,
    )
    clocked.advance(1000)
    driver.script(f"XNACK s g FATAL IDS 1 {second}")
    found = group(driver)
    assert (found["state"], found["since"]) == ("full", driver.wall_ms)

    driver.script(f"XDLQ DISCARD s g {second}")
    assert group(driver)["state"] == "dying"


def test_a_group_stops_dying_after_an_hour_or_when_nothing_is_listed(
    clocked: ClockedDriver,
) -> None:
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    add(driver, 2)
    read: Any = driver.show("XREADGROUP GROUP g a STREAMS s >")
    first, second = [id_ for id_, _ in read[0][1]]
    driver.script(f"XNACK s g FATAL IDS 2 {first} {second}")
    assert group(driver)["dead-hour"] == 2

    driver.script(f"XDLQ REDRIVE s g {first}")
    assert group(driver)["dead-hour"] == 1
    finish(driver, 1)
    clocked.advance(59 * MINUTE_MS)
    assert group(driver)["state"] == "dying"
    clocked.advance(2 * MINUTE_MS)
    found = group(driver)
    assert (found["state"], found["dead-letters"], found["dead-hour"]) == ("idle", 1, 0)


def test_a_paused_group_needs_a_look_only_while_entries_wait(
    clocked: ClockedDriver,
) -> None:
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM\n XGROUP PAUSE s g")
    paused_ms = driver.wall_ms
    clocked.advance(5 * MINUTE_MS)

    found = group(driver)
    assert (found["state"], found["since"]) == ("paused", paused_ms)
    assert overview(driver)["states"]["look"] == 0
    add(driver, 1)
    clocked.advance(5 * MINUTE_MS)
    assert group(driver)["state"] == "paused"
    assert overview(driver)["states"]["look"] == 1

    driver.script("XGROUP RESUME s g")
    assert group(driver)["state"] == "unread"


def test_a_paused_group_says_so_whatever_else_is_wrong(clocked: ClockedDriver) -> None:
    """Somebody pauses a group because its jobs fail, and forgets it."""
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    driver.script("XGROUP CONFIG SET s g max-in-flight 1")
    add(driver, 3)
    read: Any = driver.show("XREADGROUP GROUP g a COUNT 1 STREAMS s >")
    driver.script(f"XNACK s g FATAL IDS 1 {read[0][1][0][0]}")
    driver.show("XREADGROUP GROUP g a COUNT 1 STREAMS s >")
    assert group(driver)["state"] == "cap"

    driver.script("XGROUP PAUSE s g")
    assert group(driver)["state"] == "paused"
    driver.script("XGROUP CONFIG SET s g max-in-flight 10")
    assert group(driver)["state"] == "paused"

    driver.script("XGROUP RESUME s g")
    assert group(driver)["state"] == "dying"


# --- figures


def test_rates_and_the_hour(clocked: ClockedDriver) -> None:
    driver = clocked.driver
    clocked.to_next_minute()
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    add(driver, 6)
    finish(driver, 3)
    assert overview(driver)["added-rate"] == "0.1"

    clocked.advance(MINUTE_MS)
    add(driver, 3)
    assert overview(driver)["added-rate"] == "0.15"
    clocked.advance(MINUTE_MS // 2)  # Half of the first minute is over for a minute.
    assert overview(driver)["added-rate"] == "0.1"
    clocked.advance(MINUTE_MS * 3 // 2)
    found = overview(driver, "HOUR")
    [row] = found["rows"]

    assert (found["added-rate"], row["added-rate"]) == ("0", "0")
    assert row["added"] == 9
    assert found["added-hour"] == row["added-hour"] == [0] * 57 + [6, 3, 0]
    assert found["finished-hour"] == row["finished-hour"] == [0] * 57 + [3, 0, 0]
    clocked.advance(57 * MINUTE_MS)
    assert overview(driver, "HOUR")["added-hour"] == [6, 3] + [0] * 58
    clocked.advance(2 * MINUTE_MS)
    assert overview(driver, "HOUR")["added-hour"] == [0] * 60


def test_the_group_that_finished_least_speaks_for_its_stream(
    clocked: ClockedDriver,
) -> None:
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM\n XGROUP CREATE s slow 0")
    add(driver, 3)
    finish(driver, 3)
    clocked.advance(MINUTE_MS)

    [row] = overview(driver, "HOUR")["rows"]

    assert (row["finished-rate"], sum(row["finished-hour"])) == ("0", 0)
    assert (row["waiting"], row["group-count"]) == (3, 2)
    assert [each["name"] for each in row["groups"]] == ["slow", "g"]
    assert [each["finished"] for each in row["groups"]] == [0, 3]


def test_what_needs_no_ack_is_finished_at_once(clocked: ClockedDriver) -> None:
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    add(driver, 3)

    driver.script("XREADGROUP GROUP g a NOACK STREAMS s >")

    found = group(driver)
    assert (found["finished"], found["workers"]) == (3, 1)
    assert found["last-poll"] == driver.wall_ms


def test_a_counter_that_is_set_adds_nothing_to_the_rates(
    clocked: ClockedDriver,
) -> None:
    driver = clocked.driver
    add(driver, 6)
    driver.script("XSETID s 1800000000000-1 ENTRIESADDED 5000\n COPY s copied")

    found = overview(driver)
    assert (found["added-rate"], found["rows"][0]["added"]) == ("0.1", 5000)
    clocked.advance(MINUTE_MS)
    assert sum(overview(driver, "HOUR")["added-hour"]) == 6


def test_owed_entries_that_were_deleted_do_not_wait(clocked: ClockedDriver) -> None:
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    add(driver, 3)
    read: Any = driver.show("XREADGROUP GROUP g a COUNT 2 STREAMS s >")
    first, second = [id_ for id_, _ in read[0][1]]
    driver.script(f"XNACK s g SILENT IDS 2 {first} {second}\n XDEL s {first}")

    found = group(driver)

    assert (found["owed"], found["waiting"]) == (2, 2)
    assert as_dict(driver.show("XGROUP DESCRIBE s g"))["lag"] == 2


def test_what_was_taken_out_of_turn_does_not_wait(
    clocked: ClockedDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is counted in two ways: one is exact, the other quick where it is much."""
    driver = clocked.driver
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    add(driver, 12)
    read: Any = driver.show("XREADGROUP GROUP g a COUNT 8 STREAMS s >")
    ids = [id_ for id_, _ in read[0][1]]
    driver.script(
        f"XNACK s g FATAL IDS 4 {' '.join(ids[:4])}\n XGROUP SETID s g {ids[1]}"
    )
    driver.script(f"XACK s g {ids[5]} {ids[6]}")
    last = driver.show("XREVRANGE s + - COUNT 1")[0][0]  # type: ignore[index]
    driver.script(f"XCLAIM s g a 0 {last} FORCE\n XNACK s g FATAL IDS 1 {last}")
    before = group(driver)["waiting"]

    monkeypatch.setattr(overview_module, "_LOOKS_MAX", 0)

    assert group(driver)["waiting"] == before == 3


def test_nothing_is_read_for_it(clocked: ClockedDriver) -> None:
    driver = clocked.driver
    driver.settings.stream_node_max_entries = 10
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    for _ in range(25):
        add(driver, 1)
        clocked.advance(10)
    driver.script("XREADGROUP GROUP g a COUNT 23 STREAMS s >")
    driver.script("XADD s * f v\n XTRIM s MAXLEN 20")
    driver.chill(b"s")
    driver.server.loaded.clear()

    found = group(driver)

    assert driver.server.loaded == []
    assert (found["waiting"], found["in-work"]) == (3, 23)
    assert found["oldest"] == 250


# --- rows


@pytest.fixture
def many(clocked: ClockedDriver) -> Driver:
    """Streams k0 to k4 with as many new entries; k2 is paused, k3 has no group."""
    driver = clocked.driver
    for number in range(5):
        key = f"k{number}"
        driver.script(f"XADD {key} 1-0 f v\n XGROUP CREATE {key} g $")
        add(driver, number, key)
    driver.script("XGROUP PAUSE k2 g\n XGROUP DESTROY k3 g\n SET text v")
    return driver


def test_the_worst_come_first(many: Driver) -> None:
    found = overview(many)

    assert keys(many) == ["k2", "k4", "k1", "k0", "k3"]
    assert found["states"] == {
        **dict.fromkeys(NEEDS_LOOK, 0),
        **{"paused": 1, "runs": 2, "idle": 2, "look": 1, "dead": 0},
    }
    assert (found["streams"], found["matching"], found["waiting"]) == (5, 5, 7)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("SORT key", ["k0", "k1", "k2", "k3", "k4"]),
        ("SORT waiting", ["k4", "k2", "k1", "k0", "k3"]),
        ("sort added-rate", ["k4", "k3", "k2", "k1", "k0"]),
        ("STATE runs", ["k4", "k1"]),
        ("STATE look", ["k2"]),
        ("STATE dead", []),
        ("MATCH k[13]", ["k1", "k3"]),
        ("SKIP 1 COUNT 2", ["k4", "k1"]),
        ("SKIP 4", ["k3"]),
        ("SKIP 100000", []),
        ("COUNT 9223372036854775807 MATCH k4", ["k4"]),
    ],
)
def test_rows_are_chosen_and_ordered(
    many: Driver, options: str, expected: list[str]
) -> None:
    assert keys(many, options) == expected


def test_the_pages_together_are_the_whole(
    clocked: ClockedDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(top_k, "_SORT_BATCH", 5)  # Much is to be put together.
    monkeypatch.setattr(xoverview, "_KEYS", 5)
    driver = clocked.driver
    for number in range(90):
        driver.script(f"XGROUP CREATE k{number * 7 % 90:02} g 0 MKSTREAM")
        add(driver, number % 4, f"k{number * 7 % 90:02}")

    pages = [keys(driver, f"SKIP {skip} COUNT 8") for skip in range(0, 96, 8)]

    assert [key for page in pages for key in page] == keys(driver, "COUNT 90")
    waiting = [row["waiting"] for row in overview(driver, "COUNT 90")["rows"]]
    assert waiting == sorted(waiting, reverse=True)


def test_what_state_leaves_out_is_counted_all_the_same(many: Driver) -> None:
    found = overview(many, "MATCH k[0-3] STATE runs")

    assert (found["streams"], found["matching"], found["waiting"]) == (4, 1, 3)


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ("STATE", "ERR syntax error"),
        ("STATE bad", "ERR syntax error"),
        ("SORT length", "ERR syntax error"),
        ("WHAT 1", "ERR syntax error"),
        ("SKIP -1", "ERR SKIP must be between 0 and 100000"),
        ("SKIP 100001", "ERR SKIP must be between 0 and 100000"),
        ("SKIP x", "ERR value is not an integer or out of range"),
        ("COUNT 0", "ERR COUNT must be > 0"),
        ("COUNT x", "ERR COUNT must be > 0"),
    ],
)
def test_a_wrong_word_is_refused(driver: Driver, options: str, text: str) -> None:
    assert driver.error(f"XOVERVIEW {options}") == text


def test_names_need_not_be_text(clocked: ClockedDriver) -> None:
    driver = clocked.driver
    key, name = b"\xff\x00\r\n", b"\x80 \x1b[31m"
    driver.run([b"XGROUP", b"CREATE", key, name, b"0", b"MKSTREAM"])

    found = as_dict(driver.show([b"XOVERVIEW", b"MATCH", b"\xff*"]))

    row = as_dict(found["rows"][0])
    names = row["key"], as_dict(row["groups"][0])["name"]
    assert names == (key.decode("latin-1"), name.decode("latin-1"))


def test_rows_are_maps_in_resp3(many: Driver) -> None:
    many.client.resp = 3

    wire = encode(many.run("XOVERVIEW COUNT 1"), 3)  # type: ignore[arg-type]

    assert re.match(rb"%\d+\r\n\$3\r\nnow\r\n:", wire)
    assert re.search(
        rb"\$4\r\nrows\r\n\*1\r\n%\d+\r\n\$3\r\nkey\r\n\$2\r\nk2\r\n", wire
    )
    assert re.search(rb"\$6\r\ngroups\r\n\*1\r\n%\d+\r\n\$4\r\nname\r\n", wire)


def test_a_row_has_its_twenty_worst_groups(clocked: ClockedDriver) -> None:
    driver = clocked.driver
    add(driver, 1)
    for number in range(70):
        driver.script(f"XGROUP CREATE s g{number:02} $")
    driver.script("XGROUP CREATE s late 0\n XGROUP PAUSE s g50")

    [row] = overview(driver)["rows"]

    assert row["group-count"] == 71
    names = [each["name"] for each in row["groups"]]
    assert names == ["g50", "late", *[f"g{number:02}" for number in range(18)]]


# --- rights


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        ("~*", {"k0": ["g"], "k1": ["g"], "k2": ["g"], "k3": [], "k4": ["g"]}),
        ("%R~k1 %W~k2", {"k1": ["g"]}),
        ("~k[01] group:k1/g", {"k0": [], "k1": ["g"]}),
        ("%R~k0 (%R~k1 +get group:*/x)", {"k0": ["g"]}),
        ("%R~k0 (%R~k1 +@consume group:*/x)", {"k0": ["g"], "k1": []}),
        ("resetkeys", {}),
    ],
)
def test_it_tells_only_of_what_the_user_may_see(
    many: Driver, rules: str, expected: dict[str, list[str]]
) -> None:
    many.run([b"ACL", b"SETUSER", b"u", b"on", b"nopass", b"+@consume", *split(rules)])
    many.script("AUTH u x")

    found = overview(many)

    assert found["streams"] == len(expected)
    names = {
        row["key"]: [each["name"] for each in row["groups"]] for row in found["rows"]
    }
    assert names == expected
    counted = {row["key"]: row["group-count"] for row in found["rows"]}
    assert counted == {key: len(groups) for key, groups in expected.items()}


def split(rules: str) -> Iterator[bytes]:
    """A selector is one word."""
    plain, bracket, selector = rules.partition("(")
    yield from plain.encode().split()
    if bracket:
        yield (bracket + selector).encode()


# --- steps


@pytest.mark.slow(everywhere=True)
def test_it_goes_in_steps_that_do_not_grow(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    looked = [0]

    def count(*given: Any) -> GroupStatus:
        looked[-1] += 1
        return GroupStatus(*given)

    monkeypatch.setattr(xoverview, "GroupStatus", count)
    for number in range(1000):
        driver.script(f"XGROUP CREATE k{number} g 0 MKSTREAM")
    for number in range(1000):
        driver.script(f"XGROUP CREATE k0 g{number} 0")
    context = driver.context()

    while True:
        answer = dispatch(context, [b"XOVERVIEW", b"SORT", b"key", b"COUNT", b"1"])
        if not isinstance(answer, Unfinished):
            break
        context.unfinished = answer
        looked.append(0)

    assert sum(looked) == 2000 + 1001  # For the page, k0 is looked at once more.
    assert max(looked) <= 200


@pytest.mark.parametrize("options", [rb"jobs\*1", b"jobs*", rb"jobs\*1 LISTS BYQUEUE"])
def test_other_keys_are_not_scanned(driver: Driver, options: bytes) -> None:
    for number in range(3000):
        driver.script(f"SET k{number} v")
    driver.script("XGROUP CREATE jobs*1 g 0 MKSTREAM")

    answer = dispatch(driver.context(), [b"XOVERVIEW", b"MATCH", *options.split()])
    among_all = dispatch(driver.context(), [b"XOVERVIEW", b"MATCH", b"jobs*", b"LISTS"])

    assert [as_dict(row)["key"] for row in as_dict(plain(answer))["rows"]] == ["jobs*1"]
    assert not isinstance(among_all, Unfinished)


def test_lists_may_come_and_go_meanwhile(driver):
    for number in range(600):
        driver.script(f"RPUSH l{number} a b")
    context = driver.context()
    answer = dispatch(context, [b"XOVERVIEW", b"LISTS"])
    assert isinstance(answer, Unfinished)
    driver.script("DEL l599\n SET l598 v\n EXPIRE l597 60\n EXPIRE l0 60\n RPUSH new a")
    while isinstance(answer, Unfinished):
        context.unfinished = answer
        answer = dispatch(context, [b"XOVERVIEW"])

    lists = as_dict(as_dict(plain(answer))["lists"])
    assert (lists["count"], lists["length"]) == (598, 1196)


def test_streams_may_come_and_go_meanwhile(driver: Driver) -> None:
    for number in range(600):
        driver.script(f"XGROUP CREATE k{number:03} g 0 MKSTREAM")
    context = driver.context()
    answer = dispatch(context, [b"XOVERVIEW", b"SORT", b"key"])
    assert isinstance(answer, Unfinished)
    driver.script("DEL k000 k599\n XGROUP DESTROY k001 g\n SET k002 v\n XADD new * f v")
    context.unfinished = answer
    while isinstance(answer := dispatch(context, [b"XOVERVIEW"]), Unfinished):
        context.unfinished = answer

    first, second, *_ = map(as_dict, as_dict(plain(answer))["rows"])
    assert (first["key"], first["group-count"]) == ("k001", 0)
    assert second["key"] == "k003"


def by_queue(driver: Driver, options: str = "") -> list[str]:
    """The queues of WORST."""
    reply = as_dict(driver.show(f"XOVERVIEW BYQUEUE WORST 9 {options}"))
    return list(dict.fromkeys(as_dict(row)["queue"] for row in reply["worst"]))


def test_harm_counts_waiting_jobs_only_where_a_state_holds_them_up(
    clocked: ClockedDriver,
) -> None:
    driver = clocked.driver

    def fill(key: str, dead: int, waiting: int) -> None:
        driver.script(f"XGROUP CREATE {key} g 0 MKSTREAM")
        for number in range(1, dead + 1):
            driver.script(f"XADD {key} {number}-0 f v")
            driver.script(f"XPOLL {key} g w")
            driver.script(f"XNACK {key} g FATAL IDS 1 {number}-0")
        add(driver, waiting, key)

    fill("old", 9, 0)
    clocked.advance(70 * MINUTE_MS)
    fill("busy", 1, 50)
    fill("paused", 0, 3)
    driver.script("XGROUP PAUSE paused g")
    fill("mail:{1}", 2, 0)
    fill("mail:{2}", 2, 0)

    assert by_queue(driver) == ["mail", "paused", "busy", "old"]
    assert by_queue(driver, "MATCH mail:{2}") == ["mail:{2}"]


def test_too_many_streams_are_not_ranked_by_queue(
    clocked: ClockedDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    driver = clocked.driver
    monkeypatch.setattr(xoverview_queues, "STREAMS_MAX", 150)  # In a later step.
    for number in range(151):
        add(driver, 1, f"s{number}")

    assert "narrow MATCH" in str(driver.show("XOVERVIEW BYQUEUE"))
    assert by_queue(driver, "MATCH s1*") == []
