"""``felixresp jobs``, ``pause`` and ``resume``, and how commands take their server."""

import json
from datetime import timedelta

import pytest

from felixresp.cli import web
from felixresp.cli.admin.dead import command as dead
from felixresp.cli.server_argument import parse_with_server
from felixresp.job_format import CELERY_FOLLOW_MAX_MS
from felixresp.tasks import App, JobCancelled
from felixresp.tools.queries.new_job import new_fields
from felixresp.tools.web import serving


def states(call, options=""):
    lines = call(f"jobs list mail --json {options}").splitlines()
    return {dict(job["fields"])["id"]: job["state"] for job in map(json.loads, lines)}


def test_jobs_are_listed_as_calls(call, mail):
    _, *rows = call("jobs list mail").splitlines()

    for row, state in zip(
        rows, ("running", "retrying", "waiting", "scheduled"), strict=True
    ):
        assert row.split()[:2] == [mail[state], state]
        assert f'send("<b>{state}")' in row
    assert rows[1].endswith("  OSError: down")


@pytest.mark.usefixtures("mail")
def test_a_search_covers_all_states_unless_one_is_named(call):
    assert states(call, "--text own-r") == {
        "own-retrying": "retrying",
        "own-running": "running",
    }
    assert list(states(call, "--text own --state scheduled")) == ["own-scheduled"]
    assert "There are more" in call("jobs list mail --text own --count 3")
    assert "There are more" not in call("jobs list mail --text own --count 4")


def test_a_job_is_found_by_its_whole_own_id(call, mail):
    for state, id_ in mail.items():
        assert json.loads(call(f"jobs show mail own-{state} --json"))["id"] == id_
    assert "OSError: down" in call("jobs show mail workers own-retrying")
    assert "has no job own" in call("jobs show mail own", status=1)


def test_a_stream_without_groups_shows_its_fields(call, redis):
    redis.xadd("events", {"kind": "\x1b[2J"}, id="1-0")
    assert "kind=\\x1b[2J" in call("jobs list events")
    assert "kind  \\x1b[2J" in call("jobs show events 1-0")
    assert "no group to pause" in call("pause events --yes", status=1)


@pytest.mark.parametrize(
    "line",
    [
        "jobs run mail own-scheduled",
        "jobs cancel mail own-waiting",
        "jobs enqueue mail send",
        "pause mail",
    ],
)
@pytest.mark.usefixtures("mail")
def test_a_change_asks_first(call, redis, line):
    def changeable():
        return states(call), redis.execute_command("XEXPLAIN", "mail", "workers")[8:10]

    before = changeable()
    assert "pass --yes" in call(line, status=1)
    assert "[y/N] Nothing was" in call(line, status=1, typed="n\n")
    assert changeable() == before
    call(line, typed="y\n")
    assert changeable() != before


def test_run_and_cancel_apply_to_their_states(call, mail):
    assert "is running. Only" in call("jobs run mail own-running --yes", status=1)
    assert "is waiting. Only" in call("jobs run mail own-waiting --yes", status=1)
    call(f"jobs run mail {mail['retrying']} --yes")
    call("jobs run mail own-scheduled --yes")
    call("jobs cancel mail own-waiting --yes")

    assert list(states(call, "--state waiting")) == ["own-retrying", "own-scheduled"]


def test_resume_undoes_pause(call, redis, mail):
    poll = "XPOLL", "mail", "workers", "w2"
    assert call("pause mail --yes") == "mail workers is paused.\n"
    assert not redis.execute_command(*poll)
    assert json.loads(call("resume mail workers --yes --json"))["paused"] is False
    assert redis.execute_command(*poll)[0][0] == mail["waiting"]


@pytest.mark.parametrize("queue", ["mail", "shop:{7}"])
@pytest.mark.usefixtures("redis")
def test_the_task_api_sees_a_cancellation(call, server, queue):
    @App(server.url).task(queue=queue)
    def send() -> None: ...

    job = send.using(run_after=timedelta(hours=1)).enqueue()
    call(f"jobs cancel {queue} {job.id} --yes")

    with pytest.raises(JobCancelled):
        job.result(timeout=30)


