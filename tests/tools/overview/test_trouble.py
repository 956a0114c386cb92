"""Jobs that run too long or keep failing, dead workers, and queues without a group."""

import re

import pytest

from felixresp.commands.context import Unfinished
from felixresp.commands.dispatch import dispatch
from felixresp.engine.rates import MINUTE_MS
from tests.commands.groups.test_xoverview import add, group, overview
from tests.support.replies import as_dict
from tests.tools.overview.test_states import started

pytestmark = pytest.mark.slow(everywhere=True)

HOUR_MS = 60 * MINUTE_MS


def poll(driver, options=""):
    return driver.show(f"XPOLL s g a COUNT 1 {options}")[0][0]


@pytest.mark.parametrize("settings", ["max-attempts 0", "key-field f"])
def test_a_long_job_is_overdue_once_others_have_waited(settings):
    clocked, driver = started(settings)
    add(driver, 1)
    id_ = poll(driver, f"VISIBILITY {HOUR_MS}")
    clocked.advance(24 * MINUTE_MS)
    assert group(driver)["state"] == "runs"

    add(driver, 1)
    clocked.advance(MINUTE_MS - 1)
    assert group(driver)["state"] == "runs"
    clocked.advance(1)
    found = group(driver)
    assert (found["state"], found["longest-run-id"]) == ("overdue", id_)
    assert found["longest-run"] == 25 * MINUTE_MS
    assert overview(driver)["states"]["look"] == 1

    for limit_ms in (0, 26 * MINUTE_MS):
        driver.script(f"XGROUP CONFIG SET s g overdue-ms {limit_ms}")
        assert group(driver)["state"] == "runs"


def test_an_expired_claim_is_no_running_job():
    clocked, driver = started("max-attempts 0")
    add(driver, 2)
    poll(driver, "VISIBILITY 1000")
    clocked.advance(500)
    second = poll(driver, f"VISIBILITY {HOUR_MS}")
    clocked.advance(1000)

    found = group(driver)

    assert (found["longest-run-id"], found["longest-run"]) == (second, 1000)


def test_a_job_is_failing_from_long_retries_until_it_is_done():
    clocked, driver = started("max-attempts 0")
    add(driver, 1)
    first_ms = driver.wall_ms
    for delay_ms, state in ((1000, "runs"), (1000, "runs"), (HOUR_MS, "failing")):
        id_ = poll(driver)
        driver.script(f"XNACK s g FAIL IDS 1 {id_} DELAY {delay_ms} REASON 'down 17'")
        assert group(driver)["state"] == state
        clocked.advance(delay_ms)

    poll(driver)
    found = group(driver)
    assert (found["state"], found["failing-id"]) == ("failing", id_)
    assert found["failing-since"] == first_ms

    driver.script(f"XNACK s g FATAL IDS 1 {id_}\n XDLQ REDRIVE s g ALL")
    assert driver.show("XGROUP RETRIES s g") == []
    poll(driver)
    assert (group(driver)["state"], group(driver)["failing-id"]) == ("runs", None)


def test_an_earlier_attempt_keeps_the_exception_of_its_traceback():
    _, driver = started("max-attempts 0")
    add(driver, 1)
    trace = b"Traceback (most recent call last):\n%bOSError: x" % (b"  frame\n" * 500)
    for _ in range(2):
        id_ = poll(driver)
        nack = f"XNACK s g FAIL IDS 1 {id_} DELAY 0 REASON".encode().split()
        driver.run([*nack, trace])

    history = as_dict(driver.show(f"XEXPLAIN s g {id_}"))["history"]

    assert [as_dict(each)["reason"] for each in history] == [
        "OSError: x",
        trace.decode(),
    ]


def test_an_outage_is_not_a_lack_of_workers():
    clocked, driver = started("max-attempts 0")
    for _ in range(7):
        add(driver, 2)
        for id_, *_ in driver.show("XPOLL s g a COUNT 100"):
            driver.script(f"XNACK s g FAIL IDS 1 {id_} DELAY {3 * MINUTE_MS}")
        clocked.advance(MINUTE_MS - 1)
    add(driver, 1)

    assert group(driver)["waiting"] == 3
    assert group(driver)["state"] == "failing"


