"""A cancel names the other groups that would lose jobs, and --yes refuses it."""

import json
import random
import re
from urllib.parse import urlencode

import pytest

from felixresp.tools.queries.bulk import other_groups
from tests.tools.jobs.conftest import HOUR_MS
from tests.tools.jobs.failures import KEYS, add, counts, create, fail
from tests.tools.web.reader import Reader

pytestmark = pytest.mark.slow(everywhere=True)

CANCEL = "jobs cancel shop workers"
FAILURES = {
    "retrying": ("FAIL", "DELAY", HOUR_MS),
    "suspended": ("SILENT", "SUSPEND", "DELAY", HOUR_MS),
    "dead": ("FATAL",),
    "waiting again": ("SILENT",),
}


def deliver_to_billing(redis, key):
    redis.xgroup_create(key, "billing", 0)
    for name in "max-in-flight", "visibility-timeout-ms":
        redis.execute_command("XGROUP", "CONFIG", "SET", key, "billing", name, HOUR_MS)
    while redis.xreadgroup("billing", "w2", {key: ">"}, count=1000):
        pass


def settle(redis, key, state, *ids):
    if state == "finished":
        redis.xack(key, "billing", *ids)
    elif state != "running":
        mode, *options = FAILURES[state]
        which = "IDS", len(ids), *ids
        redis.execute_command("XNACK", key, "billing", mode, *which, *options)


def losses(call, selection):
    result = json.loads(call(f"{CANCEL} {selection} --dry-run --json"))
    return {
        row["group"]: (row["unfinished"], row["dead"])
        for row in result.get("other_groups", ())
    }


@pytest.mark.parametrize("state", ["waiting", "running", *FAILURES])
def test_yes_needs_the_flag_if_another_group_loses_jobs(redis, call, state):
    create(redis)
    ids = [fail(redis, key, "send", 3, "down") for key in KEYS]
    if state == "waiting":
        redis.xgroup_create(KEYS[2], "billing", 0)
    else:
        deliver_to_billing(redis, KEYS[2])
        settle(redis, KEYS[2], state, *ids[2])
    lost = "3 dead letters" if state == "dead" else "3 unfinished jobs"

    dry_run = call(f"{CANCEL} --all --dry-run")
    question = call(f"{CANCEL} --all", typed="n\n", status=1)
    refusal = call(f"{CANCEL} --all --yes", status=1)

    for text in dry_run, question, refusal:
        assert f"billing would lose {lost}." in text
    assert "--for-all-groups" in refusal
    assert counts(redis, "delayed") == [3] * 4
    assert "12 jobs cancelled." in call(f"{CANCEL} --all --yes --for-all-groups")


def test_an_answer_needs_no_flag(redis, call):
    create(redis, ["shop"])
    fail(redis, "shop", "send", 3, "down")
    redis.xgroup_create("shop", "billing", 0)

    assert "3 jobs cancelled." in call(f"{CANCEL} --all", typed="y\n")


def test_groups_that_need_only_other_jobs_are_no_obstacle(redis, call):
    create(redis)
    ids = fail(redis, KEYS[0], "send", 3, "down")
    fail(redis, KEYS[0], "digest", 3, "down")
    deliver_to_billing(redis, KEYS[0])
    settle(redis, KEYS[0], "finished", *ids)
    redis.xgroup_create(KEYS[0], "late", "$")
    # Another partition has a different job with the same ID.
    redis.xadd(KEYS[1], {"task": "digest"}, id=ids[0])
    redis.xgroup_create(KEYS[1], "billing", 0)

    assert "would lose" not in call(f"{CANCEL} --task send --dry-run")
    assert "3 jobs cancelled." in call(f"{CANCEL} --task send --yes")


def test_each_of_many_groups_loses_a_scheduled_job(redis, call):
    create(redis, ["shop"])
    add(redis, "shop", "digest", 2, run_after=f"+{HOUR_MS}")
    groups = [f"x{number:02}" for number in range(30)]
    for group in groups:
        redis.xgroup_create("shop", group, "$")

    assert losses(call, "--all --state scheduled") == dict.fromkeys(groups, (2, 0))
    assert "10 more groups" in call(f"{CANCEL} --all --state scheduled --dry-run")


@pytest.mark.parametrize("selected_share", [0.01, 0.5])
def test_the_counts_are_exact_over_many_batches(redis, call, selected_share):
    dice, states = random.Random(1), ["finished", "running", "retrying", "dead"]
    jobs = [
        ("send" if dice.random() < selected_share else "digest", dice.choice(states))
        for _ in range(1500)
    ]
    create(redis, ["shop"])
    ids = [redis.xadd("shop", {"task": task}) for task, _ in jobs]
    deliver_to_billing(redis, "shop")
    for state in states:
        chosen = (id_ for id_, job in zip(ids, jobs, strict=True) if job[1] == state)
        settle(redis, "shop", state, *chosen)

    unfinished = jobs.count(("send", "running")) + jobs.count(("send", "retrying"))
    expected = {"billing": (unfinished, jobs.count(("send", "dead")))}
    assert losses(call, "--task send --state waiting") == expected


