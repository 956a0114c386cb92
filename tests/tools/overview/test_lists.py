"""Lists as queues: XOVERVIEW LISTS, and what the tools show of it."""

from __future__ import annotations

import json
import re
import time
from contextlib import ExitStack

import pytest
from redis import Connection

from felixresp.clock import SystemClock
from felixresp.commands.context import Unfinished
from felixresp.commands.dispatch import dispatch
from felixresp.config import Settings
from felixresp.engine.rates import MINUTE_MS
from tests.commands.clock import ClockedDriver
from tests.commands.decode import plain
from tests.server.running import RunningServer
from tests.support.memory_store import MemoryStore
from tests.support.replies import as_dict
from tests.support.server_process import HOST
from tests.support.waiting import until
from tests.tools.overview.conftest import Tools
from tests.tools.web.reader import Reader

SIX = "a b c d e f"


@pytest.fixture
def clocked():
    clocked = ClockedDriver()
    clocked.to_next_minute()
    return clocked


def lists(driver, options=""):
    """Each list's length, and its rates per minute."""
    found = as_dict(as_dict(driver.show(f"XOVERVIEW LISTS {options}"))["lists"])
    return {
        row["key"]: (
            row["length"],
            *(round(60 * float(row[name])) for name in ("added-rate", "removed-rate")),
        )
        for row in map(as_dict, found["rows"])
    }


