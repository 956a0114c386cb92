"""A replayed failure takes the same ``except``, though its class does not exist yet."""

import asyncio
import sys
import types
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property
from types import SimpleNamespace
from uuid import uuid4

import pytest

from felixresp.tasks import current_job
from felixresp.tasks.execution import Run


@pytest.fixture
def deploy(app, worker, shop, tmp_path, monkeypatch):
    """Run a workflow up to its wait, and continue it without the module ``payments``,
    as in a new process. Return the last attempt."""
    module = f"payments_{uuid4().hex}"
    (tmp_path / f"{module}.py").write_text(
        f"class Declined{module}(Exception): ...\nDeclined = Declined{module}\n"
    )
    monkeypatch.syspath_prepend(tmp_path)

    def charge() -> None:
        raise __import__(module).Declined

    def load(body):
        names = {
            "__name__": "flow",
            "asyncio": asyncio,
            "charge": charge,
            "job": current_job,
            "shop": shop,
            "Pool": ThreadPoolExecutor,
        }
        imports = (
            f"lazy import {module} as payments\nlazy from {module} import Declined"
        )
        exec(f"{imports}\n{body}", names)
        return app.task(name="flow")(names["flow"])

    def run(body):
        job = load(body).enqueue()
        worker.run_until_empty()

        # A class stays findable while anything refers to it, so give it another name.
        sys.modules.pop(module).Declined.__qualname__ = "Gone"
        load(body)
        job.signal("go", True)
        return worker.run_until_empty()[-1]

    yield run
    sys.modules.pop(module, None)


@pytest.mark.parametrize(
    ("kind", "step", "caught"),
    [
        ("def", 'job().step("charge", charge)', " payments.Declined"),
        ("def", 'job().step("charge", charge)', " (KeyError, Declined)"),
        ("def", 'job().step("charge", charge)', "* Declined"),
        ("def", '(lambda: job().step("charge", charge))()', " Declined"),
        ("def", 'Pool().submit(job().step, "charge", charge).result()', " Declined"),
        ("async def", 'await job().astep("charge", charge)', " Declined"),
        (
            "async def",
            'await asyncio.gather(job().astep("charge", charge))',
            " Declined",
        ),
    ],
)
def test_a_lazy_class_in_an_except_is_loaded(deploy, shop, kind, step, caught):
    attempt = deploy(f"""
{kind} flow():
    try:
        {step}
    except{caught}:
        shop.do("cancel")
    except{caught[0]} Exception:
        shop.do("invoice")
    job().wait_for("go", bool, timeout=600)
""")

    assert (attempt.outcome, shop.effects) == ("done", ["cancel"])


@pytest.mark.parametrize("before", ["pass", 'shop.do("log")'])
@pytest.mark.parametrize("otherwise", ['shop.do("invoice")', "return"])
def test_a_class_that_appears_too_late_stops_the_run(deploy, shop, before, otherwise):
    attempt = deploy(f"""
def flow():
    try:
        job().step("charge", charge)
    except Exception as error:
        {before}
        if isinstance(error, payments.Declined):
            shop.do("cancel")
        else:
            {otherwise}
    job().wait_for("go", bool, timeout=600)
""")

    assert (attempt.outcome, shop.effects[-1]) == ("dead", "cancel")
    assert "only after the failure of the step 'charge'" in str(attempt.error)


def test_later_code_may_load_the_class(deploy, shop):
    attempt = deploy("""
def flow():
    try:
        job().step("charge", charge)
    except Exception:
        shop.do("cancel")
        job().wait_for("go", bool, timeout=600)
        job().step("refund", lambda: payments.__name__)
        shop.do("tell")
    shop.do("close")
""")

    assert (attempt.outcome, shop.effects) == ("done", ["cancel", "tell", "close"])


def test_a_class_that_no_code_needs_is_not_imported(deploy, shop):
    attempt = deploy("""
import sys
def flow():
    try:
        job().step("charge", charge)
    except Exception as error:
        module = type(error).__module__
        shop.do("cancel")
    job().wait_for("go", bool, timeout=600)
    shop.do(f"is loaded: {module in sys.modules}")
""")

    assert (attempt.outcome, shop.effects) == ("done", ["cancel", "is loaded: False"])


class Client:
    """Like one of boto3, it makes its own classes when they are first needed."""

    @cached_property
    def exceptions(self):
        return SimpleNamespace(NoSuchKey=type("NoSuchKey", (Exception,), {}))

    def get(self) -> None:
        raise self.exceptions.NoSuchKey


def test_a_client_that_the_task_creates_makes_its_class_in_time(run, shop):
    def flow(shop):
        client = Client()
        try:
            current_job().step("get", client.get)
        except client.exceptions.NoSuchKey:
            shop.do("cancel")
        except Exception:
            shop.do("invoice")
        current_job().sleep("pause", 60)

    assert (run(flow), shop.effects) == (["done"], ["cancel"])


def test_a_branch_finds_the_except_of_a_task_that_the_worker_drives(
    run, shop, monkeypatch
):
    @types.coroutine
    def drive(run):  # Like the worker's watchdog, this hides the task's frames.
        return (yield from acall(run).__await__())

    async def flow(shop):
        client = Client()
        try:
            await asyncio.to_thread(current_job().step, "get", client.get)
        except client.exceptions.NoSuchKey:
            await shop.ado("cancel")
        await current_job().asleep("pause", 60)

    acall = Run.acall
    monkeypatch.setattr(Run, "acall", drive)

    assert (run(flow), shop.effects) == (["done"], ["cancel"])


def test_the_class_of_another_jobs_client_stops_nothing(run, shop):
    def flow(shop):
        clients.append(client := Client())
        try:
            current_job().step("get", client.get)
        except Exception:
            clients.append(Client().exceptions)
            shop.do("cancel")
            current_job().sleep("pause", 60)

    clients = []

    assert (run(flow), shop.effects) == (["done"], ["cancel"])


def test_a_new_clients_class_that_appears_too_late_stops_the_run(run, shop):
    def flow(shop):
        clients.append(client := Client())
        try:
            current_job().step("get", client.get)
        except Exception as error:
            is_missing = isinstance(error, client.exceptions.NoSuchKey)
            shop.do("cancel" if is_missing else "invoice")
        current_job().sleep("pause", 60)

    clients = []

    assert (run(flow), shop.effects) == (["dead"], ["cancel"])
