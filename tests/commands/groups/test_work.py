"""XGROUP WORKERS, CLAIMS and HOUR, and what DESCRIBE says at a glance."""

from __future__ import annotations

from typing import Any

import pytest

from felixresp.commands.context import Unfinished
from felixresp.commands.dispatch import dispatch
from felixresp.engine.rates import MINUTE_MS
from tests.commands.clock import ClockedDriver
from tests.commands.driver import Driver
from tests.support.replies import as_dict

VISIBILITY_MS = 30_000
NO_GROUP = "NOGROUP No such consumer group 'nog' for key name 's'"


@pytest.fixture
def clocked() -> ClockedDriver:
    """a has 1-0 and 2-0; a second later b got 3-0; c has nothing; 4-0 is new."""
    clocked = ClockedDriver()
    for number in range(1, 5):
        clocked.driver.script(f"XADD s {number}-0 f v")
    clocked.driver.script(
        """
        XGROUP CREATE s g 0
        XGROUP CREATECONSUMER s g c
        XREADGROUP GROUP g a COUNT 2 STREAMS s >
        """
    )
    clocked.advance(1000)
    clocked.driver.script("XREADGROUP GROUP g b COUNT 1 STREAMS s >")
    return clocked


def workers(driver: Driver, options: str = "") -> list[dict[str, Any]]:
    return [as_dict(row) for row in driver.show(f"XGROUP WORKERS s g {options}")]


def claims(driver: Driver, options: str) -> list[dict[str, Any]]:
    return [as_dict(row) for row in driver.show(f"XGROUP CLAIMS s g {options}")]


def described(driver: Driver) -> dict[str, Any]:
    return as_dict(driver.show("XGROUP DESCRIBE s g"))


def test_who_holds_something_for_longest_comes_first(clocked: ClockedDriver) -> None:
    began_ms = clocked.began_ms

    first, second, third = workers(clocked.driver)

    assert first == {
        "name": "a",
        "holds": 2,
        "oldest": "1-0",
        "attempts": 1,
        "since": began_ms,
        "until": began_ms + VISIBILITY_MS,
        "last-poll": began_ms,
        "connected": 1,
    }
    assert (second["name"], second["holds"], second["oldest"]) == ("b", 1, "3-0")
    assert third == {
        **dict.fromkeys(("holds", "attempts", "since", "until", "connected"), 0),
        **{"name": "c", "oldest": None, "last-poll": began_ms},
    }


def test_a_claim_that_has_ended_is_not_held(clocked: ClockedDriver) -> None:
    driver = clocked.driver
    driver.script("XGROUP CONFIG SET s g learn-visibility no\n XACK s g 1-0")
    assert workers(driver)[0]["oldest"] == "2-0"

    driver.now_ms += VISIBILITY_MS - 500  # The server's timer has yet to ring.
    driver.keyspace.ledger.caught_up_ms = driver.now_ms

    assert [(w["name"], w["holds"]) for w in workers(driver)] == [
        ("b", 1),
        ("a", 0),
        ("c", 0),
    ]
    assert claims(driver, "a") == []


def test_workers_come_in_pages(clocked: ClockedDriver) -> None:
    driver = clocked.driver
    assert [w["name"] for w in workers(driver, "SKIP 1 COUNT 1")] == ["b"]
    assert workers(driver, "SKIP 100000") == []
    assert len(workers(driver, "COUNT 9223372036854775807")) == 3


def test_claims_are_listed_as_they_lapse(clocked: ClockedDriver) -> None:
    driver = clocked.driver
    driver.script("XEXTEND s g 60000 IDS 1 1-0 CONSUMER a")

    found = claims(driver, "a")

    until_ms = driver.now_ms + 60_000
    assert [(claim["id"], claim["until"]) for claim in found] == [
        ("2-0", clocked.began_ms + VISIBILITY_MS),
        ("1-0", until_ms),
    ]
    assert {claim["since"] for claim in found} == {clocked.began_ms}
    assert claims(driver, "a COUNT 1") == found[:1]
    assert claims(driver, "nobody") == []


