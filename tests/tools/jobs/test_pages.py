"""The dashboard lists and searches jobs, and changes one after a confirmation."""

import re
from html import unescape

import pytest

from felixresp.tools.web.queue_page import job_list

pytestmark = [pytest.mark.slow(everywhere=True), pytest.mark.usefixtures("mail")]


def shown(page):
    return re.findall(r'send\("<b>(\w+)"\)', " ".join((*page.calls, page.text)))


def tab(reader, state):
    return reader.get(f"/jobs?key=mail&state={state}")


@pytest.mark.slow
def test_each_state_has_its_list(reader, mail):
    first = reader.get("/queue?key=mail")
    for state, id_ in mail.items():
        page = reader.get(first.links[state.capitalize()])
        assert f"{state.capitalize()} 1 " in first.text
        assert shown(page) == [state]
        assert "<b>" + state not in page.html
        entry = reader.get(re.search(r'href="(/entry[^"]+)', unescape(page.html))[1])
        assert id_ in entry.text
        assert entry.links.get("Run now…") == page.links.get("Run now…")
        assert entry.links.get("Cancel…") == page.links.get("Cancel…")
        rows = page.text.partition("Actions")[2].partition("Listed at")[0]
        assert ("OSError: down" in rows) == (state == "retrying")
        assert ("Run now…" in page.links) == (state in ("retrying", "scheduled"))
        assert "Cancel…" in page.links


def test_a_search_pages_through_all_states(reader, monkeypatch):
    monkeypatch.setattr(job_list, "ROWS", 3)
    monkeypatch.setattr(job_list, "SEARCH_S", 0)  # One call for each page.
    first = reader.get("/jobs?key=mail&q=own-")
    second = reader.get(first.links["Search on"])

    assert (shown(first), shown(second)) == (
        ["scheduled"],
        ["retrying", "running", "waiting"],
    )
    assert reader.get("/jobs?key=mail&cursor=nonsense").status == 400
    assert reader.get("/jobs?key=none").status == 404


def test_a_job_runs_once_however_often_that_is_confirmed(reader, redis):
    question = reader.get(tab(reader, "scheduled").links["Run now…"])
    assert (shown(question), redis.xlen("mail")) == (["scheduled"], 3)

    assert "is waiting for a worker" in reader.send(question.forms["job"]).text
    assert "already sent" in reader.send(question.forms["job"]).text
    assert (
        "Nothing was changed"
        in reader.send_from_another_tab(question.forms["job"]).text
    )
    assert shown(tab(reader, "waiting")) == ["waiting", "scheduled"]


def test_cancelling_stores_a_result_and_spares_a_job_that_has_begun(reader, redis):
    waiting, retrying = (
        reader.get(tab(reader, state).links["Cancel…"]).forms["job"]
        for state in ("waiting", "retrying")
    )
    redis.execute_command("XPOLL", "mail", "workers", "w2")

    assert "The job is no longer waiting" in reader.send(waiting).text
    assert "was cancelled" in reader.send(retrying).text
    assert redis.keys("{mail}:*") == ["{mail}:result:own-retrying"]
    assert redis.xlen("mail") == 2


def test_enqueue_checks_asks_and_adds_once(reader, redis):
    form = reader.get(tab(reader, "waiting").links["Enqueue…"]).forms["enqueue"]
    args = '["' + "é" * 2000 + '"]'
    wrong = reader.send(form, ("task", "send"), ("args", "</textarea>"))
    assert (wrong.status, wrong.html.count("</textarea>")) == (400, 3)

    typed = ("task", "send"), ("args", args), ("fields", "key=a\r\nempty=")
    question = reader.send(form, *typed)
    assert (question.heading, redis.xlen("mail")) == ("Enqueue this job?", 3)
    assert "Enqueued" in reader.send(question.forms["enqueue"]).text
    assert "already sent" in reader.send(question.forms["enqueue"]).text

    *old, (_, fields) = redis.xrange("mail")
    assert (len(old), fields["args"], fields["key"]) == (3, args, "a")


@pytest.mark.parametrize("route", ["job", "enqueue"])
def test_a_change_needs_the_token_and_the_permission(reader, redis, mail, route):
    redis.execute_command("ACL SETUSER", "ann", "on", ">pw", "~*", "+@consume")
    reader.sign_in("ann", "pw")
    page = tab(reader, "scheduled")
    change = {"key": "mail", "do": "run", "id": mail["scheduled"], "once": "1"}
    fields = [*change.items(), ("stream", "mail"), ("fields", "f=v")]

    assert shown(page) == ["scheduled"]
    assert not {"Run now…", "Cancel…", "Enqueue…"} & set(page.links)
    assert reader.post(f"/{route}", fields).status == 403
    refused = reader.post(f"/{route}", [*fields, *page.forms["sign-out"].fields])
    assert "User ann lacks the permission" in refused.text
    assert redis.xlen("mail") == 3


def test_the_dashboard_logs_a_job_that_it_dead_letters(reader, mail, capfd):
    id_ = mail["running"]
    question = reader.get(f"/ask?do=give-up&key=mail&group=workers&id={id_}")
    reader.send(question.forms["do"])
    assert f"user 'default' dead-lettered job {id_} in" in capfd.readouterr().err


@pytest.mark.parametrize("more", [(), ("+xrange", "+set")])
def test_dead_lettering_needs_only_a_workers_permission(reader, redis, mail, more):
    rules = "reset", "on", ">pw", "~*", "+xnack", "+xexplain", "+xgroup|describe"
    redis.execute_command("ACL SETUSER", "cid", *rules, "+xdlq|list", *more)
    reader.sign_in("cid", "pw")
    page = reader.get(f"/entry?key=mail&group=workers&id={mail['retrying']}")

    text = reader.send(reader.get(page.links["Dead-letter…"]).forms["do"]).text

    assert "The job was dead-lettered." in text
    assert ("Its result could not be stored" in text) == (not more)
    assert redis.exists("{mail}:result:own-retrying") == bool(more)


def test_a_scheduled_job_can_be_dead_lettered(reader, redis):
    page = reader.get("/entry?key=mail&id=own-scheduled")
    reader.send(reader.get(page.links["Dead-letter…"]).forms["job"])
    assert "given up by default" in redis.get("{mail}:result:own-scheduled")


def test_a_dead_letter_of_another_group_is_no_failure_of_the_task(reader, redis, mail):
    redis.xgroup_create("mail", "audit", 0)
    redis.xreadgroup("audit", "a1", {"mail": ">"})
    question = reader.get(f"/ask?do=give-up&key=mail&group=audit&id={mail['waiting']}")

    assert "was dead-lettered" in reader.send(question.forms["do"]).text
    assert not redis.keys("*:result:*")


def test_a_job_too_large_for_the_form_gets_a_command_for_this_server(reader, server):
    form = reader.get("/enqueue?key=mail").forms["enqueue"]
    page = reader.send(form, ("fields", "a=b\n" * 51))
    assert f"felixresp jobs enqueue mail --url {server.url}" in page.text


def test_the_front_page_links_to_suspended_jobs(reader, redis, mail):
    nack = f"XNACK mail workers SILENT IDS 1 {mail['running']} DELAY 3600000 SUSPEND"
    redis.execute_command(nack)
    assert shown(reader.get(reader.get("/").links["1 suspended in mail"])) == [
        "running"
    ]
