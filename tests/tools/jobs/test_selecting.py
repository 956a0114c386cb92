"""Which jobs an ID or a filter stands for, in a list and in a change."""

import json
import shlex

import pytest

from felixresp.tools.display.matches import match_of
from tests.tools.jobs.failures import KEYS, add, counts, create, fail

pytestmark = pytest.mark.slow(everywhere=True)

TRACE = 'Traceback (most recent call last):\n  File "/srv/acme/<b>.py"\nOSError: down'


@pytest.fixture(autouse=True)
def shop(redis):
    create(redis, ["shop"])


def listed(call, options):
    return list(map(json.loads, call(f"jobs list shop --json {options}").splitlines()))


def xjob(redis, subcommand, *words):
    return redis.execute_command("XJOB", subcommand, "shop", "workers", *words)


def test_a_cron_run_is_found_in_its_own_partition(redis, call, reader):
    create(redis)
    for key, prefix in zip(KEYS, ("a-", "b7"), strict=False):
        redis.xadd(key, {"task": "sync", "id_prefix": prefix}, id="1800000000000-0")

    assert KEYS[1] in reader.get("/entry?key=shop&id=b71800000000000-0").text
    assert "has no job" in call("jobs cancel shop c-1800000000000-0 --yes", status=1)
    call("jobs cancel shop b71800000000000-0 --yes")
    assert counts(redis, "lag") == [1, 0, 0, 0]


def test_an_unfinished_job_is_preferred_and_then_a_dead_letter(redis, call):
    ids = fail(redis, "shop", "send", 4, TRACE, id="same")
    redis.xack("shop", "workers", ids[0], ids[3])
    xjob(redis, "DEADLETTER", ids[1])

    assert call("jobs cancel shop same --yes").startswith(ids[2])
    assert "is dead" in call("jobs run shop same --yes", status=1)
    assert call("jobs retry shop same --yes").startswith(ids[1])


def test_a_dead_letter_without_an_entry_is_found_but_not_retried(redis, call):
    (id_,) = fail(redis, "shop", "send", 1, TRACE)
    xjob(redis, "DEADLETTER", id_)
    redis.xdel("shop", id_)

    assert "its entry was deleted" in call(f"jobs retry shop {id_} --yes", status=1)


def test_reasons_are_searched_in_every_state(redis, call, reader):
    redis.xack("shop", "workers", *fail(redis, "shop", "done", 300, "other"))
    ids = fail(redis, "shop", "send", 4, TRACE)
    xjob(redis, "RUNMANY", *ids[:2])
    redis.execute_command("XPOLL", "shop", "workers", "w1", "COUNT", 1)
    xjob(redis, "DEADLETTER", ids[3])
    states = dict(zip(("running", "waiting", "retrying", "dead"), ids, strict=True))

    assert {job["state"]: job["id"] for job in listed(call, "--text acme")} == states
    for state, id_ in states.items():
        (job,) = listed(call, f"--text acme --state {state}")
        assert (job["id"], job["found_in"]) == (id_, "reason")
    html = reader.get("/jobs?key=shop&q=acme").html
    assert html.count("/srv/<mark>acme</mark>/&lt;b&gt;.py") == 4
    assert xjob(redis, "SCAN", "ALL", 0, "TEXT", "acme") == ["0", []]


def test_a_short_list_begins_with_what_a_change_takes(redis, call):
    redis.xack("shop", "workers", *fail(redis, "shop", "acme", 30, ""))
    ids = fail(redis, "shop", "send", 15, TRACE)
    add(redis, "shop", "acme", 30)

    assert [job["id"] for job in listed(call, "--text acme")[:15]] == ids
    text = call("jobs cancel shop --text acme", typed="y\n")
    assert [id_ for id_ in ids if f"{id_} " in text] == [ids[0], ids[7], ids[14]]
    assert text.count('reason: … File "/srv/acme/') == 3
    assert redis.xlen("shop") == 60


@pytest.mark.parametrize(
    ("fields", "shown"),
    [
        ([(b"args", b'["acme\x1b"]')], 'args: ["acme\\x1b"]'),
        ([(b"to", "€€€€.acme\nx".encode())], "to: …€€€.acme…"),
        ([(b"acme_id", b"1")], "a field's name: acme_id"),
        ([(b"args", b"only its start")], "a long field: …acme…"),
    ],
)
def test_a_match_is_shown_in_its_place(fields, shown):
    assert str(match_of(b"acme", fields, b"")) == shown


@pytest.mark.parametrize("change", ["run", "retry", "cancel", "dead-letter"])
def test_an_empty_id_changes_nothing(redis, call, change):
    fail(redis, "shop", "", 2, "")
    for empty in ("''", "workers ''"):
        for other in ("", "--all"):
            words = shlex.split(f"{empty} {other} --yes")
            assert "is empty" in call(f"jobs {change} shop", *words, status=1)
    fail(redis, "shop", "send", 1, "")
    fail(redis, "shop", "", 1, TRACE)

    assert call(f"jobs {change} shop --no-task --no-reason --yes").startswith("2 jobs")


