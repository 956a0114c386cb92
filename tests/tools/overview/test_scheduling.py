"""What the command line, the pages and /metrics show of schedules and limits."""

from __future__ import annotations

import json
import re

import pytest

from tests.tools.web.job_page import state_on

pytestmark = pytest.mark.slow(everywhere=True)

DUE_MS, DUE = 4_102_444_800_000, "2100-01-01 00:00:00"
CREATE = "XGROUP CREATE s g 0 MKSTREAM"
MARKUP = "<i>\x1b"
SHOWN = "<i>\\x1b"


@pytest.fixture
def ticket(tools):
    """The first of 12."""
    tools.ask(CREATE, "XCFGSET s DUE-FIELD due UNIQUE-FIELD u")
    add = f"XADD s * job {MARKUP} due {DUE_MS}"
    tickets = [tools.ask(add) for _ in range(12)]
    return tickets[0].decode()


def test_scheduled_jobs_are_counted_and_listed(tools, ticket):
    told = f"12 scheduled jobs; next due at {DUE}, in "

    overview, queues = tools.page("/"), tools.call("queues")
    for text in (queues, overview.text):
        assert "1 queue is healthy" in text
    assert told in queues
    assert len(tools.page(overview.links["12 scheduled in s"]).entries) == 12

    page, explained = tools.page("/queue?key=s"), tools.call("explain s")
    assert told in explained
    assert f"Next due {DUE}, in " in page.text
    for text, rows in ((explained, 10), (page.text, 12)):
        assert text.count(f"job={SHOWN} due={DUE_MS}") == rows
        assert "Due field due Unique field u" in text
    assert "i" not in page.tags
    assert state_on(tools.page(page.links[ticket])) == "Scheduled"
    for line in ("explain s --json", "explain s g --json"):
        first = json.loads(tools.call(line))["timetable"]["scheduled"][0]
        assert (first["id"], first["due"]) == (ticket, DUE_MS)
    found = tools.metrics()
    assert found["scheduled_entries"] == found["stream_scheduled_entries s"] == 12
    assert found["stream_next_due_timestamp_seconds s"] == DUE_MS / 1000


def test_a_ticket_is_explained(tools, ticket):
    path, line = f"/entry?key=s&group=g&id={ticket}", f"explain s g {ticket}"
    texts = [tools.page(path).text, tools.call(line), tools.call(f"explain s {ticket}")]
    story = json.loads(tools.call(f"{line} --json"))["story"]
    tools.ask("XGROUP DESTROY s g")
    texts.append(tools.call(f"explain s {ticket}"))

    for text in texts:
        assert f"The job is due at {DUE}, in " in text
        assert f"job {SHOWN}" in text
    assert (story["state"], story["until"]) == ("scheduled", DUE_MS)
    tools.ask(f"XDEL s {ticket}")
    assert "no scheduled job" in tools.call(f"explain s {ticket}", status=1)
    tools.ask("XGROUP CREATE s g $")
    for text in (tools.page(path).text, tools.call(line)):
        assert "got a new ID when it came due" in text


def test_cron_schedules_are_listed(tools):
    tools.ask(f"XCRON SET s {MARKUP} '0 0 29 2 *' TZ Europe/Berlin FIELDS job leap")

    page = tools.page("/queue?key=s")
    for text in (tools.call("explain s"), page.text):
        assert re.search("1 cron schedule(; next due at | Name )", text)
        for part in (SHOWN, "0 0 29 2 * Europe/Berlin", "-02-28 23:00:00", "job=leap"):
            assert part in text
    assert "i" not in page.tags
    assert tools.metrics()["stream_cron_schedules s"] == 1


