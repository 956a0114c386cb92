"""The task users of docs/operate/acl.md can do their jobs, and nothing else."""

from __future__ import annotations

import ast
import importlib
import re
from datetime import timedelta

import pytest
import redis

from felixresp.tasks import JobCancelled, JobFailed
from felixresp.tasks.testing import InlineWorker
from tests.docs.support.rules import RULES, Rule, allowed, denied, printed, signed_in
from tests.support.repository import ROOT
from tests.support.waiting import WAIT_S
from tests.tasks.integrations import django_project
from tests.tasks.worker import permitted

pytestmark = pytest.mark.slow(everywhere=True)

APP = "tests.tasks.worker.permitted:app"
WORKER, PRODUCER, SENDER = (
    printed(f"task-{user}") for user in ("worker", "producer", "sender")
)
_WIDE = "+@consume +@write +@read +@transaction +xgroup|create +xgroup|config"
LAST_RELEASE = Rule("", "", f"~mail* ~{{mail}}:* {_WIDE}".split())
SEARCH = {"scan"}  # For a Celery queue of that name. The manual says that it is denied.
# Key puts these together at run time.
KEYS = {"xgroup|keys", "xgroup|pausekey", "xgroup|limitkey"}


@pytest.fixture
def admin(server, client):  # noqa: ARG001
    with redis.Redis.from_url(server.url, decode_responses=True, protocol=2) as one:
        yield one


@pytest.fixture(params=["1", "3"], ids=["one stream", "partitions"])
def shop(request, server, monkeypatch):
    """The application, with the user's URL."""
    monkeypatch.setenv("PARTITIONS", request.param)
    importlib.reload(permitted).app.url = signed_in(server.url)
    yield permitted
    permitted.app.close()


def serve(start, shop, *others):
    worker = start("--processes", "1", app=APP, url=shop.app.url)
    retried, dead = shop.send.using(key="a").enqueue(1), shop.send.enqueue(2)
    delayed = shop.remind.using(run_after=timedelta(milliseconds=1), unique="a")

    assert delayed.enqueue().result(WAIT_S) is True
    assert retried.result(WAIT_S) == 1
    with pytest.raises(JobFailed, match="ConnectionError"):
        dead.result(WAIT_S)
    for job in others:
        job.result(WAIT_S)
    assert worker.stop() == 0
    assert "permission" not in worker.log


@pytest.mark.slow
def test_a_worker_runs_jobs_and_schedules(start, admin, shop):
    WORKER.create(admin)

    flow = shop.flow.enqueue()
    flow.signal("go", 2)
    serve(start, shop, flow)
    assert flow.return_value == 2
    shop.app.queue("mail").crons.clear()
    shop.app.set_up("mail")

    assert denied(admin) <= SEARCH
    assert {"cmdstat_xcron|set", "cmdstat_xcron|del"} <= admin.info(
        "commandstats"
    ).keys()


@pytest.mark.slow
@pytest.mark.parametrize("shop", ["3"], indirect=True)
def test_the_rule_of_the_last_release_still_works(start, admin, shop):
    LAST_RELEASE.create(admin)

    serve(start, shop)


def test_a_producer_creates_the_queue_enqueues_and_cancels(admin, shop):
    PRODUCER.create(admin)
    later = shop.send.using(run_after=timedelta(hours=1), unique="a")

    job, twin = later.enqueue(0), later.enqueue(0)
    assert shop.send.get_result(twin.id).cancel()
    with pytest.raises(JobCancelled):
        job.result(timeout=0)
    flow = shop.flow.get_result(shop.flow.enqueue().id)
    flow.signal("go", 1)
    assert flow.cancel(any_state=True)

    assert denied(admin) <= SEARCH
    assert not allowed(admin, "mail") & {"xpoll", "xack", "xnack", "xcron|set"}


