"""The dashboard reports what a form has done, and each form acts once."""

import re
from html import unescape

import pytest
from redis import Redis

from felixresp.tools.web import responses, sent_forms
from felixresp.tools.web.backend import Backend, Unreachable
from tests.support.server_process import HOST, ServerProcess
from tests.tools.web.jobs import bury
from tests.tools.web.reader import Reader

MAIL = "key=mail&group=workers"
TYPED = {"task": "send", "args": '["é ~41"]', "fields": "key = a~b\r\n\r\npriority=5"}


def create(redis):
    redis.xgroup_create("mail", "workers", 0, mkstream=True)
    redis.execute_command("XCFGSET mail DUE-FIELD run_after UNIQUE-FIELD unique")
    redis.execute_command("XGROUP CONFIG SET mail workers key-field key")
    redis.execute_command(
        "XCRON", "SET", "mail", "night", "@yearly", "FIELDS", "f", "v"
    )


@pytest.fixture(autouse=True)
def _mail(redis):
    create(redis)


def ask_to_enqueue(reader, query=MAIL, **typed):
    return reader.send(reader.get(f"/enqueue?{query}").forms["enqueue"], *typed.items())


def inputs(page):
    areas = re.findall(r'<textarea name="(\w+)".*?>(.*?)</textarea>', page.html, re.S)
    typed = {"task": dict(page.forms["enqueue"].fields)["task"], **dict(areas)}
    return {name: unescape(text) for name, text in typed.items() if text}


def confirmations(reader, redis):
    """Return a confirmation of each kind."""
    (dead,) = bury(redis, "mail", "workers", ["oops"])
    waiting = redis.xadd("mail", {"task": "send"}).decode()
    select = reader.get(f"/jobs?{MAIL}&state=waiting").forms["select"]
    pages = {
        "enqueue": ask_to_enqueue(reader, task="send"),
        "cron-run": reader.get("/cron-run?key=mail&name=night"),
        "key": reader.get(f"/key?{MAIL}&do=pause&job_key=a"),
        "job": reader.get(f"/job?{MAIL}&do=cancel&id={waiting}"),
        "do": reader.get(f"/ask?{MAIL}&do=redrive&id={dead.decode()}"),
        "bulk": reader.send(select, ("do", "cancel"), ("which", "match")),
    }
    return {route: page.forms[route] for route, page in pages.items()}


@pytest.mark.parametrize("route", ["enqueue", "cron-run", "key", "job", "do", "bulk"])
def test_a_double_click_reports_one_success(reader, redis, route, monkeypatch):
    monkeypatch.setattr(sent_forms, "seconds", lambda: 0)
    form = confirmations(reader, redis)[route]
    before = redis.xlen("mail")

    answers = [*reader.send_twice_at_once(form), reader.send(form)]

    assert [answer.note_colour for answer in answers] == ["succeeded"] * 3
    if route in ("enqueue", "cron-run"):
        assert redis.xlen("mail") == before + 1


def test_a_form_that_is_sent_again_later_is_no_success(reader, redis, monkeypatch):
    form = reader.get(f"/ask?{MAIL}&do=pause").forms["do"]
    reader.send(form)
    redis.execute_command("XGROUP RESUME mail workers")
    later_s = sent_forms.seconds() + 10
    monkeypatch.setattr(sent_forms, "seconds", lambda: later_s)

    answer = reader.send(form)

    assert "has not acted again. To repeat the change" in answer.text
    assert answer.note_colour == "warn"
    assert reader.send_from_another_tab(form).note_colour == "succeeded"


def test_the_rest_can_be_redriven_from_the_form_of_a_trial(reader, redis):
    bury(redis, "mail", "workers", ["oops"] * 25)
    form = reader.get(f"/ask?{MAIL}&do=redrive&which=match").forms["do"]

    assert "10 queued for retry" in reader.send(form, ("limit", "10")).text
    assert "15 queued for retry" in reader.send(form).text


def test_a_pause_or_resume_that_changes_nothing_is_no_success(reader):
    def colour(do):
        form = reader.get(f"/ask?{MAIL}&do={do}").forms["do"]
        return reader.send(form).note_colour

    colours = [colour(do) for do in ("resume", "pause", "pause", "resume")]

    assert colours == ["warn", "succeeded", "warn", "succeeded"]


def test_a_refused_form_may_be_sent_again(reader, redis):
    form = reader.get("/cron-run?key=mail&name=night").forms["cron-run"]
    redis.config_set("maxmemory", 1)
    try:
        refused = reader.send(form)
    finally:
        redis.config_set("maxmemory", 0)

    assert "The server's memory is full" in refused.text
    assert (refused.note_colour, reader.send(form).note_colour) == (
        "alarm",
        "succeeded",
    )
    assert redis.xlen("mail") == 1


def test_no_change_that_came_too_late_has_the_colour_of_a_success(reader, redis):
    forms = confirmations(reader, redis)
    for route in "key", "job", "do":
        reader.send(forms[route])
    redis.execute_command("XCRON DEL mail night")

    for route in "key", "job", "do", "cron-run":
        assert reader.send_from_another_tab(forms[route]).note_colour == "warn", route
    assert reader.send(forms["bulk"]).note_colour == "warn"