def test_a_user_without_the_new_commands_sees_the_counts(tools, ticket):
    tools.ask("XCRON SET s leap '0 0 29 2 *' FIELDS job leap")
    tools.restrict("~* +@consume +xrange")

    explained = tools.call("explain s")
    assert "12 scheduled jobs and 1 cron schedule" in explained
    assert "+xschedule|list +xcron|list" in explained
    assert "job=" not in explained
    assert "1 cron schedule To list them" in tools.page("/queue?key=s").text
    assert DUE in tools.call(f"explain s g {ticket}")
    assert DUE in tools.page(f"/entry?key=s&group=g&id={ticket}").text
    tools.restrict("~* +@consume +xrange -xjob|scan")
    page = tools.page("/queue?key=s").text
    for part in ("Scheduled 12", "+xschedule|list", "+xcron|list"):
        assert part in page
    assert "job=" not in page


def test_an_entry_names_the_one_that_it_waits_behind(tools):
    tools.ask(CREATE, "XGROUP CONFIG SET s g key-field k key-rate '1 3600000'")
    tools.ask(f"XADD s 1-0 k {MARKUP}", f"XADD s 2-0 k {MARKUP}", "XPOLL s g w")

    page = tools.page("/entry?key=s&group=g&id=2-0")
    for text in (tools.call("explain s g 2-0"), page.text):
        assert f"waits behind 1-0, of the same key “{SHOWN}”." in text
    assert state_on(tools.page(page.links["Show that job"])) == "Running"
    assert json.loads(tools.call("explain s g 2-0 --json"))["story"]["behind"] == "1-0"
    *texts, overview = everywhere(tools)
    for text in texts:
        assert "waiting jobs is at its limit. Each key gets 1 per 1 h." in text
    assert "s all keys at their limit" in overview
    found = tools.metrics()
    assert found["group_blocked_keys g s"] == found["group_blocked_by g keys s"] == 1
    assert found["group_deliverable_entries g s"] == 0
    tools.ask("XACK s g 1-0")
    assert "the rate limit of its key" in tools.call("explain s g 2-0")


def everywhere(tools, status=0):
    pages = [tools.page(path).text for path in ("/queue?key=s", "/")]
    return [tools.call("queues", status), tools.call("explain s"), *pages]


def test_a_rate_and_expired_entries_are_shown(tools):
    tools.ask(CREATE, "XGROUP CONFIG SET s g rate '1 500000' max-age-ms 3600000")
    tools.ask("XADD s 1-0 f old", "XADD s * f v", "XADD s * f v", "XPOLL s g w")

    *texts, overview = everywhere(tools)
    for text in texts:
        assert "is at its rate limit of 1 per 500 s. 1 job expired" in text
    assert "s at its rate limit, 1 expired" in overview
    assert "Rate 1 per 500 s Max age 1 h" in tools.page("/queue?key=s").text
    found = tools.metrics()
    assert found["group_rate_limit_per_second g rate s"] == 1 / 500
    assert found["group_expired_entries_total g s"] == 1


def test_an_open_breaker_is_told_with_what_to_do(tools):
    tools.ask(CREATE, "XGROUP CONFIG SET s g breaker '1 3600000'", "XADD s 1-0 f v")
    tools.ask("XPOLL s g w", "XNACK s g FAIL IDS 1 1-0 REASON 503")

    for text in everywhere(tools, status=3):
        assert "Breaker open" in text
        assert "Fix the cause" in text
    assert tools.metrics()["streams breaker"] == 1
    text = tools.call("explain s")
    assert "Job 1-0 failed: “503”." in text
    tools.ask(re.search("redis-cli .+ (XGROUP .+)", text)[1])
    assert "1 queue is healthy" in tools.call("queues")


def test_what_holds_a_stream_and_a_full_backlog_are_shown(tools):
    tools.ask(CREATE, "XCFGSET s RETENTION QUEUE MAX-BACKLOG 1", "XADD s 7000-0 f v")
    tools.ask("XPOLL s g w", "XNACK s g FATAL IDS 1 7000-0", "XADD s * f v")

    *texts, overview = everywhere(tools, status=3)
    assert "s backlog full" in overview
    for text in texts:
        assert "The backlog is at its limit of 1, so XADD is refused." in text
        assert "stays in the stream: g has entry 7000-0 as a dead letter." in text
    found = tools.metrics()
    assert found["stream_held_entry_timestamp_seconds g dead s"] == 7
    assert found["stream_retention queue s"] == 1
