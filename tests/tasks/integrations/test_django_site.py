"""Workers and tests of a whole Django project, each in a process of its own."""

from __future__ import annotations

import json
import os
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.support.replies import as_dict
from tests.support.server_process import environment
from tests.support.waiting import WAIT_S, until

pytestmark = pytest.mark.slow(everywhere=True)

SITE = Path(__file__).with_name("django_site")


@pytest.fixture
def python(server, client, tmp_path):  # noqa: ARG001
    """Starts Python in a directory with the project's database."""
    paths = filter(None, [str(SITE), str(SITE.parents[3]), os.getenv("PYTHONPATH")])
    own = {"PYTHONPATH": os.pathsep.join(paths), "REDIS_URL": server.url}
    with closing(sqlite3.connect(tmp_path / "shop.db")) as database:
        database.execute("CREATE TABLE shop_order (id integer PRIMARY KEY)")

    def start(*words, **more):
        command, variables = [sys.executable, *words], environment() | own | more
        process = subprocess.Popen(command, cwd=tmp_path, env=variables)
        stack.enter_context(process)
        stack.callback(process.kill)
        return process

    with ExitStack() as stack:
        yield start


def run(client, task):
    """Return the job's result, or its error."""
    key = f"{{default}}:result:{client.xadd('default', {'task': task})}"
    record = json.loads(until(lambda: client.get(key)))
    return record.get("error") or record["return_value"]


@pytest.mark.slow
def test_a_plain_apps_worker_sets_django_up_and_manages_connections(
    python, client, tmp_path
):
    def connections():
        return (tmp_path / "connections").read_text().split()

    python("-m", "felixresp", "worker", "jobs:app", "--concurrency", "1")

    assert [run(client, "count"), run(client, "count")] == [0, 0]
    assert connections() == ["open"]  # CONN_MAX_AGE keeps it.
    assert run(client, "acount") == 0
    until(lambda: connections() == ["open", "open", "close"])

    run(client, "hang_up")
    assert [run(client, "count"), run(client, "acount")] == [0, 0]

    # The thread that this job leaves behind holds up neither it nor the next.
    assert run(client, "stall").startswith("TaskTimeout")
    assert run(client, "acount") == 0

    for orders in 1, 2:  # The hook for failures adds one.
        run(client, "fail")
        run(client, "hang_up")
        assert run(client, "count") == orders


@pytest.mark.slow
def test_a_plain_apps_jobs_run_in_the_transaction_of_a_test(python):
    tests = python("-m", "django", "test", "shop.tests", "--settings", "settings")

    assert tests.wait(WAIT_S) == 0


@pytest.mark.parametrize("flags", [[], ["--preload", "--backend=default"]])
def test_the_backends_worker_finds_schedules_in_the_settings(python, client, flags):
    python("-m", "django", "felixresp_worker", "--settings", "settings", *flags)

    key = until(lambda: client.keys("{default}:result:*-0"))[0]
    assert json.loads(client.get(key))["return_value"] is True
    listed = client.execute_command("XCRON LIST default")
    zones = {(one if isinstance(one, dict) else as_dict(one))["tz"] for one in listed}
    assert zones == {"UTC", "Asia/Tokyo"}


# What matters of django-configurations: classes need its importer, which needs a class.
CONFIGURATIONS = """
class Configuration:
    def __init_subclass__(cls):
        from . import importer
        assert importer.installed, "the importer is not installed"
"""
IMPORTER = """
import importlib, os
installed = False
def install():
    global installed
    installed = True
    module = importlib.import_module(os.environ["DJANGO_SETTINGS_MODULE"])
    vars(module).update(getattr(module, os.environ["DJANGO_CONFIGURATION"]).values)
"""
CLASSES = """
import configurations, settings
class Dev(configurations.Configuration):
    values = {name: value for name, value in vars(settings).items() if name.isupper()}
"""


@pytest.mark.parametrize("module", ["classes", "settings"])
@pytest.mark.parametrize("app", ["jobs:app", "felixresp.tasks.django.worker:app"])
def test_a_worker_installs_django_configurations_only_for_classes(
    python, client, tmp_path, app, module
):
    (tmp_path / "configurations").mkdir()
    (tmp_path / "configurations/__init__.py").write_text(CONFIGURATIONS)
    (tmp_path / "configurations/importer.py").write_text(IMPORTER)
    (tmp_path / "classes.py").write_text(CLASSES)
    variables = {"DJANGO_SETTINGS_MODULE": module, "DJANGO_CONFIGURATION": "Dev"}

    python("-m", "felixresp", "worker", app, **variables)

    task = "count" if app == "jobs:app" else "shop.reports.tick"
    assert run(client, task) in {0, True}


@pytest.mark.slow
def test_other_programs_do_not_import_django(python, server):
    program = f"""
import sys
from felixresp.tasks import App, testing
from felixresp.tasks.django.plain import prepare_worker
app = App({server.url!r})
prepare_worker(app)
app.task(name="t")(lambda: None).enqueue()
assert testing.InlineWorker(app).run_until_empty()
assert not {{"django", "asgiref"}} & sys.modules.keys()
"""
    assert python("-c", program).wait(WAIT_S) == 0
