"""Dead letters are named and filtered as other jobs are, and no slip takes more."""

import json
import re
import shlex
from urllib.parse import urlencode

import pytest

pytestmark = pytest.mark.slow(everywhere=True)

TRACE = 'Traceback (most recent call last):\n  File "/srv/acme/a.py"\nOSError: down'
ALL = ["1-0", "2-0", "3-0", "4-0", "5-0", "6-0"]


@pytest.fixture(params=["mail", "mail:{1}"])
def dead(request, redis):
    """Fill a stream of the queue; return a function that lists its dead letters."""
    ask, key = redis.execute_command, request.param
    for each in (key, "mail:{0}"):
        redis.xgroup_create(each, "workers", 0, mkstream=True)
    for n, own in enumerate(["own-1", "own-2", "own-3", "481207", "ann@shop"], 1):
        args = '["acme"]' if n < 3 else '["other"]'
        redis.xadd(key, {"task": "send", "id": own, "args": args}, id=n)
    redis.xadd(key, {"plain": "yes"}, id=6)
    redis.xreadgroup("workers", "w", {key: ">"})
    ask("XNACK", key, "workers", "FATAL", "IDS", 5, *ALL[:5], "REASON", TRACE)
    ask("XNACK", key, "workers", "FATAL", "IDS", 1, ALL[5])
    return lambda: [row[1] for row in ask("XDLQ", "LIST", key, "workers")]


@pytest.mark.parametrize(
    ("id_", "entry"),
    [
        ("own-2", "2-0"),
        ("481207", "4-0"),
        ("ann@shop", "5-0"),
        ("3-0", "3-0"),
        ("3", "3-0"),
    ],
)
def test_every_command_takes_every_id_without_a_group(call, reader, dead, id_, entry):
    for command in ("dead show mail", "explain mail", "explain mail workers"):
        assert json.loads(call(command, id_, "--json"))["letter"]["id"] == entry
    assert "send(" in call("dead discard mail --dry-run", id_)
    question = reader.get(f"/ask?do=discard&key=mail&id={id_}")
    assert dict(question.forms["do"].fields)["id"].startswith(entry)
    assert 'Jobs send "' in question.text
    assert call("dead redrive mail", id_, entry, "--yes") == "1 redriven.\n"
    assert set(ALL) - set(dead()) == {entry}


@pytest.mark.slow
def test_a_slip_on_the_command_line_changes_nothing(call, dead):
    slips = {
        "wrokers --all": "no group wrokers; it has workers",
        "wrokers --task send": "no group wrokers",
        "wrokers 1-0": "no dead letter wrokers",
        "77 1-0": "no dead letter 77",
        "'' --all": "no group with an empty name",
        "own-1 --all": "no group own-1",
        "own-1 own": "no dead letter own",
        "''": "ID is empty",
        "workers 1-0 ''": "ID is empty",
        "workers": "in one way",
    }
    for words, cause in slips.items():
        for do in ("redrive", "discard"):
            assert cause in call(f"dead {do} mail --yes", *shlex.split(words), status=1)
    with pytest.raises(SystemExit):
        call("dead discard mail --since 0s --yes")
    assert dead() == ALL


def test_one_of_several_groups_must_be_named(call, reader, redis, dead):
    redis.xgroup_create("mail:{0}", "audit", 0)
    for words in ("--all", "own-1"):
        assert "audit" in call("dead discard mail --yes", words, status=1)
    assert reader.get("/ask?do=discard&key=mail&id=own-1").status == 400
    assert dead() == ALL


def test_a_slip_in_a_form_changes_nothing(reader, dead):
    form = reader.get("/ask?do=discard&key=mail").forms["do"]
    names = "id", "text", "task", "pattern", "reason", "contains", "exactly", "cause"
    for slip in [*((name, "") for name in names), ("age", "2h"), ("since", "today")]:
        assert "Nothing was changed" in reader.send(form, slip).text, slip
    assert dead() == ALL


@pytest.mark.slow
@pytest.mark.parametrize("way", ["command", "page"])
@pytest.mark.parametrize(
    "case",
    [
        ("--text acme", "text=acme", ALL[:2], 'args: ["'),
        ("--reason-contains acme", "contains=acme", ALL[:5], "reason: …"),
        ("--task send", "task=send", ALL[:5], "send("),
        ("--no-task", "task=", ALL[5:], "plain"),
        ("--no-reason", "pattern=", ALL[5:], "plain"),
    ],
)
def test_a_filter_changes_what_it_lists(call, reader, dead, way, case):
    flags, query, expected, mark = case
    if way == "command":
        listing = call(f"dead list mail {flags}")
        question = call(f"dead discard mail {flags} --dry-run")
        call(f"dead discard mail {flags} --yes")
    else:
        page = reader.get(f"/dead?key=mail&{query}")
        while "match so far" in page.text:
            page = reader.get(page.path)
        fields = [*page.forms["ask"].fields, ("which", "match"), ("do", "discard")]
        asked = reader.get(f"/ask?{urlencode(fields)}")
        reader.send(asked.forms["do"])
        found = re.findall("Found in (.*?) Retry…", page.text)
        listing = " ".join((*page.entries, *page.calls, *found))
        question = asked.text.replace('send "', 'send("')
    assert [id_ for id_ in ALL if id_ in listing.split()] == expected
    assert [id_ for id_ in ALL if id_ not in dead()] == expected
    assert listing.count(mark) == len(expected)
    assert question.count(mark) == min(len(expected), 3)


@pytest.mark.usefixtures("dead")
def test_a_list_tells_what_it_leaves_out(call):
    hint = call("dead list mail --text /srv/").partition("reason: felixresp")[2]
    assert call(hint).startswith("5 dead letters")
    assert "--all lists every match" in call("dead list mail --task send --count 2")


def test_an_entry_id_wins_over_an_own_id(call, redis):
    redis.xgroup_create("mail", "workers", 0, mkstream=True)
    redis.xadd("mail", {"id": "2-0"}, id=1)
    redis.xadd("mail", {"id": "other"}, id=2)
    redis.xreadgroup("workers", "w", {"mail": ">"})
    redis.execute_command("XNACK", "mail", "workers", "FATAL", "IDS", 1, "1-0")
    assert call("dead discard mail workers 2-0 --yes", status=1).startswith(
        "0 discarded."
    )


def test_a_scheduled_job_without_a_group_is_explained_by_its_own_id(call, redis, mail):
    redis.xgroup_destroy("mail", "workers")
    assert mail["scheduled"] in call("explain mail own-scheduled")


@pytest.mark.parametrize("name", ["text", "task", "reason", "until", "job_key"])
def test_the_page_refuses_a_repeated_filter(reader, dead, name):
    refused = reader.get(f"/ask?do=discard&key=mail&which=match&{name}=1&{name}=2")

    assert refused.status == 400
    assert "A filter is empty or not valid" in refused.text
    assert dead() == ALL


def test_a_time_before_1970_is_not_an_age(call, dead):
    call("dead discard mail --until 1969-12-31T23:59:59.999 --yes")

    assert dead() == ALL