def test_the_backlog_of_another_group_is_not_read(redis, call, monkeypatch):
    create(redis, ["shop"])
    for _ in range(2):
        add(redis, "shop", "digest", 3000)
        add(redis, "shop", "send", 1)
    redis.xgroup_create("shop", "billing", 0)
    pages, scan_page = [], other_groups.scan_page

    def counted_page(key, group, state, *rest):
        pages.append(state)
        return scan_page(key, group, state, *rest)

    monkeypatch.setattr(other_groups, "scan_page", counted_page)

    assert losses(call, "--task send --state waiting") == {"billing": (2, 0)}
    assert pages.count("waiting") == 2


def test_the_dashboard_names_the_group(redis, reader):
    create(redis)
    for key in KEYS:
        fail(redis, key, "send", 3, "down")
        redis.xgroup_create(key, "billing", 0)
    page = reader.get("/jobs?key=shop&group=workers&state=retrying")
    ticked = [
        ("job", row) for row in re.findall(r'name="job" value="(.+?)"', page.html)
    ]

    def question(do, *selection):
        return reader.send(page.forms["select"], ("do", do), *selection).text

    assert "billing would lose 12 unfinished" in question("cancel", ("which", "match"))
    assert "billing would lose 11 unfinished" in question("cancel", *ticked[:0:-1])
    assert "would lose" not in question("run", *ticked)


def test_a_group_that_the_user_may_not_see_counts(redis, call, server):
    create(redis)
    fail(redis, KEYS[2], "send", 3, "down")
    rules = "on", ">secret", "~*", "+@all", "group:*/workers"
    redis.execute_command("ACL SETUSER", "team", "reset", *rules)
    cancel = f"{CANCEL} --all --url {server.url.replace('//', '//team:secret@')}"
    assert "Other groups" not in call(f"{cancel} --dry-run")
    redis.xgroup_create(KEYS[2], "billing", 0)

    assert "billing may lose 3 jobs" in call(f"{cancel} --yes", status=1)
    assert "3 jobs cancelled." in call(f"{cancel} --yes --for-all-groups")


@pytest.mark.parametrize(
    ("limit", "warning"),
    [
        ("group:*/workers", "billing may lose 3 jobs"),
        ("-xinfo", "billing would lose 3 unfinished"),
    ],
)
def test_the_dashboard_names_the_group_to_a_limited_user(redis, server, limit, warning):
    create(redis)
    fail(redis, KEYS[2], "send", 3, "down")
    redis.xgroup_create(KEYS[2], "billing", 0)
    rules = "on", ">secret", "~*", "+@all", limit
    redis.execute_command("ACL SETUSER", "team", "reset", *rules)

    with Reader(server.url, requires_sign_in=True) as reader:
        reader.sign_in("team", "secret")
        page = reader.get("/jobs?key=shop&group=workers&state=retrying")
        question = reader.send(
            page.forms["select"], ("do", "cancel"), ("which", "match")
        )

    assert warning in question.text


def one_job(redis, state):
    """Add a job that has this state in the group workers, and return its ID."""
    create(redis)
    if state == "retrying":
        return fail(redis, KEYS[2], "send", 1, "down")[0]
    due = {"run_after": f"+{HOUR_MS}"} if state == "scheduled" else {}
    id_ = redis.xadd(KEYS[2], {"task": "send", **due})
    if state == "running":
        redis.xreadgroup("workers", "w1", {KEYS[2]: ">"})
    return id_


@pytest.mark.parametrize("kill", ["", "--kill"])
@pytest.mark.parametrize("state", ["waiting", "scheduled", "retrying", "running"])
def test_a_cancel_by_id_needs_the_flag_too(redis, call, state, kill):
    id_ = one_job(redis, state)
    redis.xgroup_create(KEYS[2], "billing", 0)
    cancel = f"{CANCEL} {id_} {kill}"

    dry_run = call(f"{cancel} --dry-run")
    question = call(cancel, typed="n\n", status=1)
    refusal = call(f"{cancel} --yes", status=1)

    for text in dry_run, question, refusal:
        assert "billing would lose 1 unfinished job." in text
    assert "--for-all-groups" in refusal
    assert losses(call, f"{id_} {kill}") == {"billing": (1, 0)}
    # A plain consumer cannot kill its code, and the command reports that by its status.
    status = int(bool(kill) and state == "running")
    call(f"{cancel} --yes --for-all-groups", status=status)
    assert not redis.execute_command("XJOB", "GET", KEYS[2], "billing", id_)


def test_a_cancel_by_id_needs_no_flag_once_the_others_have_finished(redis, call):
    id_ = one_job(redis, "retrying")
    deliver_to_billing(redis, KEYS[2])
    settle(redis, KEYS[2], "finished", id_)

    assert "Other groups" not in call(f"{CANCEL} {id_} --dry-run")
    assert "cancelled" in call(f"{CANCEL} {id_} --yes")


@pytest.mark.parametrize("do", ["cancel", "kill", "run", "dead-letter"])
def test_the_dashboard_names_the_group_that_would_lose_one_job(redis, reader, do):
    id_ = one_job(redis, "retrying")
    deliver_to_billing(redis, KEYS[2])
    settle(redis, KEYS[2], "dead", id_)
    query = urlencode({"do": do, "key": KEYS[2], "group": "workers", "id": id_})

    question = reader.get(f"/job?{query}").text

    assert "this job" in question
    is_named = "billing would lose 1 dead letter." in question
    assert is_named == (do in ("cancel", "kill"))
