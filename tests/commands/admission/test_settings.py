"""XCFGSET, XCFGGET, the server's defaults, and MAX-BACKLOG."""

from __future__ import annotations

import pytest

from tests.support.replies import as_dict

FULL = "FULL The stream has reached its MAX-BACKLOG"
DEFAULTS = {
    "idmp-duration": 100,
    "idmp-maxsize": 100,
    "due-field": "",
    "unique-field": "",
    "retention": "limits",
    "max-backlog": 0,
}


def settings(driver, key="s"):
    return as_dict(driver.show(f"XCFGGET {key}"))


def test_each_option_changes_only_its_setting(driver):
    first = driver.show("XADD s IDMP p 1 * f v")
    assert list(settings(driver).items()) == list(DEFAULTS.items())

    driver.script("XCFGSET s retention Acked DUE-FIELD at\nXCFGSET s MAX-BACKLOG 7")

    changed = {"retention": "acked", "due-field": "at", "max-backlog": 7}
    assert settings(driver) == DEFAULTS | changed
    assert driver.show("XADD s IDMP p 1 * f v") == first


@pytest.mark.parametrize(
    ("option", "error"),
    [
        ("RETENTION work", "RETENTION must be AUTO, LIMITS, ACKED or QUEUE"),
        ("MAX-BACKLOG -1", "MAX-BACKLOG must be >= 0"),
        ("MAX-BACKLOG x", "value is not an integer or out of range"),
        ("UNIQUE-FIELD " + "n" * 129, "A field name must have at most 128 bytes"),
        ("UNIQUE-FIELD", "syntax error"),
        ("DUE-FIELD again", "DUE-FIELD specified multiple times"),
    ],
)
def test_a_bad_option_changes_nothing(driver, option, error):
    driver.run("XADD s * f v")

    text = driver.error(f"XCFGSET s IDMP-MAXSIZE 5 DUE-FIELD at {option}")

    assert (text, driver.changes) == (f"ERR {error}", [])
    assert settings(driver) == DEFAULTS


def test_both_commands_need_a_stream(driver):
    driver.run("SET text v")
    for line in ("XCFGGET {}", "XCFGSET {} RETENTION QUEUE"):
        assert driver.error(line.format("s")) == "ERR no such key"
        assert driver.error(line.format("text")).startswith("WRONGTYPE")


@pytest.mark.parametrize(
    "line",
    [
        "XADD s * f v",
        "XGROUP CREATE s g 0 MKSTREAM",
        "XACKADD old g 1-0 s f v",
        "XADDONCE s {s}:once:a 1000 note * f v",
    ],
)
def test_only_new_streams_get_the_servers_defaults(driver, line):
    driver.script(f"""
        XADD old 1-0 f v
        XGROUP CREATE old g 0
        XREADGROUP GROUP g c STREAMS old >
        CONFIG SET stream-due-field at stream-unique-field u
        CONFIG SET stream-retention acked stream-max-backlog 9
        {line}
        COPY old copied
        CONFIG SET stream-retention queue
    """)

    assert list(settings(driver).values()) == [100, 100, "at", "u", "acked", 9]
    assert settings(driver, "old") == settings(driver, "copied") == DEFAULTS


def test_the_servers_field_names_are_limited_in_bytes(driver):
    assert driver.show(f"CONFIG SET stream-due-field {'é' * 64}") == "OK"
    assert "at most 128" in driver.error(f"CONFIG SET stream-due-field {'é' * 65}")


def test_without_groups_the_length_is_the_backlog(driver):
    driver.script("XADD s 1-0 f v\nXCFGSET s MAX-BACKLOG 2\nXADD s 2-0 f v")

    for line in ("XADD s * f v", "XADD s 3-0 f v", "XADD s MAXLEN 1 IDMP p 1 * f v"):
        assert (driver.error(line), driver.changes) == (FULL, [])
    driver.run("XDEL s 1-0")
    assert driver.show("XADD s 3-0 f v") == "3-0"


def test_the_slowest_groups_new_and_pending_entries_are_the_backlog(driver):
    driver.script("""
        XGROUP CREATE s fast 0 MKSTREAM
        XGROUP CREATE s slow 0
        XCFGSET s MAX-BACKLOG 2
        XADD s 1-0 f v
        XADD s 2-0 f v
        XREADGROUP GROUP fast c NOACK STREAMS s >
        XREADGROUP GROUP slow c COUNT 1 STREAMS s >
    """)
    assert driver.error("XADD s * f v") == FULL

    driver.run("XNACK s slow FATAL IDS 1 1-0")  # A dead letter does not count.

    assert driver.show("XADD s 3-0 f v") == "3-0"
    assert driver.error("XADD s * f v") == FULL


def test_duplicates_are_answered_by_a_full_stream(driver):
    driver.run("CONFIG SET stream-max-backlog 1 stream-unique-field u")
    first = driver.show("XADD s IDMP p 1 * u a")

    assert driver.show("XADD s IDMP p 1 * u b") == first
    assert driver.show("XADD s * u a") == first
    assert driver.error("XADD s * u b") == FULL
