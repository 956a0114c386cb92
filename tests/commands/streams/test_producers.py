"""XADD with IDMP and IDMPAUTO, XCFGSET, XIDMPRECORD."""

from __future__ import annotations

import pytest

from felixresp.engine.changes import Appended, ProducersSet, Remembered, Repeated
from tests.commands.driver import WALL_MS, Driver
from tests.support.replies import as_dict

SYNTAX = "!ERR syntax error"
BAD_ID = "!ERR Invalid stream ID specified as stream command argument"
NOT_INTEGER = "!ERR value is not an integer or out of range"
NO_KEY = "!ERR no such key"
WRONG_TYPE = "!WRONGTYPE Operation against a key holding the wrong kind of value"
WITH_ID = SYNTAX + ", IDMP/IDMPAUTO can be used only with auto-generated IDs"
TWICE = SYNTAX + ", IDMP/IDMPAUTO specified multiple times"


def counts(driver: Driver, key: str = "s", full: str = "") -> dict[str, int]:
    """The six fields of XINFO STREAM."""
    words = driver.show(f"XINFO STREAM {key} {full}")
    rows = as_dict(words)
    return {name: rows[name] for name in rows if "idmp" in name or "ds-" in name}


def test_an_entry_that_is_sent_again_is_added_once(driver: Driver) -> None:
    first = driver.show("XADD s IDMP shop 1 * f v")
    assert [type(change) for change in driver.changes][-2:] == [Appended, Remembered]
    driver.wall_ms += 5

    again = driver.show("XADD s IDMP shop 1 * f other")

    assert first == again == f"{WALL_MS}-0"
    assert [type(change) for change in driver.changes] == [Repeated]
    assert driver.show("XLEN s") == 1


def test_each_producer_has_ids_of_its_own(driver: Driver) -> None:
    driver.script("XADD s IDMP shop 1 * f v\n XADD s IDMP till 1 * f v")

    assert driver.show("XLEN s") == 2


def test_the_same_content_in_another_order_is_the_same_entry(driver: Driver) -> None:
    first = driver.show("XADD s IDMPAUTO shop * a 1 b 2")

    assert driver.show("XADD s idmpauto shop * b 2 a 1") == first
    assert driver.show("XADD s IDMPAUTO shop * a 2 b 1") != first
    assert driver.show("XADD s IDMPAUTO till * a 1 b 2") != first


def test_a_deleted_entry_is_not_added_again(driver: Driver) -> None:
    first = driver.show("XADD s IDMP shop 1 MAXLEN 0 * f v")

    assert driver.show("XADD s IDMP shop 1 * f v") == first
    assert driver.show("XLEN s") == 0


def test_an_entry_is_known_where_none_can_be_added(driver: Driver) -> None:
    last = "18446744073709551615-18446744073709551615"
    driver.script("XADD s 18446744073709551615-18446744073709551614 f v")
    assert driver.show("XADD s IDMP shop 1 * f v") == last

    assert driver.show("XADD s IDMP shop 1 * f v") == last
    assert driver.show("XADD s IDMP shop 2 * f v").startswith("!ERR The stream has exh")
    assert counts(driver)["iids-tracked"] == 1


def test_the_time_of_an_id_is_the_clocks_not_its_entrys(driver: Driver) -> None:
    ahead = f"{WALL_MS * 9}-1"
    driver.script(f"XADD s {WALL_MS * 9}-0 f v")
    assert driver.show("XADD s IDMP shop 1 * f v") == ahead

    driver.now_ms += 99_999
    driver.keyspace.run_due_timers(driver.now_ms)
    assert driver.show("XADD s IDMP shop 1 * f v") == ahead

    driver.now_ms += 1
    driver.keyspace.run_due_timers(driver.now_ms)
    assert driver.show("XADD s IDMP shop 1 * f v") != ahead


def test_an_id_recorded_late_has_the_time_of_its_entry(driver: Driver) -> None:
    driver.script("XADD s 1-1 f v\n XIDMPRECORD s shop 1 1-1")
    assert counts(driver)["iids-tracked"] == 1

    driver.now_ms += 1000
    driver.keyspace.run_due_timers(driver.now_ms)

    assert counts(driver)["iids-tracked"] == 0


def test_a_refused_entry_is_not_remembered(driver: Driver) -> None:
    assert driver.show("XADD s NOMKSTREAM IDMP shop 1 * f v") is None
    assert driver.show("XADD s IDMP shop 1 * f").startswith("!ERR wrong number")

    assert driver.show("EXISTS s") == 0


def test_sending_again_touches_no_watched_key(driver: Driver) -> None:
    driver.script("XADD s IDMP shop 1 * f v\n WATCH s")
    other = driver.connect()

    driver.run("XADD s IDMP shop 1 * f v", other)
    driver.script("MULTI\n PING")

    assert driver.show("EXEC") == ["PONG"]


@pytest.mark.parametrize("full", ["", "FULL"])
def test_a_stream_tells_what_it_remembers(driver: Driver, full: str) -> None:
    driver.script("XADD s * f v\n XCFGSET s idmp-maxsize 2\n XCFGSET s IDMP-DURATION 9")
    for iid in (1, 2, 3, 3):
        driver.script(f"XADD s IDMP shop {iid} * f v")
    driver.script("XADD s IDMP till 1 * f v")

    assert counts(driver, full=full) == {
        "idmp-duration": 9,
        "idmp-maxsize": 2,
        "pids-tracked": 2,
        "iids-tracked": 3,
        "iids-added": 4,
        "iids-duplicates": 1,
    }