def test_in_mode_redis_no_claim_lapses(clocked: ClockedDriver) -> None:
    clocked.driver.script("XGROUP CONFIG SET s g mode redis")

    assert claims(clocked.driver, "b")[0]["until"] == 0
    assert workers(clocked.driver)[0]["until"] == 0


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("WORKERS s nog", NO_GROUP),
        ("CLAIMS s nog a", NO_GROUP),
        ("HOUR s nog", NO_GROUP),
        ("WORKERS s g SKIP -1", "ERR SKIP must be between 0 and 100000"),
        ("WORKERS s g COUNT 0", "ERR COUNT must be > 0"),
        ("WORKERS s g COUNT", "ERR syntax error"),
        ("WORKERS s g FOO", "ERR syntax error"),
        ("CLAIMS s g a COUNT -1", "ERR COUNT must be > 0"),
        ("CLAIMS s g a COUNT 1 x", "ERR syntax error"),
        ("CLAIMS s g a FOO 1", "ERR syntax error"),
        ("HOUR s g x", "ERR wrong number of arguments for 'xgroup|hour' command"),
    ],
)
def test_what_is_wrong_is_refused(clocked: ClockedDriver, line: str, text: str) -> None:
    assert clocked.driver.error(f"XGROUP {line}") == text


@pytest.mark.slow(everywhere=True)
def test_many_claims_are_looked_at_in_steps(driver: Driver) -> None:
    driver.script("XGROUP CREATE s g 0 MKSTREAM")
    driver.script("XGROUP CONFIG SET s g max-in-flight 100000 max-poll-entries 10000")
    for _ in range(30_000):
        driver.run([b"XADD", b"s", b"*", b"f", b"v"])
    driver.script("XREADGROUP GROUP g a COUNT 10000 STREAMS s >\n" * 3)
    context, turns = driver.context(), 1

    request = [b"XGROUP", b"WORKERS", b"s", b"g"]
    while isinstance(answer := dispatch(context, request), Unfinished):
        context.unfinished = answer
        turns += 1

    shown: Any = answer
    assert dict(shown[0].pairs)[b"holds"] == 30_000
    assert turns == 2


def test_the_hour_of_a_group(clocked: ClockedDriver) -> None:
    clocked.driver.script("XACK s g 1-0 2-0 3-0")
    clocked.advance(2 * MINUTE_MS)

    found = as_dict(clocked.driver.show("XGROUP HOUR s g"))

    assert found["until"] == clocked.driver.wall_ms // MINUTE_MS * MINUTE_MS
    assert found["added"][-2:] == [4, 0]
    assert found["finished"][-2:] == [3, 0]
    assert len(found["added"]) == len(found["finished"]) == 60


# --- DESCRIBE


def test_describe_says_the_state_as_the_overview_does(clocked: ClockedDriver) -> None:
    driver = clocked.driver
    driver.script("XACK s g 1-0 2-0 3-0\n XGROUP PAUSE s g")
    paused_ms = driver.wall_ms
    clocked.advance(5000)

    found = described(driver)

    assert (found["state"], found["since"]) == ("paused", paused_ms)
    assert (found["finished"], found["finished-rate"]) == (3, "0.05")
    assert (found["blocked-by"], found["blocked-since"]) == (["paused"], paused_ms)


def test_describe_says_since_when_a_limit_is_reached(clocked: ClockedDriver) -> None:
    driver = clocked.driver
    assert described(driver)["blocked-since"] == 0
    driver.script("XGROUP CONFIG SET s g max-in-flight 3 visibility-timeout-ms 900000")
    driver.script("XCLAIM s g a 0 1-0 2-0 3-0")
    clocked.to_next_minute()
    reached_ms = driver.wall_ms
    clocked.advance(3 * MINUTE_MS)

    found = described(driver)

    assert (found["blocked-by"], found["state"]) == (["cap"], "cap")
    assert found["blocked-since"] == found["since"] == reached_ms
    driver.script("XACK s g 1-0")
    assert described(driver)["blocked-since"] == 0


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        (
            "~* +@all",
            "read ack pause redrive discard config nack pausekey resumekey"
            " run cancel enqueue runmany cancelmany deadletter",
        ),
        ("~* +@consume", "read ack nack"),
        ("~* +@consume -xnack +xdlq|redrive", "read ack redrive"),
        ("%R~* +@consume +@manage", "read"),
        ("~* +xgroup|describe", ""),
        (
            "~* +@consume +@manage group:s/g",
            "read ack pause redrive discard config nack pausekey resumekey run cancel"
            " runmany cancelmany deadletter",
        ),
    ],
)
def test_describe_says_what_the_user_may_do(
    clocked: ClockedDriver, rules: str, expected: str
) -> None:
    driver = clocked.driver
    driver.script(f"ACL SETUSER u on nopass {rules}\n AUTH u x")
    before = driver.server.users.refusals.counts.total()

    found = described(driver)
    on_jobs = found["allowed-on-jobs"] + found["allowed-on-many-jobs"]
    assert found["allowed"] + on_jobs == expected.split()
    assert driver.server.users.refusals.counts.total() == before  # It only looked.
