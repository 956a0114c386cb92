"""A queue is one page: its tabs, what it opens with, its refresh, and its limits."""

import re
from functools import partial
from html import unescape
from urllib.parse import urlencode

import pytest
from redis import Redis

from felixresp.job_format import HISTORY_NAME, side_key_bytes
from felixresp.tools.web import backend
from felixresp.tools.web.queue_page import job_list, letter_list, listing
from tests.support.server_process import HOST
from tests.support.waiting import until
from tests.tools.web.jobs import bury

pytestmark = pytest.mark.slow(everywhere=True)

HOUR_MS = 3_600_000
HISTORY = side_key_bytes(b"mail", HISTORY_NAME)
PAGE = "/queue?key=mail"


@pytest.fixture
def mail(redis):
    """A queue of tasks."""
    redis.xgroup_create("mail", "workers", 0, mkstream=True)
    redis.execute_command("XCFGSET mail DUE-FIELD run_after UNIQUE-FIELD unique")


def add(redis, to, *ending, task="send", **fields):
    """Enqueue a job. With ``ending``, deliver it and nack it so."""
    id_ = redis.xadd("mail", {"task": task, "args": f'["{to}"]', **fields})
    if ending:
        redis.execute_command("XPOLL mail workers w1 COUNT 1")
        how, *options = ending
        redis.execute_command("XNACK mail workers", how, "IDS", 1, id_, *options)


def retrying(redis, to, **fields):
    add(redis, to, "FAIL", "DELAY", HOUR_MS, "REASON", "OSError: down", **fields)


def tabs(page):
    """Each tab's count by its state, and the state that is open."""
    found = re.findall(
        r'<a class="(\w+)" href="[^"]*"( aria-current)?(.*)</a>', page.html
    )
    found = [one for one in found if f"#sign-{one[0]}" in one[2]]
    counts = {state: re.findall(r"<b[^>]*>(\d+)", rest) for state, _, rest in found}
    current = [state for state, is_open, _ in found if is_open]
    return {state: int(n[0]) if n else None for state, n in counts.items()}, *current


def has_passed(redis, time):
    """Whether the server's clock is two milliseconds further."""
    seconds, micros = time
    return redis.time() > divmod(seconds * 10**6 + micros + 2000, 10**6)


def sign_in(reader, redis, *rules):
    redis.execute_command("ACL SETUSER ann reset on >pw", *rules)
    reader.sign_in("ann", "pw")


@pytest.fixture
def sent(monkeypatch):
    """The dashboard's commands, each as its first two words."""
    commands, send, ask = [], backend._pipelined, backend.Backend.ask

    def pipelined(requests, client):
        commands.extend(request[:2] for request in requests)
        return send(requests, client)

    def asked(self, *words, **options):
        commands.append(words[:2])
        return ask(self, *words, **options)

    monkeypatch.setattr(backend, "_pipelined", pipelined)
    monkeypatch.setattr(backend.Backend, "ask", asked)
    return commands


@pytest.mark.usefixtures("mail")
def test_each_tab_counts_and_lists_its_jobs(reader, redis):
    add(redis, "dead", "FATAL")
    retrying(redis, "retrying")
    add(redis, "suspended", "SILENT", "DELAY", HOUR_MS, "SUSPEND")
    add(redis, "running")
    redis.execute_command("XPOLL mail workers w1")
    add(redis, "waiting")
    add(redis, "scheduled", run_after=f"+{HOUR_MS}")
    redis.xadd(HISTORY, {"task": "send", "args": '["succeeded"]', "entry": "1-0"})

    first = reader.get(PAGE)
    counts, opened = tabs(first)

    states = "scheduled waiting running suspended retrying dead succeeded"
    assert list(counts.items()) == [(state, 1) for state in states.split()]
    assert (opened, first.calls) == ("dead", ['send("dead")'])
    for state in counts:
        page = reader.get(first.links[state.capitalize()])
        assert (tabs(page), page.calls) == ((counts, state), [f'send("{state}")'])


@pytest.mark.usefixtures("mail")
def test_it_opens_at_its_finding_or_else_at_the_first_jobs(reader, redis):
    assert tabs(reader.get(PAGE))[1] == "waiting"
    add(redis, "later", run_after=f"+{HOUR_MS}")
    add(redis, "now")
    assert tabs(reader.get(PAGE))[1] == "scheduled"

    redis.execute_command("XGROUP PAUSE mail workers")

    assert tabs(reader.get(PAGE))[1] == "waiting"