def test_a_history_and_names_need_no_more(admin, shop):
    shop.app.configure_queue("mail", history=10)
    PRODUCER.create(admin)
    job = shop.send.using(once="a", run_after=timedelta(hours=1)).enqueue(0)
    assert shop.send.find("a").id == job.id
    assert shop.send.find("b") is None
    assert shop.send.get_result(job.id).state() == "scheduled"
    assert denied(admin) <= SEARCH

    WORKER.create(admin)
    InlineWorker(shop.app).run_until_empty()

    assert denied(admin) <= SEARCH
    assert sum(map(admin.xlen, admin.keys("*history"))) == 1


@pytest.mark.parametrize("rule", [WORKER, PRODUCER], ids=["worker", "producer"])
def test_each_call_of_a_key_is_allowed_or_names_its_rule(admin, shop, rule):
    key = shop.app.key("mail", "c7")
    calls = key.status, key.pause, key.resume, key.limit, key.cancel
    (row,) = (one for one in RULES if one[:2] == ("acl", "") and one.commands >= KEYS)
    rule.create(admin)
    job = shop.send.using(key="c7").enqueue(0)

    for call, word in zip(calls, row.words, strict=True):
        rule.create(admin, word.replace("+", "-"))
        with pytest.raises(redis.exceptions.NoPermissionError, match=re.escape(word)):
            call()
        rule.create(admin)
        call()
        assert denied(admin) <= SEARCH
    assert job.state() == "cancelled"


def test_a_sender_only_enqueues(admin, shop):
    WORKER.create(admin)
    shop.app.set_up("mail")
    SENDER.create(admin)

    shop.send.using(key="a", priority=1).enqueue(0)

    assert denied(admin) == set()
    assert sum(map(admin.xlen, shop.app.queue("mail").streams)) == 1
    assert allowed(admin, "mail") == {"xadd"}


@pytest.mark.parametrize("rule", [WORKER, PRODUCER], ids=["worker", "producer"])
def test_other_queues_and_groups_are_out_of_reach(admin, rule):
    rule.create(admin)

    for key in "mailbox", "mail:users", "{mailbox}:result:1":
        assert allowed(admin, key) == {"multi", "exec", "xoverview"}
    assert not allowed(admin, "mail", "audit") & {"xack", "xgroup|config"}
    assert not allowed(admin, "mail:{0}") & {"del", "set", "expire"}


def named_in_the_library(known):
    """The commands with which a tuple or a call's arguments begin."""
    package = ROOT / "felixresp"
    files = {*package.glob("tasks/**/*.py")}
    files |= {package / "worker" / name for name in ("consumer.py", "lost_polls.py")}
    shared = "cancelling.py", "job_state.py", "waking.py"
    files |= {package / "client" / name for name in shared}
    files.add(package / "job_format.py")
    for file in files - {*package.glob("tasks/taskiq/*.py")}:
        for node in ast.walk(ast.parse(file.read_text())):
            parts = (
                node.args if isinstance(node, ast.Call) else getattr(node, "elts", [])
            )
            words = [str(getattr(part, "value", "")) for part in parts[:2]]
            if (file.name, words) == ("testing.py", ["INFO", "server"]):
                continue  # The test worker does without it if it is denied.
            if words and words[0].isupper():
                both = "|".join(words).lower()
                yield from {both if both in known else words[0].lower()} & known


def test_a_worker_has_the_commands_of_rare_paths_too(admin):
    known = set(admin.execute_command("COMMAND LIST"))
    named = set(named_in_the_library(known)) - {"xgroup"} | KEYS

    assert named - SEARCH == WORKER.commands


def test_djangos_backend_needs_no_more(server, admin):
    backend = django_project.tasks.default_task_backend.app
    backend.url = signed_in(server.url)

    PRODUCER.for_queues("mail", "default").create(admin)
    result = django_project.greet.enqueue("ann")
    assert denied(admin) <= SEARCH
    WORKER.for_queues("mail", "default").create(admin)
    InlineWorker(backend).run_until_empty()
    assert denied(admin) <= SEARCH
    PRODUCER.for_queues("mail", "default").create(admin)
    result.refresh()
    backend.close()

    assert (result.return_value, denied(admin)) == ("hello ann", set())