def test_other_settings_void_what_is_remembered(driver: Driver) -> None:
    first = driver.show("XADD s IDMP shop 1 * f v")

    driver.script("XCFGSET s IDMP-DURATION 100 IDMP-MAXSIZE 100")
    assert driver.changes == []
    assert driver.show("XADD s IDMP shop 1 * f v") == first

    driver.script("XCFGSET s IDMP-MAXSIZE 99")
    assert [type(change) for change in driver.changes] == [ProducersSet]
    assert driver.show("XADD s IDMP shop 1 * f v") != first


def test_the_servers_settings_are_those_of_new_streams(driver: Driver) -> None:
    driver.script("XADD old * f v\n CONFIG SET stream-idmp-duration 5")
    driver.script("CONFIG SET stream-idmp-maxsize 6\n XADD new * f v")

    found = [counts(driver, key) for key in ("old", "new")]

    assert [one["idmp-duration"] for one in found] == [100, 5]
    assert [one["idmp-maxsize"] for one in found] == [100, 6]


@pytest.mark.parametrize(
    ("name", "value", "most"),
    [
        ("stream-idmp-duration", 0, 86400),
        ("stream-idmp-duration", 86401, 86400),
        ("stream-idmp-maxsize", 10001, 10000),
    ],
)
def test_the_servers_settings_have_limits(
    driver: Driver, name: str, value: int, most: int
) -> None:
    assert driver.show(f"CONFIG SET {name} {value}") == (
        f"!ERR CONFIG SET failed (possibly related to argument '{name}') - "
        f"argument must be between 1 and {most} inclusive"
    )


def test_a_renamed_stream_remembers_its_producers(driver: Driver) -> None:
    first = driver.show("XADD s IDMP shop 1 * f v")

    driver.script("RENAME s t")

    assert driver.show("XADD t IDMP shop 1 * f v") == first
    assert driver.show("XADD s IDMP shop 1 NOMKSTREAM * f v") is None


def test_remembered_ids_count_as_memory(driver: Driver) -> None:
    driver.script("XADD s * f v")
    before = driver.show("MEMORY USAGE s")

    driver.script("XIDMPRECORD s shop 1 " + driver.show("XRANGE s - +")[0][0])

    assert driver.show("MEMORY USAGE s") > before


def test_an_id_can_be_recorded_for_an_entry_that_is_there(driver: Driver) -> None:
    driver.script("XADD s 1-1 f v\n XADD s 2-1 f v")

    driver.script("XIDMPRECORD s shop 1 1-1\n XIDMPRECORD s shop 1 1-1")

    assert driver.show("XADD s IDMP shop 1 * f v") == "1-1"
    assert driver.show("XIDMPRECORD s shop 1 2-1") == (
        "!ERR IID already exists for this producer with a different stream ID"
    )


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("XADD s IDMP p 1 5-5 f v", WITH_ID),
        ("XADD s IDMP p 1 5-* f v", WITH_ID),
        ("XADD s IDMPAUTO p 5-5 f v", WITH_ID),
        ("XADD s IDMP p 1 IDMPAUTO p * f v", TWICE),
        ("XADD s IDMPAUTO p IDMPAUTO p * f v", TWICE),
        ("XADD s IDMP p 1 IDMP p 1 * f v", TWICE),
        ("XADD s IDMP '' 1 * f v", SYNTAX + ", IDMP requires a non-empty producer ID"),
        (
            "XADD s idmpauto '' * f v",
            SYNTAX + ", IDMPAUTO requires a non-empty producer ID",
        ),
        (
            "XADD s IDMP p '' * f v",
            SYNTAX + ", IDMP requires a non-empty idempotent ID",
        ),
        ("XADD s IDMP p * f v", BAD_ID),
        ("XADD s IDMPAUTO * f v", BAD_ID),
        ("XADD s IDMPX p * f v", BAD_ID),
        ("XADD s MAXLEN 1 IDMP p", BAD_ID),
        ("XADD s IDMP p 1", "!ERR wrong number of arguments for 'xadd' command"),
        ("XADD str IDMP p 1 * f v", WRONG_TYPE),
        ("XCFGSET s", "!ERR At least one parameter must be specified"),
        ("XCFGSET s FOO 1", SYNTAX),
        ("XCFGSET s IDMP-DURATION", SYNTAX),
        ("XCFGSET s IDMP-DURATION x", NOT_INTEGER),
        (
            "XCFGSET s IDMP-DURATION 0",
            "!ERR IDMP-DURATION must be between 1 and 86400 seconds",
        ),
        (
            "XCFGSET s IDMP-DURATION 86401",
            "!ERR IDMP-DURATION must be between 1 and 86400 seconds",
        ),
        (
            "XCFGSET s IDMP-MAXSIZE 10001",
            "!ERR IDMP-MAXSIZE must be between 1 and 10000 entries",
        ),
        (
            "XCFGSET s idmp-maxsize 1 IDMP-MAXSIZE 1",
            "!ERR IDMP-MAXSIZE specified multiple times",
        ),
        ("XCFGSET none IDMP-MAXSIZE 1", NO_KEY),
        ("XCFGSET str IDMP-MAXSIZE 1", WRONG_TYPE),
        ("XIDMPRECORD s '' 1 1-1", "!ERR producer ID must be non-empty"),
        ("XIDMPRECORD s p '' 1-1", "!ERR idempotent ID must be non-empty"),
        ("XIDMPRECORD s p 1 x", BAD_ID),
        ("XIDMPRECORD s p 1 9-9", "!ERR No such message in stream"),
        ("XIDMPRECORD none p 1 1-1", NO_KEY),
        ("XIDMPRECORD str p 1 1-1", WRONG_TYPE),
    ],
)
def test_what_is_not_taken_is_named(driver: Driver, line: str, text: str) -> None:
    driver.script("XADD s 1-1 f v\n SET str x")

    assert driver.show(line) == text
    assert driver.changes == []