def test_rates_outlive_the_key_and_fade_within_a_minute(clocked):
    driver = clocked.driver
    for _ in range(2):
        driver.script(f"LPUSH q {SIX}\n RPOP q 6")
    assert lists(driver) == {"q": (0, 12, 12)}

    clocked.advance(MINUTE_MS + MINUTE_MS // 2)
    driver.script("LPUSH q a\n RPOP q\n LPUSH q a b")
    assert lists(driver) == {"q": (2, 6 + 3, 6 + 1)}
    driver.script("RPOP q 2")
    clocked.advance(MINUTE_MS + MINUTE_MS // 2)
    assert lists(driver) == {}


def test_a_list_that_never_empties_has_rates_too(clocked):
    driver = clocked.driver
    for _ in range(4):
        clocked.to_next_minute()
        driver.script(f"LPUSH q {SIX}\n LMOVE q r RIGHT LEFT\n LREM q 1 b")
    clocked.advance(MINUTE_MS // 2)

    assert lists(driver, "MATCH q") == {"q": (16, 9, 3)}
    clocked.advance(2 * MINUTE_MS)
    assert lists(driver) == {"q": (16, 0, 0), "r": (4, 0, 0)}


@pytest.mark.parametrize("then", ["FLUSHALL", "FLUSHDB", "SELECT 1", "SET q v"])
def test_what_is_no_list_here_any_more_is_left_out(clocked, then):
    clocked.driver.script(f"LPUSH q a\n RPOP q\n {then}")

    assert lists(clocked.driver) == {}


@pytest.mark.parametrize(
    ("options", "keys"),
    [
        ("", "cba"),
        ("SORT waiting", "acb"),
        ("SORT key SKIP 1 COUNT 1", "b"),
        ("SORT finished-rate", "bac"),
        ("MATCH [ab]", "ba"),
    ],
)
def test_lists_are_chosen_and_ordered(clocked, options, keys):
    clocked.driver.script(f"LPUSH a {SIX}")
    clocked.advance(2 * MINUTE_MS)
    clocked.driver.script("LPUSH b x\n RPOP b\n LPUSH c x")

    assert "".join(lists(clocked.driver, options)) == keys


def unconsumed(driver):
    found = as_dict(as_dict(driver.show("XOVERVIEW LISTS WORST 9 COUNT 1"))["lists"])
    assert found["unconsumed"] == len(found["worst"])
    return {row["key"]: row["unconsumed-since"] for row in map(as_dict, found["worst"])}


def test_a_list_needs_attention_a_minute_after_its_first_push_or_last_pop(clocked):
    driver = clocked.driver
    clocked.advance(7000)
    driver.script(f"LPUSH q {SIX} {SIX}")
    clocked.advance(MINUTE_MS - 1)
    driver.script("LPUSH q more")
    assert unconsumed(driver) == {}
    clocked.advance(1)
    since = unconsumed(driver)["q"]

    driver.script("RPOP q")
    assert unconsumed(driver) == {}
    clocked.advance(MINUTE_MS)
    assert unconsumed(driver) == {"q": since + MINUTE_MS}
    driver.script("LREM q 1 more")
    assert unconsumed(driver) == {}


def test_a_loaded_list_needs_attention_by_its_name_or_after_a_push(clocked):
    driver = clocked.driver
    for key in ("celery", "rq:queue:mail", "recent", "jobs"):
        driver.script(f"LPUSH {key} {SIX} {SIX}")
        value = driver.keyspace.get(0, key.encode())
        value.load(value.snapshot().body)
    driver.script("LPUSH jobs a")
    clocked.advance(MINUTE_MS)

    assert unconsumed(driver).keys() == {"celery", "rq:queue:mail", "jobs"}


@pytest.mark.parametrize(
    ("script", "keys"),
    [
        (f"LPUSH q {SIX}", []),
        (f"LPUSH q {SIX}\n RPOP q", ["q"]),
        ("LPUSH q a\n RPOP q\n LPUSH q a", ["q"]),
        (f"LPUSH q {SIX} {SIX}\n LPUSH r {SIX} {SIX} a", ["r", "q"]),
        (f"LPUSH q {SIX} {SIX}\n EXPIRE q 1000", []),
        (f"LPUSH q {SIX} {SIX}\n LTRIM q 0 99", []),
        (f"LPUSH q {SIX} {SIX}" + "\n LMOVE q active RIGHT LEFT" * 11, ["q"]),
        (f"LPUSH bull:mail:7:logs {SIX} {SIX}", []),
        (f"LPUSH bull:mail:active {SIX} {SIX}", []),
        (f"CONFIG SET ignored-lists q*\n LPUSH q {SIX} {SIX}", []),
    ],
)
def test_only_a_queue_needs_attention(clocked, script, keys):
    clocked.driver.script(script)
    clocked.advance(5 * MINUTE_MS)

    assert list(unconsumed(clocked.driver)) == keys


def test_a_reply_without_the_option_does_not_change(clocked):
    before = clocked.driver.show("XOVERVIEW")
    clocked.driver.script("LPUSH q a")

    assert clocked.driver.show("XOVERVIEW") == before
    assert clocked.driver.show("XOVERVIEW LISTS")[:-2] == before


def test_many_lists_take_many_turns_and_each_counts_once(clocked):
    driver = clocked.driver
    for number in range(1500):
        driver.script(f"LPUSH q{number} a")
    driver.script("LPUSH busy a\n RPOP busy")

    context, turns = driver.context(), 0
    while isinstance(answer := dispatch(context, [b"XOVERVIEW", b"LISTS"]), Unfinished):
        driver.script("LPUSH busy a")
        context.unfinished, turns = answer, turns + 1

    assert turns > 5
    assert as_dict(as_dict(plain(answer))["lists"])["count"] == 1501


@pytest.fixture
def blocked(server, tools):
    """Two workers wait for the list <i>, and one for the sorted set z."""
    with ExitStack() as stack:
        for request in ("BRPOP <i> 0", "BLMOVE <i> r LEFT LEFT 0", "BZPOPMIN z 0"):
            worker = Connection(host=HOST, port=server.port)
            stack.callback(worker.disconnect)
            worker.send_command(*request.split())
        until(lambda: tools.redis.info()["blocked_clients"] == 3)
        yield


@pytest.mark.usefixtures("blocked")
def test_the_tools_show_length_rates_and_blocked_workers(tools):
    tools.ask(f"LPUSH jobs {' x' * 300}", "RPOP jobs 120")

    page = tools.page("/")
    for text in (tools.call("queues"), tools.call("queues --all"), page.text):
        assert "2 lists, with 180 jobs" in text
        assert re.search("jobs 180 [0-5][.0-9]* [0-2][.0-9]* 0 <i> 0 0 0 2", text)
    assert "i" not in page.tags
    assert json.loads(tools.call("queues --json"))["lists"]["rows"][1]["blocked"] == 2
    assert tools.call("explain '<i>'").endswith("<i> 0 0 0 2")
    assert "is a list" in tools.call("explain jobs g", status=1)
    for text in (tools.call("queues --state dead"), tools.page("/?state=dead").text):
        assert "<i>" not in text
    found = tools.metrics()
    assert found["list_elements jobs"] == found["lists_elements"] == 180
    assert found["list_blocked_workers <i>"] == found["lists"] == 2
    assert (
        found["list_added_per_second jobs"] > found["list_removed_per_second jobs"] > 0
    )


@pytest.mark.usefixtures("blocked")
def test_a_user_sees_only_the_lists_that_they_may_read(tools):
    tools.ask("LPUSH mine a", "LPUSH other a", "LPUSH emptied a", "RPOP emptied")
    tools.restrict("~mine %W~* +xoverview")

    found = json.loads(tools.call("queues --json"))["lists"]
    assert [row["key"] for row in found["rows"]] == ["mine"]
    assert (found["count"], found["length"], found["blocked"]) == (1, 1, 0)


def test_the_page_turns_through_lists(tools):
    tools.ask("XADD s * f v", *(f"LPUSH q{number:02} a" for number in range(21)))

    second = tools.page(tools.page("/?sort=key").links["Next 1"])

    assert "q20" in second.text
    assert "q19" not in second.text


CELERY_JOB = {
    "body": "W10=",
    "headers": {"task": "shop.mail", "argsrepr": "('<i>',)", "kwargsrepr": "{}"},
}


def test_the_tools_report_a_list_that_nobody_takes_from(capsys):
    ahead_ns = 0
    clock = SystemClock(
        lambda: time.monotonic_ns() + ahead_ns, lambda: time.time_ns() + ahead_ns
    )
    with (
        RunningServer(MemoryStore(Settings()), clock) as running,
        Reader(f"redis://{HOST}:{running.port}") as reader,
        (tools := Tools(running.port, reader, capsys)).redis,
    ):
        tools.redis.lpush("celery", *[json.dumps(CELERY_JOB)] * 348, b"\xff", "[[")
        tools.ask("LPUSH data a", "XADD bull:mail:events * event added")
        assert "attention" not in tools.call("queues")
        ahead_ns = 61 * 10**9

        overview = tools.page("/")
        page, explained = (
            tools.page(overview.links["Elements"]),
            tools.call("explain celery"),
        )
        for text in (overview.text, tools.call("queues", 3), page.text, explained):
            assert re.search("Not consumed.* since .* 350 jobs are waiting", text)
        assert "1 of 3 queues needs attention" in overview.text
        for text in (page.text, explained):
            assert re.search(r"1 \[\[ .*350 shop.mail \('<i>',\) {}", text)
        assert "i" not in page.tags
        assert "data" not in tools.call("queues --state attention", 3)
        assert len(json.loads(tools.call("explain celery --json"))["elements"]) == 20
        assert tools.metrics()["lists_unconsumed"] == 1

        tools.restrict("~* +xoverview +ping +select +client|setinfo")
        assert "shop.mail" not in tools.page("/list?key=celery").text
        assert "shop.mail" not in tools.call("explain celery")
        tools.ask("RPOP celery")
        assert "attention" not in tools.call("queues")