@pytest.mark.slow
def test_a_form_says_that_nothing_was_changed_while_the_server_is_down(tmp_path):
    with ServerProcess.start(tmp_path) as server, Reader(server.url) as reader:
        with Redis(HOST, server.port) as redis:
            create(redis)
            forms = confirmations(reader, redis)
        server.terminate()

        for route, form in forms.items():
            answer = reader.send(form)
            assert answer.status == 503, route
            assert re.search("Nothing was (changed|enqueued)", answer.text), route
            assert "Retrying" not in answer.text
            assert "data-every" not in answer.html
        assert inputs(reader.send(forms["enqueue"])) == {"task": "send"}


def test_an_unknown_outcome_stays_on_the_page_and_is_not_sent_again(
    reader, redis, monkeypatch
):
    form = reader.get("/cron-run?key=mail&name=night").forms["cron-run"]
    ask, is_down = Backend.ask, False

    async def lose_the_server(backend, *words, **options):
        nonlocal is_down
        if not is_down:
            reply = await ask(backend, *words, **options)
            is_down = words[:2] == ("XCRON", "RUN")
        if is_down:
            raise Unreachable
        return reply

    with monkeypatch.context() as outage:
        outage.setattr(Backend, "ask", lose_the_server)
        path = reader.send(form).path
        began_s = responses.seconds()
        for later_s in 50, 100, 150:
            outage.setattr(responses, "seconds", lambda at=began_s + later_s: at)
            assert "The outcome is unknown" in reader.get(path).text

    assert "The outcome is unknown" in reader.send(form).text
    assert redis.xlen("mail") == 1


@pytest.mark.parametrize("delay", ["0", "+600000"])
@pytest.mark.parametrize("has_group", [True, False])
def test_a_duplicate_is_not_reported_as_enqueued(reader, redis, delay, has_group):
    if not has_group:
        redis.xgroup_destroy("mail", "workers")

    def enqueue(task):
        fields = f"run_after={delay}\nunique=u1"
        question = ask_to_enqueue(reader, "key=mail", task=task, fields=fields)
        return reader.send(question.forms["enqueue"])

    (id_,) = re.findall(r"Enqueued (\d+-\d+)", enqueue("first").text)
    second = enqueue("second")

    assert f"Nothing was added. Job {id_} has this unique value" in second.text
    assert (f"Enqueued {id_}" in second.text, second.note_colour) == (False, "warn")
    holder = reader.get(second.links["Show that job"])
    assert (holder.status, "first" in holder.text) == (200, True)


def test_spaces_around_the_equals_sign_do_not_count(reader, redis):
    fields = " run_after = +600000 \r\n  \r\nkey= a = b"
    reader.send(ask_to_enqueue(reader, task="send", fields=fields).forms["enqueue"])

    (call,) = reader.get(f"/jobs?{MAIL}&state=scheduled&typed_key=a+%3D+b").calls
    assert (call.startswith("send"), redis.xlen("mail")) == (True, 0)


@pytest.mark.parametrize("line", ["run_after=tomorrow", "args=[oops", "priority=high"])
def test_a_wrong_value_does_not_pass_the_form(reader, line):
    page = ask_to_enqueue(reader, task="send", fields=line)

    assert f"Check the job: {line.partition('=')[0]} must be" in page.text
    assert (page.status, inputs(page)) == (400, {"task": "send", "fields": line})


def test_a_delay_that_the_queue_would_ignore_does_not_pass_the_form(reader, redis):
    redis.xgroup_create("plain", "workers", mkstream=True)

    page = ask_to_enqueue(reader, "key=plain", task="send", fields="run_after=+600000")

    assert (page.status, "this queue ignores run_after" in page.text) == (400, True)


def test_back_and_a_refusal_keep_the_input(reader, redis):
    redis.xadd("mail", {"task": "send"})
    redis.execute_command("XCFGSET mail MAX-BACKLOG 1")
    form = ask_to_enqueue(reader, **TYPED).forms["enqueue"]

    assert inputs(reader.send(form, ("edit", "1"))) == TYPED
    refused = reader.send(form)
    assert "Nothing was enqueued" in refused.text
    assert "MAX-BACKLOG" in refused.text
    assert (inputs(refused), refused.note_colour) == (TYPED, "alarm")


def test_the_largest_job_fits_into_its_confirmation(reader, redis):
    args = '["' + "é" * 8180 + '"]'

    reader.send(ask_to_enqueue(reader, task="send", args=args).forms["enqueue"])

    ((_, fields),) = redis.xrange("mail")
    assert fields[b"args"] == args.encode()


def test_a_queues_pause_names_the_queue(reader):
    assert reader.get(f"/ask?{MAIL}&do=pause").heading == "Pause mail?"


@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ("DUE-FIELD run_after UNIQUE-FIELD unique", ["once"]),
        ("DUE-FIELD at UNIQUE-FIELD once", ["run_after", "unique"]),
        ("MAX-BACKLOG 9", ["run_after", "unique", "once"]),
    ],
)
def test_the_confirmation_names_the_fields_that_do_nothing(
    reader, redis, settings, named
):
    redis.xgroup_create("plain", "readers", mkstream=True)
    redis.execute_command(f"XCFGSET plain {settings}")

    def warned(fields):
        page = ask_to_enqueue(reader, "key=plain", fields=fields)
        assert page.heading == "Enqueue this job?"
        return re.findall(r"(\w+) (?:delays nothing|prevents no duplicate)", page.text)

    assert warned("run_after=+60000\nunique=a\nonce=b") == named
    assert warned("to=ann\nrun_after=\nunique=\nonce=") == []
