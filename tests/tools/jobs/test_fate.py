"""An answer about a job that is in the history says that it has succeeded."""

import json
import re

import pytest

from felixresp.cli.subcommands import SUBCOMMANDS
from felixresp.job_format import result_key
from tests.tools.jobs.test_succeeded import PARTITIONS, create, succeed

pytestmark = pytest.mark.slow(everywhere=True)

WHEN = re.compile(r"succeeded at [-0-9: ]+ UTC")


@pytest.fixture(autouse=True)
def _queue(redis):
    create(redis, "mail")


def is_told(text):
    return bool(WHEN.search(text)) and not re.search(r"\bmay\b", text)


@pytest.mark.parametrize("key", ["mail", PARTITIONS[1]])
@pytest.mark.parametrize("stays", [False, True])
def test_each_command_says_when_and_keeps_its_status(redis, call, key, stays):
    create(redis, *(PARTITIONS if key != "mail" else ()))
    entry = succeed(redis, key, stays=stays)
    changes = "run", "retry", "cancel", "cancel --kill", "dead-letter"

    for id_ in ("own", entry):
        for line in (
            *(f"jobs {one}" for one in changes),
            "dead redrive",
            "dead discard",
        ):
            assert is_told(call(f"{line} mail {id_} --yes", status=1)), line
        has_story = stays or (id_, key) == (entry, "mail")
        for line in ("explain", "dead show"):
            assert is_told(call(f"{line} mail {id_}", status=0 if has_story else 1))


def test_an_own_id_may_be_a_number(redis, call):
    entry = succeed(redis, id="17")

    assert call("explain mail 17").startswith(f"Succeeded  {entry}")


def test_a_record_is_not_taken_for_a_later_job_with_its_id(redis, call):
    succeed(redis)
    entry = redis.xadd("mail", {"task": "send", "id": "own"})
    assert not WHEN.search(call("dead redrive mail own --yes", status=1))

    redis.xdel("mail", entry)
    redis.set(result_key("mail", "own"), '{"status":"CANCELLED","error":null}')
    for line in ("explain mail own", "jobs retry mail own --yes"):
        assert not WHEN.search(call(line, status=1))


def test_notes_stay_out_of_the_output(server, redis, capsys):
    entry = succeed(redis)
    redis.xadd("mail", {"task": "remind", "args": '["ann"]'})

    def run(line):
        name, *words = line.split()
        assert SUBCOMMANDS[name].load().run([*words, "--url", server.url]) == 0
        return capsys.readouterr()

    out, err = run(f"explain mail {entry} --json")
    assert (json.loads(out)["story"]["id"], is_told(err)) == (entry, True)
    for flags in ("--text ann", "--text ann --json", "--task remind"):
        out, err = run(f"jobs list mail {flags}")
        assert ("remind" in out, "ucceeded" in out) == (True, False)
        assert "not searched: felixresp jobs list mail workers --state succeeded" in err
    assert run("jobs list mail --text ann --state waiting").err == ""


def test_the_dashboard_says_why_it_has_changed_nothing(redis, reader):
    entry = succeed(redis)
    job = f"key=mail&group=workers&id={entry}"
    paths = f"/job?do=run&{job}", f"/ask?do=give-up&{job}", f"/ask?do=redrive&{job}"

    for path in paths:
        text = reader.get(path).text
        assert re.search(f"Nothing was changed. The job {WHEN.pattern}", text), path


@pytest.mark.parametrize("do", ["give-up", "redrive"])
def test_a_job_may_succeed_while_the_question_is_open(redis, reader, do):
    entry = redis.xadd("mail", {"task": "send"})
    redis.execute_command("XPOLL mail workers w")
    if do == "redrive":
        redis.execute_command("XNACK mail workers FATAL IDS 1", entry)
    form = reader.get(f"/ask?do={do}&key=mail&group=workers&id={entry}").forms["do"]
    redis.execute_command("XDLQ REDRIVE mail workers", entry)
    redis.execute_command("XPOLL mail workers w")
    history = "{mail}:felixresp-history"
    redis.execute_command("XJOB FINISH mail workers", history, 9, entry, "", "")

    text = reader.send(form).text

    assert re.search(f"Nothing was changed. The job {WHEN.pattern}", text)