def test_the_page_refuses_an_empty_filter_and_reaches_jobs_without_one(redis, reader):
    fail(redis, "shop", "", 2, "")
    fail(redis, "shop", "send", 1, TRACE)
    page = reader.get("/jobs?key=shop&state=retrying")
    cancel = ("do", "cancel"), ("which", "match")

    for name in ("q", "task", "pattern"):
        refused = reader.send(page.forms["select"], *cancel, (name, ""))
        assert "A filter is empty" in refused.text
    for link in ("No task", "No reason given"):
        form = reader.get(page.links[link]).forms["select"]
        assert reader.send(form, *cancel).heading == "Cancel 2 retrying jobs?"


def test_waiting_jobs_are_cancelled_only_by_name_and_until_they_begin(
    redis, call, reader
):
    ids = add(redis, "shop", "send", 450)
    assert "only by --state" in call("jobs cancel shop --all --yes")
    assert xjob(redis, "CANCELMANY", ids[0]) == [None]
    assert xjob(redis, "CANCELMANY", "SUSPENDED", ids[0]) == [None]
    form = reader.get("/jobs?key=shop&state=waiting&task=send").forms["select"]
    assert reader.send(form, ("do", "dead-letter")).status == 400
    question = reader.send(form, ("do", "cancel"))
    assert "3 of them send send send Cancel" in question.text

    redis.xreadgroup("workers", "w1", {"shop": ">"}, count=2)
    redis.xack("shop", "workers", ids[0])
    redis.xgroup_create("shop", "audit", ids[1])
    redis.xreadgroup("audit", "a1", {"shop": ">"}, count=1)

    assert "447 of 450 jobs cancelled" in reader.send(question.forms["bulk"]).text
    assert [id_ for id_, _ in redis.xrange("shop")] == ids[:3]
    assert len(redis.keys("*:result:*")) == 447


def test_retry_takes_dead_letters_too_and_run_does_not(redis, call):
    ids = fail(redis, "shop", "send", 5, TRACE) + fail(redis, "shop", "send", 1, "x")
    xjob(redis, "DEADLETTER", *ids[2:])

    assert "Run 2 retrying jobs now" in call("jobs run shop --all --dry-run")
    text = call("jobs retry shop --text acme", typed="y\n")

    assert "Retry 2 retrying jobs and 3 dead jobs?" in text
    assert [job["id"] for job in listed(call, "--state waiting")] == ids[:5]


def test_an_id_never_takes_more_than_its_other_words_say(call, redis, mail):
    line = "jobs cancel mail own-running --state waiting --yes"
    assert "is running, not waiting" in call(line, status=1)
    assert redis.xrange("mail", mail["running"], mail["running"])

    first, _ = (redis.xadd("unread", {"task": "send"}) for _ in range(2))
    flags = "--state waiting --task send --yes"
    assert "name one job" in call(f"jobs cancel unread {first} {flags}", status=1)
    assert "2 jobs cancelled" in call(f"jobs cancel unread workers {flags}")


@pytest.mark.parametrize(("text", "warns"), [("own-", True), ("own-retrying", False)])
@pytest.mark.usefixtures("mail")
def test_a_cancel_warns_of_the_waiting_jobs_that_it_leaves(call, text, warns):
    printed = call(f"jobs cancel mail --text {text} --yes")
    assert printed.startswith("1 job cancelled.")
    assert ("waiting jobs match" in printed) == warns


@pytest.mark.parametrize("command", ["jobs retry", "dead redrive"])
def test_a_list_or_an_id_in_place_of_a_stream_gets_the_next_step(call, redis, command):
    id_ = "01a29bd4c552e0a1b6f3d98c47e25a10"
    assert f"see felixresp find {id_}" in call(command, id_, status=1)
    redis.lpush("celery", "{}")
    assert "celery is a list" in call(command, "celery", "--all", status=1)


def test_lists_point_to_the_dead_letters_they_omit(call, redis, mail, server):
    redis.execute_command("XJOB DEADLETTER mail workers", mail["retrying"])
    assert "1 dead letter: felixresp dead list mail" in call("jobs list mail")
    printed = call(f"dead list {server.url}/3")
    assert printed.endswith(f": felixresp dead list --url {server.url}\n")


@pytest.mark.parametrize("name", ["q", "task", "pattern", "job_key", "state"])
def test_the_page_refuses_a_repeated_filter(redis, reader, name):
    fail(redis, "shop", "send", 1, TRACE)
    form = reader.get("/jobs?key=shop&state=retrying").forms["select"]
    twice = (name, "waiting"), (name, "retrying")

    refused = reader.send(form, ("do", "cancel"), ("which", "match"), *twice)

    assert "A filter is repeated" in refused.text