def test_a_cancelled_job_of_a_schedule_has_its_prefix_in_the_result(call, redis):
    redis.xgroup_create("mail", "workers", "0", mkstream=True)
    redis.xadd("mail", {"task": "send", "id_prefix": "ab-"}, id="1-0")

    call("jobs cancel mail 1-0 --yes")

    assert redis.exists("{mail}:result:ab-1-0")


@pytest.mark.usefixtures("mail")
def test_enqueue_stores_what_was_typed(call, redis):
    line = "jobs enqueue mail send --yes --json --field key=a=b --args [1.50]"
    added = json.loads(call(line))

    fields = {"task": "send", "id": added["job_id"], "args": "[1.50]", "key": "a=b"}
    assert redis.xrevrange("mail", count=1) == [(added["id"], fields)]


@pytest.mark.usefixtures("mail")
@pytest.mark.parametrize("delay", ["0", "+600000"])
def test_enqueue_says_that_a_duplicate_was_not_added(call, redis, delay):
    redis.execute_command("XCFGSET mail UNIQUE-FIELD unique")
    line = f"jobs enqueue mail send --field unique=u1 --field run_after={delay} --yes"
    first = json.loads(call(f"{line} --json"))

    assert first["added"]
    assert call(line).startswith(f"Nothing was added: job {first['id']} has this")
    assert json.loads(call(f"{line} --json")) == first | {"added": False}


def test_a_fields_name_has_no_spaces_around_it():
    with pytest.raises(ValueError, match="name=value"):
        new_fields(b"send", b"", b"", [b"run_after = +600000"], b"id")


def test_other_streams_take_any_value_under_a_tasks_field_names(call, redis):
    redis.xadd("events", {"kind": "ping"})

    call("jobs enqueue events --field args=[a --field priority=high --yes")

    ((_, fields),) = redis.xrevrange("events", count=1)
    assert fields == {"args": "[a", "priority": "high"}


@pytest.mark.parametrize(
    ("args", "error"),
    [
        ("mail send --args {}", "must be a JSON array"),
        ("mail send --kwargs {", "must be a JSON object: Expecting"),
        ("mail --field oops", "name=value"),
        ("mail send --field run_after=tomorrow", "run_after must be + and a delay"),
        ("mail --field run_after=1700000000", "run_after must be + and a delay"),
        ("mail send --field args=[oops", "args must be a JSON array"),
        ("mail send --field headers=[]", "headers must be a JSON object"),
        ("mail send --field priority=high", "priority must be a whole number"),
        ("mail", "name a task"),
        ("mial send", "there is no stream mial"),
    ],
)
@pytest.mark.usefixtures("mail")
def test_a_mistake_enqueues_nothing(call, redis, args, error):
    assert error in call(f"jobs enqueue {args} --yes", status=1)
    assert (redis.keys(), redis.xlen("mail")) == (["mail"], 3)


@pytest.mark.parametrize(
    "mark",
    [
        f"follow-max-ms {CELERY_FOLLOW_MAX_MS}",
        "claims-follow connection priority-field priority max-in-flight 2147483647",
    ],
)
def test_a_celery_queue_takes_only_celerys_messages(call, redis, mark):
    redis.xgroup_create("celery", "workers", mkstream=True)
    redis.execute_command(f"XGROUP CONFIG SET celery workers {mark}")

    for job in "shop.add", "--field kind=ping":
        assert "is a Celery queue" in call(f"jobs enqueue celery {job} --yes", status=1)
    assert redis.xlen("celery") == 0

    assert "Enqueued" in call("jobs enqueue celery --field message={} --yes")


@pytest.mark.parametrize(
    "line",
    [
        "queues",
        "explain mail",
        "dead list",
        "jobs list mail",
        "resume --yes mail",
        "ping",
    ],
)
@pytest.mark.usefixtures("mail")
def test_every_command_takes_its_server_in_three_ways(call, server, monkeypatch, line):
    call(line)
    monkeypatch.setenv("FELIXRESP_URL", "mistyped")
    call(line, status=1)
    call(line, server.url)
    call(line, "--url", server.url)


