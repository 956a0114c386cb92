"""Each change of docs/guides/deploys.md is deployed over the page's first example."""

from __future__ import annotations

from contextlib import ExitStack
from datetime import timedelta

import pytest
from redis import ResponseError

from felixresp.tasks import App, current_job
from felixresp.tasks.errors import UnknownTask
from felixresp.tasks.testing import InlineWorker
from tests.docs.support.pages import Page
from tests.support.replies import as_dict
from tests.tasks.deploy import conftest as deploy

PAGE = Page("guides/deploys.md")
fleet = deploy.fleet
pytestmark = [pytest.mark.slow(everywhere=True), pytest.mark.usefixtures("client")]


@pytest.fixture
def version(server, new_module):
    """Makes a module ``shop`` with nothing but the code under a heading."""

    def version(heading):
        shop = new_module("shop")
        shop.app = App(server.url)
        shop.current_job, shop.timedelta = current_job, timedelta
        PAGE.run(heading, vars(shop), server.url)
        stack.callback(shop.app.close)
        return shop

    with ExitStack() as stack:
        yield version


@pytest.fixture
def old(version):
    return version("Deploys")


def work(shop):
    return [attempt.outcome for attempt in InlineWorker(shop.app).run_until_empty()]


def cron_lines(fleet):
    schedules = map(as_dict, fleet.admin.call("XCRON", "LIST", "mail"))
    return sorted(schedule["line"] for schedule in schedules)


@pytest.mark.parametrize(
    ("heading", "result"),
    [
        ("Add or remove a parameter", "sent to ann in en"),
        ("Add, rename or remove a task", "sent to ann"),
        ("Move a task to another queue", "sent to ann"),
    ],
)
def test_the_new_code_runs_an_old_job(old, version, heading, result):
    job = old.send.enqueue("ann")
    new = version(heading)

    assert work(new) == ["done"]
    assert new.app.tasks["shop.send"].get_result(job.id).result(0) == result


def test_a_new_argument_is_left_to_a_new_worker(old, version):
    new = version("Add or remove a parameter")
    new.send.enqueue("ann")
    new.send.enqueue("ann", language="de")

    with pytest.raises(UnknownTask, match="language"):
        work(old)


def test_a_suspended_job_runs_only_the_new_step(old, version, capsys):
    job = old.onboard.enqueue("ann")
    work(old)
    job.signal("confirmed", True)

    assert work(version("Change a workflow")) == ["done"]
    assert capsys.readouterr().out == "Welcome, ann\nRegistered ann\n"


def test_a_rate_set_by_hand_lasts_until_the_code_changes(old, version, fleet, shell):
    fleet.start_app(old.app)
    shell.run(*PAGE.blocks("sh", "Change a limit without a deploy"))
    fleet.start_app(old.app)
    fleet.wait()
    assert fleet.setting("rate") == "5 1000"

    fleet.start_app(version("Change a queue's limits").app)

    assert fleet.setting("rate") == "50 1000"


def test_the_old_schedule_and_rate_end_with_the_old_worker(old, version, fleet):
    worker = fleet.start_app(old.app)
    fleet.start_app(version("Change or remove a cron schedule").app)
    fleet.wait()
    assert cron_lines(fleet) == ["0 3 * * *", "0 5 * * *"]

    fleet.kill(worker)
    fleet.wait()

    assert (cron_lines(fleet), fleet.setting("rate")) == (["0 5 * * *"], "none")


def test_a_script_sets_up_the_queue(old, fleet):
    PAGE.run("Set up a queue without a worker", {}, old.app.url)

    assert (fleet.tasks(), fleet.setting("rate")) == (["shop.digest"], "100 1000")


def test_a_job_from_before_the_partitions_is_served(old, version, fleet):
    old.send.enqueue("ann")
    worker = fleet.start_app(version("Change the number of partitions").app)

    fleet.wait(2)

    assert worker.served == ["mail"]


def test_only_another_name_works_beside_celery(old, version, fleet, client):
    client.sadd("_kombu.binding.mail", "mail\x06\x16\x06\x16mail")
    new = version("Deploy beside Celery")
    new.send.enqueue("ann")

    assert work(new) == ["done"]
    with pytest.raises(ResponseError, match="mail is a Celery queue"):
        fleet.start_app(old.app)