@pytest.mark.parametrize(
    ("settings", "renewal", "renewed"),
    [
        ("max-attempts 0", "PING", 0),
        ("max-attempts 0", "XEXTEND s g 9000 IDS 1 1-0 CONSUMER a", 1),
        ("max-attempts 0", "XCLAIM s g a 0 1-0 JUSTID", 1),
        ("claims-follow connection", "PING", 1),
    ],
)
def test_a_claim_is_known_to_be_renewed(settings, renewal, renewed):
    clocked, driver = started(settings)
    driver.script("XADD s 1-0 f v\n XPOLL s g a")
    clocked.advance(10)

    driver.script(renewal)

    assert as_dict(driver.show("XEXPLAIN s g 1-0"))["renewed"] == renewed


def test_patterns_are_counted_and_matched_in_small_steps():
    _, driver = started("max-attempts 0")
    add(driver, 450)
    for count, (id_, *_) in enumerate(driver.show("XPOLL s g a COUNT 450")):
        reason = f"OSError: request {count}" if count % 3 else f"KeyError: {count}"
        driver.script(f"XNACK s g FATAL IDS 1 {id_} REASON '{reason}'")

    for words in ("REASONS s g BYPATTERN", "LIST s g PATTERN x"):
        driver.script("COPY s t\n RENAME t s")  # Without patterns, as after a restart.
        context, steps = driver.context(), 1
        request = f"XDLQ {words}".encode().split()
        while isinstance(answer := dispatch(context, request), Unfinished):
            context.unfinished, steps = answer, steps + 1
        assert steps == 450 // 25
    rows = [as_dict(row) for row in driver.show("XDLQ REASONS s g BYPATTERN")]
    assert [(row["pattern"], row["count"], row["varies"]) for row in rows] == [
        ("OSError: request *", 300, 1),
        ("KeyError: *", 150, 1),
    ]
    assert driver.show("XDLQ DISCARD s g ALL PATTERN 'OSError: *'") == 0
    assert driver.show("XDLQ DISCARD s g ALL REASONCONTAINS 'quest 44' DRYRUN") == 8
    assert driver.show(f"XDLQ DISCARD s g ALL PATTERN {rows[1]['pattern-id']}") == 150
    assert driver.show("XDLQ REDRIVE s g ALL PATTERN 'OSError: request *'") == 300


# --- the command line, the pages and the metrics

TRACE = """Traceback (most recent call last):
  File "mail.py", line 9, in send
\tpost("<b>\x1b[2J")
OSError: request {} timed out
"""


def fail(tools, count, *how):
    """Jobs of a task fail, each with a request ID of its own."""
    tools.ask("XGROUP CREATE mail workers 0 MKSTREAM")
    for number in range(1, count + 1):
        tools.ask(f"""XADD mail {number}-0 task send args '["ann"]'""")
        tools.ask("XPOLL mail workers w1")
        nack = "XNACK", "mail", "workers", how[0], "IDS", 1, f"{number}-0", *how[1:]
        tools.redis.execute_command(*nack, "REASON", TRACE.format(f"a{number}f"))


def test_a_pattern_is_listed_shown_and_redriven(tools):
    fail(tools, 3, "FATAL")

    listed = tools.call("dead list mail --reason-contains mail.py")
    page = tools.page("/dead?key=mail&group=workers&contains=mail.py")
    for text in (listed, tools.call("queues", 3)):
        assert "OSError: request * timed out" in text
        assert "Traceback" not in text
    for text in (page.text, tools.page("/").text):
        assert re.search(r"OSError: request a\df timed out", text)
        assert not re.search(r"Traceback|\*", text)
    for text in (listed, page.text):
        assert "OSError: request a2f timed out" in text
    assert 'send("ann")' in listed
    assert "timed out 3 and 2 like it" in page.text
    assert page.calls == ['send("ann")'] * 3
    assert "0 dead letters" in tools.call("dead list mail --reason-contains other.py")
    shown = r'line 9, in send post("<b>\x1b[2J") OSError: request a2f'
    assert shown in tools.call("dead show mail workers 2-0")
    entry = tools.page("/entry?key=mail&group=workers&id=2-0")
    assert "in send\n    post(&#34;&lt;b&gt;\\x1b[2J&#34;)\nOSError" in entry.html

    hint = tools.call("dead list mail").partition("Retry a pattern: felixresp ")[2]
    assert tools.call(f"{hint} --yes") == "3 redriven."