def test_plain_streams_have_no_tabs_of_tasks(reader, redis):
    redis.xadd("log", {"line": 1})
    assert tabs(reader.get("/queue?key=log"))[0] == {"scheduled": 0, "waiting": 1}

    redis.xgroup_create("log", "readers", 0)

    counts, _ = tabs(reader.get("/queue?key=log"))
    assert list(counts) == ["scheduled", "waiting", "running", "retrying", "dead"]


@pytest.mark.usefixtures("mail")
def test_a_tab_keeps_only_a_filter_that_its_list_applies(reader, redis):
    for to, task in (("ann", "send"), ("ann", "bill"), ("bob", "send")):
        add(redis, to, "FATAL", task=task)
        retrying(redis, to, task=task)
    query = urlencode({"q": "ann", "task": "send", "pattern": "OSError: down"})

    dead = reader.get(reader.get(f"/jobs?key=mail&{query}").links["Dead"])
    back = reader.get(dead.links["Retrying"])

    for page in (dead, back):
        assert page.calls == ['send("ann")']
        assert "All 1 that match" in page.text
        assert "pattern=" not in page.path


@pytest.mark.usefixtures("mail")
def test_a_search_of_any_state_says_that_it_leaves_out_succeeded_jobs(reader, redis):
    add(redis, "ann")
    page = reader.get("/jobs?key=mail&q=ann")
    assert "leaves out the jobs that have succeeded. No succeeded jobs" in page.text

    redis.xadd(HISTORY, {"task": "receipt", "args": '["ann"]', "entry": "1-0"})

    page = reader.get("/jobs?key=mail&q=ann")
    assert page.calls == ['send("ann")']
    found = reader.get(page.links["Search the succeeded jobs"])
    assert found.calls == ['receipt("ann")']


@pytest.mark.usefixtures("mail")
@pytest.mark.parametrize("path", [PAGE, "/jobs?key=mail&q=ann", "/dead?key=mail"])
def test_a_refresh_renews_the_counts_and_reads_no_jobs(reader, redis, sent, path):
    add(redis, "ann", "FATAL")
    page = reader.get(path)
    assert {("XJOB", "SCAN"), ("XDLQ", "SCAN")} & set(sent)
    retrying(redis, "ann")
    sent.clear()

    fresh = reader.get(unescape(re.search(r'data-from="([^"]+)', page.html)[1]))

    counts, *opened = tabs(fresh)
    assert (counts["retrying"], opened) == (1, list(tabs(page)[1:]))
    assert fresh.links["Dead"] == page.links["Dead"]
    assert not {"XJOB", "XDLQ", "XTASKS", "XRANGE"} & {words[0] for words in sent}
    assert "http-equiv" not in page.html


@pytest.mark.usefixtures("mail")
@pytest.mark.parametrize("state", ["Retrying", "Dead"])
def test_of_many_jobs_a_sample_is_counted_but_all_can_be_chosen(
    reader, redis, monkeypatch, state
):
    monkeypatch.setattr(listing, "COUNTED_MAX", 5)
    for module in (job_list, letter_list):
        monkeypatch.setattr(module, "SAMPLE", 2)
    for number in range(6):
        retrying(redis, number)
        add(redis, number, "FATAL", "REASON", "OSError: down")
        until(partial(has_passed, redis, redis.time()))  # For a time of its own.

    page = reader.get(reader.get(PAGE).links[state])

    for part in ("OSError: down 2+", "selected All 6 "):
        assert part in page.text
    assert "OSError: down 6 " in reader.get(page.links["Count all"]).text
    assert "All 6 that match" in reader.get(page.links["OSError: down"]).text


@pytest.mark.usefixtures("mail")
@pytest.mark.parametrize(
    ("lacking", "lost"),
    [
        ("-xdlq", "Job and last error"),
        ("-xgroup|hour", "Last hour, by minute"),
        ("-xgroup|workers", "Longest-running job"),
        ("-xexplain", "Oldest unfinished job"),
        ("-xtasks", "Failed attempts"),
        ("-xjob", "&#34;bob&#34;"),
    ],
)
def test_a_refusal_costs_one_part(reader, redis, lacking, lost):
    add(redis, "ann", "FATAL")
    add(redis, "bob")
    redis.execute_command("XPOLL mail workers w1")
    assert lost in reader.get(PAGE).html
    sign_in(reader, redis, "~*", "+@all", lacking)

    page = reader.get(PAGE)

    assert (page.status, lost in page.html) == (200, False)
    assert tabs(page)[0]["running"] == 1


