"""The list of cron schedules, and "run now"."""

import json

import pytest

from felixresp.cli.reports import cron as command
from felixresp.tools.web.pages import cron
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def schedules(redis):
    for key, name, task in (
        ("mail:{3}", "task:shop.digest @yearly UTC", "shop.digest"),
        ("reports", "<b>a", "shop.report"),
        ("reports", "b", "shop.report"),
    ):
        fields = "task", task, "id_prefix", "p-"
        redis.execute_command("XCRON", "SET", key, name, "@yearly", "FIELDS", *fields)


def test_all_schedules_are_listed_in_pages(reader, call, monkeypatch):
    monkeypatch.setattr(cron, "ROWS", 2)
    monkeypatch.setattr(command, "_PAGE", 2)
    page = reader.get("/cron")

    assert page.heading == "3 cron schedules"
    assert "shop.digest mail @yearly UTC None known" in page.text
    assert "shop.report Name: <b>a" in page.text
    assert "Actions shop.report Name: b " in reader.get(page.links["Next page"]).text
    assert reader.get("/cron?q=digest").heading == "1 cron schedule matches"
    assert len(call("cron").splitlines()) == 4


def test_run_now_asks_first_and_links_to_the_job(reader, redis):
    question = reader.get(reader.get("/cron").links["Run now…"])
    assert redis.xlen("mail:{3}") == 0

    done = reader.send(question.forms["cron-run"])

    ((id_, _),) = redis.xrange("mail:{3}")
    assert f"The job was enqueued. p-{id_}" in done.text
    (last_run,) = {to for to in done.links.values() if to.startswith("/search")}
    assert reader.get(last_run).heading == "Found 1 job"
    redis.delete("mail:{3}")
    assert (
        "has been deleted"
        in reader.send_from_another_tab(question.forms["cron-run"]).text
    )


def test_the_command_takes_a_queue_and_a_task(call, redis):
    assert "Nothing was changed" in call(
        "cron run mail shop.digest", typed="n\n", status=1
    )
    assert "name one of" in call("cron run reports shop.report --yes", status=1)
    assert "has no cron schedule" in call("cron run mail b --yes", status=1)

    done = json.loads(call("cron run mail shop.digest --yes --json"))

    assert [id_ for id_, _ in redis.xrange("mail:{3}")] == [done["id"]]
    assert json.loads(call("cron --text digest --json"))["last_id"] == done["id"]
    assert "shop.digest()" in call(f"find {done['job_id']}")


def test_a_reader_cannot_run_one(reader, redis):
    link = reader.get("/cron").links["Run now…"]
    form = reader.get(link).forms["cron-run"]
    redis.execute_command("ACL SETUSER look reset on >pw ~* +@read")
    token = dict(reader.sign_in("look", "pw").forms["sign-out"].fields)["token"]

    assert "Run now…" not in reader.get("/cron").links
    assert reader.get(link).status == 403
    assert "lacks the permission" in reader.send(form, ("token", token)).text
    assert redis.xlen("mail:{3}") == 0


def test_a_last_run_that_died_is_shown_with_its_reason(reader, call, redis):
    ask, said = redis.execute_command, "Last run died: OSError: <b>down"
    ask("XGROUP CREATE", "reports", "g", 0)
    id_ = ask("XCRON", "RUN", "reports", "b")
    ask("XPOLL", "reports", "g", "w")
    ask("XNACK", "reports", "g", "FATAL", "IDS", 1, id_, "REASON", "OSError: <b>down")
    page, printed = reader.get("/cron"), call("cron")

    assert "3 cron schedules 1 last run died" in page.text
    assert "OSError" in reader.get(page.links[said]).text
    assert (printed.count("Died: "), printed.count(said)) == (1, 1)
    assert "OSError" in call(printed.partition("Details: felixresp ")[2])
    ask("XDLQ", "REDRIVE", "reports", "g", "ALL")
    assert "died" not in call("cron") + reader.get("/cron").text


@pytest.mark.slow
def test_a_skipped_run_is_shown_as_skipped(reader, call, redis):
    ask = redis.execute_command
    ask("XCRON", "SET", "sync", "each", "* * * * * *", "FIELDS", "unique", "same")
    ask("XCFGSET", "sync", "UNIQUE-FIELD", "unique")

    until(lambda: ", skipped " in call("cron sync"))

    assert json.loads(call("cron sync --json"))["last_outcome"] == "skipped"
    page = reader.get("/cron?q=sync")
    assert "UTC skipped " in page.text
    assert not any(to.startswith("/search") for to in page.links.values())