def test_jobs_in_backoff_are_shown_with_their_exception(tools):
    fail(tools, 3, "FAIL", "DELAY", HOUR_MS)
    tools.ask(
        "XCLAIM mail workers w1 0 1-0 FORCE",
        f"XNACK mail workers FAIL IDS 1 1-0 DELAY {HOUR_MS} REASON 'KeyError: 7'",
    )

    for text in (tools.call("queues", 3), tools.page("/").text):
        assert "Jobs failing" in text
        assert "3 jobs are retrying. Job 1-0 has been failing since" in text
        assert re.search(r"\d\. (Its last reason: “)?KeyError: 7", text)
    assert "OSError: request * timed out" in tools.call("explain mail")
    assert "timed out 2 and 1 like it" in tools.page("/queue?key=mail").text
    assert tools.metrics()["group_failing_since_timestamp_seconds workers mail"] > 0

    tools.restrict("~* +xoverview")
    assert "KeyError" not in tools.call("queues", 3)


def test_no_redelivery_is_promised_for_an_overdue_job(tools):
    tools.ask(
        "XGROUP CREATE s g 0 MKSTREAM",
        "XGROUP CONFIG SET s g overdue-ms 1 claims-follow connection",
        "XADD s 1-0 f v",
        "XADD s 2-0 f v",
        "XGROUP CREATECONSUMER s g gone",
        "XPOLL s g w1 COUNT 1",
        "XREAD BLOCK 5 STREAMS s $",
    )

    for text in (tools.call("explain s"), tools.page("/queue?key=s").text):
        assert "Job 1-0 has been running for" in text
        assert "Its claim is being renewed" in text
        assert "is redelivered" not in text
    found = tools.metrics()
    assert (found["group_workers g s"], found["group_consumers g s"]) == (1, 2)
    assert found["streams overdue"] == 1


def test_only_a_task_queue_needs_a_group(tools):
    tools.ask(*["XADD bull:mail:events * event completed jobId 7"] * 3)
    assert "bull:mail:events - No group 0 " in tools.call("queues")
    assert "bull:mail:events No group 0 " in tools.page("/").text
    assert tools.metrics()["waiting_entries"] == 0

    tools.ask(*["XADD mail * task send"] * 2)

    texts = tools.call("queues", 3), tools.call("explain mail"), tools.page("/").text
    for text in (*texts, tools.page("/queue?key=mail").text):
        assert "No consumer group reads this task queue. 2 jobs are waiting" in text
    assert "bull:mail:events" in tools.call("queues --state no-group", 3)
    assert tools.metrics()["waiting_entries"] == 2
    tools.ask("XGROUP CREATE mail workers 0")
    assert "No consumer group" not in tools.call("queues")


def test_the_tools_say_that_jobs_run_twice_and_how_to_stop_it(tools):
    tools.ask(
        "XADD 'my mail' 1 f v",
        "XGROUP CREATE 'my mail' g 0",
        "XGROUP CONFIG SET 'my mail' g visibility-timeout-ms 1 max-attempts 0",
        "XREADGROUP GROUP g a STREAMS 'my mail' >",
        "XREADGROUP GROUP g b BLOCK 4000 STREAMS 'my mail' >",
        "XACK 'my mail' g 1",
    )
    command = "XGROUP CONFIG SET 'my mail' g visibility-timeout-ms 600000"

    for text in (
        tools.call("queues", 3),
        tools.call("explain 'my mail'"),
        tools.page("/").text,
        tools.page("/queue?key=my+mail").text,
    ):
        assert "Jobs run twice" in text
        assert command in text

    tools.ask(command)
    assert "twice" not in tools.call("queues")