def test_dead_letters_need_no_more_permissions_than_their_own(reader, redis):
    (id_,) = bury(redis, "mail", "workers", ["gone"])
    sign_in(reader, redis, "~*", "+xdlq", "+xgroup|describe")

    page = reader.get("/dead?key=mail&group=workers")

    assert page.entries == [id_.decode()]
    assert "Entries 0" not in page.text  # The server has not told.
    assert "data-every" not in page.html


@pytest.mark.usefixtures("mail")
def test_the_history_is_counted_only_for_who_may_list_it(server, reader, redis):
    def length(client):
        reply = client.execute_command("XGROUP DESCRIBE mail workers")
        return reply[b"history-length"]

    with Redis(HOST, server.port, protocol=3) as admin:
        assert length(admin) == 0
        redis.xadd(HISTORY, {"task": "send"})
        assert length(admin) == 1
    sign_in(reader, redis, "~mail", "+@all")
    with Redis(HOST, server.port, protocol=3, username="ann", password="pw") as ann:
        assert length(ann) is None
    assert tabs(reader.get(PAGE))[0]["succeeded"] is None


def test_a_row_retries_its_own_letter_and_returns_to_the_filter(reader, redis):
    for key in ("mail:{0}", "mail:{1}"):
        redis.xgroup_create(key, "g", 0, mkstream=True)
        redis.xadd(key, {"to": key}, id=1)
        redis.execute_command("XPOLL", key, "g", "w")
        redis.execute_command("XNACK", key, "g", "FATAL", "IDS", 1, "1-0")
    page = reader.get("/dead?key=mail&text=%7B1%7D")

    done = reader.send(reader.get(page.links["Retry…"]).forms["do"])

    assert "No dead letters match" in done.text
    left = [redis.execute_command("XDLQ LEN", f"mail:{{{n}}}", "g") for n in (0, 1)]
    assert left == [1, 0]


def test_the_overview_has_a_row_for_each_of_the_worst_groups(reader, redis):
    for number in range(6):
        redis.xgroup_create("events", f"idle-{number}", 0, mkstream=True)
    bury(redis, "events", "billing", ["gone"])

    page = reader.get("/")

    assert page.html.count('<tr class="group">') == 5
    assert "events › billing" in page.links  # noqa: RUF001
    assert "group=billing" in page.links["1 dead in events"]


@pytest.mark.usefixtures("mail")
def test_a_failing_task_is_named_with_its_last_error(reader, redis):
    failure = "FAIL", "DELAY", HOUR_MS, "REASON", "OSError: <i>no</i> host 7"
    add(redis, "ann", *failure, task="<u>send</u>")

    page = reader.get(f"{PAGE}&tab=waiting")

    said = r"<u>send</u> has been failing since [\d :-]+: OSError: <i>no</i> host 7"
    assert re.search(said, page.text)
    assert not {"i", "u"} & page.tags


@pytest.mark.usefixtures("mail")
def test_only_a_record_tells_of_redrives_by_its_field(reader, redis):
    add(redis, "ann", redriven=3)
    redis.execute_command("XPOLL mail workers w1")
    redis.xadd(HISTORY, {"task": "send", "attempts": 1, "redriven": 2})

    assert "redriven" not in reader.get(f"{PAGE}&tab=running").text
    assert "1 of 5 redriven 2" in reader.get(f"{PAGE}&tab=succeeded").text


@pytest.mark.usefixtures("mail")
def test_new_dead_letters_do_not_hide_a_task_that_is_retrying(reader, redis):
    add(redis, "ann", "FATAL")
    for to in ("bob", "cid"):
        retrying(redis, to, task="bill")

    page = reader.get(PAGE)

    assert tabs(page)[1] == "dead"
    assert re.search(r"bill has been failing since [\d :-]+: OSError: down", page.text)


@pytest.mark.usefixtures("mail")
def test_no_success_is_told_apart_from_no_history(reader, redis):
    def said():
        paths = "/jobs?key=mail&state=succeeded", "/search?q=bob"
        return " ".join(reader.get(path).text for path in paths)

    add(redis, "ann")
    assert tabs(reader.get(PAGE))[0]["succeeded"] == 0  # No worker has started yet.

    redis.xtrim("mail", 0, approximate=False)
    assert tabs(reader.get(PAGE))[0]["succeeded"] is None
    assert "Succeeded - no history" in said()
    assert "To keep a history" in said()
    assert "mail no history" in said()

    redis.execute_command("XJOB FINISH mail workers", HISTORY, 100, "0-0", "", "")
    assert tabs(reader.get(PAGE))[0]["succeeded"] == 0
    assert "The history has no succeeded jobs yet." in said()
    assert "no history" not in said()
    assert "To keep a history" not in said()