def test_backup_takes_its_server_from_the_variable(call, tmp_path):
    assert "wrote a backup" in call("backup", str(tmp_path / "all"))


@pytest.mark.parametrize(
    ("line", "url", "key", "text"),
    [
        ("redis://a mail", "redis://a", "mail", None),
        ("--json redis://a mail", "redis://a", "mail", None),
        ("mail --text redis://a", None, "mail", "redis://a"),
        ("redis://a --url unix:///b", "unix:///b", "redis://a", None),
    ],
)
def test_a_url_may_also_be_a_name_or_a_text(line, url, key, text):
    args = parse_with_server(dead._parsers()[1]["list"], line.split())
    assert (args.url, args.key, args.text) == (url, key, text)


@pytest.mark.parametrize(
    ("line", "url", "public"),
    [
        ("", "redis://ann@v:1?db=2&", None),
        ("--url redis://a", "redis://a", None),
        ("redis://a --url https://b/q", "redis://a", "https://b/q"),
        ("--url http://b --url unix:///a", "unix:///a", "http://b"),
    ],
)
def test_web_tells_its_two_urls_apart(monkeypatch, line, url, public):
    started = []
    monkeypatch.setenv("FELIXRESP_URL", "redis://ann:secret@v:1?db=2&password=secret")
    monkeypatch.setattr(serving, "run", lambda *args, **_: started.append(args))
    web.run(line.split())
    assert [(args[0], args[2]) for args in started] == [(url, public)]


def test_a_job_that_has_left_its_queue_may_have_succeeded(call, reader, redis, mail):
    id_ = mail["running"]
    redis.xack("mail", "workers", id_)
    redis.xdel("mail", id_)

    assert "succeeded" in call(f"explain mail {id_}")
    assert "succeeded" in reader.get(f"/entry?key=mail&group=workers&id={id_}").text


@pytest.mark.parametrize("is_copied", [False, True])
def test_the_oldest_job_may_lie_below_the_cursor(call, reader, redis, is_copied):
    for id_ in ("11-0", "22-0"):
        redis.xadd("mail", {"to": "ann"}, id=id_)
    if is_copied:
        redis.xgroup_create("mail", "g", "11-0")
        redis.xclaim("mail", "g", "gone", 0, ["11-0"], force=True)
    else:
        redis.xgroup_create("mail", "g", "0")
        redis.execute_command("XPOLL mail g w COUNT 1")
        redis.execute_command("XNACK mail g FATAL IDS 1 11-0")
        redis.execute_command("XDLQ REDRIVE mail g ALL")
    redis.execute_command("XPOLL mail g w")

    text = call("explain mail")

    assert "Oldest unfinished job: 11-0." in text
    assert ", except " in text
    assert "Oldest unfinished job: 11-0" in reader.get("/queue?key=mail").text
    position = json.loads(call("explain mail g --json"))["position"]
    assert position["waits_for"]["id"] == "11-0"


def test_a_search_without_a_match_shows_the_stored_form(call, reader, redis, mail):
    redis.execute_command("XNACK mail workers FATAL IDS 1", mail["running"])

    for command in (
        "jobs list",
        "jobs summary",
        "jobs cancel",
        "dead list",
        "dead discard",
        "cron list",
    ):
        assert '"order":17' in call(f"{command} mail --text order=1")
    for path in ("/jobs?key=mail&q=", "/dead?key=mail&text=", "/cron?q="):
        assert '"order":17' in reader.get(f"{path}order").text
    assert '"order":17' not in call("jobs list mail --text send")
    assert call("jobs list mail --text order=1 --json") == ""


@pytest.mark.usefixtures("mail")
def test_enqueue_names_the_fields_that_do_nothing(call, redis):
    line = "jobs enqueue mail send --field unique=a --field once=b --field run_after=+9"

    asked = call(line, typed="n\n", status=1)

    assert "unique prevents no duplicate" in asked
    assert "once prevents no duplicate" in asked
    assert "delays nothing" not in asked
    redis.execute_command("XCFGSET mail UNIQUE-FIELD unique")
    told = call(f"{line} --yes")
    assert ("unique prevents" in told, "once prevents" in told) == (False, True)
