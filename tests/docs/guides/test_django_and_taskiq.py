"""The examples for Django and taskiq do what their guide says."""

from __future__ import annotations

import asyncio
import re
import shutil
import sys
from collections import defaultdict
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from taskiq.cli.worker.args import WorkerArgs

from tests.docs.support.commands import lines, parse, paste, split
from tests.docs.support.pages import Page, local
from tests.support.waiting import until
from tests.tasks.integrations.test_taskiq import dead_letters, working

PAGE = Page("guides/django-and-taskiq.md")
OUTBOX = Page("guides/outbox.md")
# What the reader's project has already.
SETTINGS = """
INSTALLED_APPS = ["shop", "reports"]
DATABASES = dict(default=dict(ENGINE="django.db.backends.sqlite3", NAME="shop.db"))
TIME_ZONE = "Europe/Berlin"
"""
MODELS = """
from django.db import models

class Order(models.Model):
    customer = models.TextField()
"""
MANAGE = """
import os
from django.core.management import execute_from_command_line

if __name__ == "__main__":
    os.environ["DJANGO_SETTINGS_MODULE"] = "mysite.settings"
    execute_from_command_line()
"""
ENQUEUING_TEST = """
from django.test import TestCase
from shop.tasks import send

class OrderTest(TestCase):
    def test_it(self):
        send.enqueue("ann@example.com", order=18)
"""


@pytest.fixture
def project(server, tmp_path):
    """Has each example in the file that its first line names."""
    files = defaultdict(str, {"mysite/settings.py": SETTINGS, "shop/models.py": MODELS})
    for code in PAGE.blocks("python"):
        if named := re.match(r"# (\w+/\w+\.py)", code):
            files[named[1]] += code
    settings, files["shop/orders.py"] = OUTBOX.blocks("python", "Django")
    (lock,) = OUTBOX.blocks("python", 'Avoid "database is locked" with SQLite')
    files["mysite/with_outbox.py"] = files["mysite/settings.py"] + settings + lock
    for name, code in files.items():
        path = tmp_path / name
        path.parent.mkdir(exist_ok=True)
        path.with_name("__init__.py").touch()
        path.write_text(local(code, server.url))
    return tmp_path


def run_scenarios(project, settings, selection):
    """Django can be set up only once in a process."""
    shutil.copy(Path(__file__).with_name("django_scenarios.py"), project)
    command = f"pytest django_scenarios.py -k '{selection}'"
    paste(f"DJANGO_SETTINGS_MODULE={settings} {command}", project)


@pytest.mark.slow
def test_the_backend_and_a_plain_app(project, client, start):
    run_scenarios(project, "mysite.settings", "not outbox")  # It creates the tables.
    client.flushall()
    client.xadd("default", {"task": "reports.tasks.count_orders"})
    options = parse(*PAGE.blocks("sh", "A plain App in Django"))

    worker = start(app=options.app)

    until(lambda: "attempt 1 done" in worker.log)


@pytest.mark.slow
@pytest.mark.parametrize("options", ["", "--parallel 2"])
def test_djangos_runner_sends_no_job_to_the_real_server(project, client, options):
    (project / "manage.py").write_text(MANAGE)
    (project / "shop/test_tasks.py").unlink()  # It is for pytest.
    (project / "shop/test_orders.py").write_text(ENQUEUING_TEST)
    (command,) = lines(*PAGE.blocks("sh", "With manage.py test"))
    command = command.replace("python", sys.executable)

    said = paste(f"{command} {options} 2>&1", project)

    assert "Ran 2 tests" in said
    assert client.keys() == []


@pytest.mark.slow
def test_the_backend_with_an_outbox(project):
    run_scenarios(project, "mysite.with_outbox", "outbox")


@pytest.mark.slow
def test_taskiq_retries_until_a_permanent_error(server, client):
    notify = AsyncMock(side_effect=[OSError, ValueError("no such order")])
    names = {"__name__": __name__, "warehouse": AsyncMock(notify=notify)}
    PAGE.run("taskiq", names, server.url)
    arguments = WorkerArgs.from_cli(split(*PAGE.blocks("sh", "taskiq"))[0][2:])

    async def main():
        await names["notify_warehouse"].kiq(17)
        async with working(names[arguments.broker.removeprefix("jobs:")]):
            return await dead_letters(client, 1)

    (letter,) = asyncio.run(main())

    assert notify.await_count == 2
    assert "ValueError: no such order" in letter["reason"]


def test_the_brokers_keywords_become_group_settings(server, client):
    names = {"__name__": __name__}
    PAGE.run("taskiq", names, server.url)
    PAGE.run("Change the backoff, or allow long jobs", names, server.url)

    async def main():
        await names["notify_warehouse"].kicker().with_broker(names["broker"]).kiq(17)
        await names["broker"].shutdown()

    asyncio.run(main())

    get = "XGROUP CONFIG GET taskiq taskiq"
    assert "fixed 5000" in str(client.execute_command(get, "backoff"))
    assert "14400000" in str(client.execute_command(get, "follow-max-ms"))
