"""Every search finds a text whether or not its producer has escaped it in JSON."""

import json
from urllib.parse import quote

import pytest

NAME = "José😀"


@pytest.fixture(autouse=True)
def jobs(redis):
    """Each task has a dead, a succeeded, a waiting and a scheduled job, and cron."""
    ask = redis.execute_command
    ask("XGROUP CREATE", "mail", "workers", 0, "MKSTREAM")
    ask("XCFGSET", "mail", "DUE-FIELD", "run_after", "RETENTION", "QUEUE")
    calls = {
        "escaped": json.dumps([NAME]),
        "plain": json.dumps([NAME], ensure_ascii=False),
        "other": json.dumps(["Josè😀"]),
    }
    for task, args in calls.items():
        dead, done = (redis.xadd("mail", {"task": task, "args": args}) for _ in "12")
        ask("XPOLL", "mail", "workers", "w", "COUNT", 2)
        ask("XNACK", "mail", "workers", "FATAL", "IDS", 1, dead)
        history = "{mail}:felixresp-history"
        ask("XJOB", "FINISH", "mail", "workers", history, 9, done, "", "")
    for task, args in calls.items():
        redis.xadd("mail", {"task": task, "args": args})
        redis.xadd("mail", {"task": task, "args": args, "run_after": "+3600000"})
        fields = "task", task, "args", args
        ask("XCRON", "SET", "mail", task, "@yearly", "FIELDS", *fields)


@pytest.mark.parametrize(
    ("line", "each"),
    [
        ("find", 4),
        ("jobs list mail --state waiting", 1),
        ("jobs list mail --state scheduled", 1),
        ("jobs list mail --state succeeded", 1),
        ("dead list mail --all", 1),
        ("cron", 1),
    ],
)
def test_the_command_line_finds_both(call, line, each):
    found = call(f"{line} --json --text {NAME}")

    counts = [
        found.count(f'"task", "{task}"') for task in ("escaped", "plain", "other")
    ]
    assert counts == [each, each, 0]


@pytest.mark.parametrize(
    "path", ["search?q=", "jobs?key=mail&q=", "dead?key=mail&text=", "cron?q="]
)
def test_the_dashboard_finds_both(reader, path):
    page = reader.get(f"/{path}{quote(NAME)}")

    assert {call.partition("(")[0] for call in page.calls} == {"escaped", "plain"}
    assert "a long field" not in page.text


def test_the_escaped_spelling_still_finds_its_own_jobs(call):
    found = call("find --json --text", r"Jos\u00e9")

    assert [found.count(f'"task", "{task}"') for task in ("escaped", "plain")] == [4, 0]


def test_a_change_takes_what_was_listed(call):
    call(f"dead discard mail --text {NAME} --yes")

    (left,) = call("dead list mail --all --json").splitlines()
    assert "other" in left


def test_the_server_finds_both_spellings_of_the_last_text(redis):
    def count(*options):
        return len(redis.execute_command("XDLQ", "LIST", "mail", "workers", *options))

    assert count("TEXT", "José") == count("TEXT", "other", "TEXT", "José") == 2
    assert count("TEXT", "Jos\\u00e9", "TEXT", "José") == 2
    assert count("TEXT", "Jos\\u00e9", "TEXT", "José", "TEXT", "other") == 1
    assert count("TEXT", "other", "TEXT", b"\xff") == 0
