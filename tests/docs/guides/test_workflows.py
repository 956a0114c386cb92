"""The examples of docs/guides/workflows.md do what the page says.

The page's own test_orders.py runs as a session, in test_sessions.py.
"""

from __future__ import annotations

import asyncio
from contextlib import chdir, closing
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import groupby
from unittest.mock import AsyncMock, Mock, call

import pytest

from felixresp.client.step_format import steps_key
from felixresp.tasks import JobFailed, Retry, current_job
from felixresp.tasks.steps.stored import StoredSteps
from felixresp.tasks.testing import InlineWorker
from tests.docs.guides import saga_fates
from tests.docs.support.commands import lines, parse
from tests.docs.support.pages import Page
from tests.support.waiting import WAIT_S, until
from tests.tasks.integrations.django_project import tasks as django_tasks
from tests.tasks.steps.shop import Declined
from tests.tasks.worker.conftest import Command

PAGE = Page("guides/workflows.md")
REFERENCE = Page("reference/jobs/workflows.md")
STEP = "Run a function and keep its result"
CALL = "Run another task and wait for it"
GATHER = "Wait for many jobs"
SIGNAL = "Wait for a signal"
DAY_S = 86_400
pytestmark = [pytest.mark.slow(everywhere=True), pytest.mark.usefixtures("client")]


def work(module):
    return InlineWorker(module.app).run_until_empty()


@pytest.fixture
def read(server):
    def read(module, *headings):
        for heading in headings:
            PAGE.run(heading, vars(module), server.url, lambda: work(module))

    return read


@pytest.fixture
def printed(capsys):
    def printed():
        return capsys.readouterr().out.splitlines()

    return printed


@pytest.fixture
def flows(read, new_module, printed):
    flows = new_module("flows")
    read(flows, "Workflows")
    with closing(flows.app):
        assert printed() == ["to ann: Welcome!", "to ann: Five tips"]
        yield flows


@pytest.fixture
def orders(read, new_module, printed):
    orders = new_module("orders")
    read(orders, "Undo: a saga")
    with closing(orders.app):
        shipped = ["reserved 17", "charged 17", "shipped 17"]
        assert printed() == [*shipped, "reserved 18", "released 18"]
        yield orders


def test_the_worker_is_started_for_the_first_file():
    assert parse(*PAGE.blocks("sh", "Workflows")).app == "flows:app"


def test_only_code_outside_steps_runs_again(flows, read, printed):
    read(flows, "How a workflow runs")
    flows.demo.enqueue()

    assert [attempt.attempt for attempt in work(flows)] == [1]
    assert printed() == PAGE.blocks("text", "How a workflow runs")[0].splitlines()


def test_a_retry_gets_the_stored_invoice(flows, read):
    read(flows, STEP)
    flows.billing = Mock(**{"create.return_value": 7})
    flows.send_mail = Mock(side_effect=[OSError, None])
    job = flows.bill.enqueue("ann")

    work(flows)

    flows.billing.create.assert_called_once_with("ann", f"invoice-ann-{job.id}")
    assert flows.send_mail.mock_calls == [call("ann", "Invoice 7")] * 2


@pytest.mark.parametrize(("failures", "outcome"), [(4, "done"), (5, "dead")])
def test_a_transfer_is_booked_under_its_lock(flows, read, failures, outcome):
    read(flows, "Hold a lock")
    ledger = flows.ledger = Mock(**{"lock.return_value": None})
    ledger.book.side_effect = [OSError] * failures + [None]
    ledger.unlock.side_effect = [OSError] * 4 + [None]
    flows.transfer.enqueue("ann", 100)

    assert work(flows)[-1].outcome == outcome
    called = [name for name, *_ in ledger.mock_calls]
    assert called == ["lock", *["book"] * 5, *["unlock"] * 5]


@pytest.mark.parametrize(("failures", "outcome"), [(2, "done"), (3, "dead")])
def test_each_page_has_three_attempts(flows, read, failures, outcome):
    read(flows, "Use steps in a loop")
    replies = [OSError, OSError, 10] * 2 + [OSError] * failures + [10]
    flows.catalog = Mock(**{"import_page.side_effect": replies})
    flows.import_catalog.enqueue(3)

    assert work(flows)[-1].outcome == outcome
    pages = [each.args[0] for each in flows.catalog.mock_calls]
    assert pages == [0, 0, 0, 1, 1, 1, 2, 2, 2]


def test_a_call_returns_the_result_of_the_child(flows, read, printed):
    read(flows, CALL)
    flows.set_avatar.enqueue("ann", "me.jpg")

    work(flows)

    assert printed() == ["to ann: Your avatar is small/me.jpg"]


def test_each_launch_has_one_job_despite_a_repeat(flows, read, monkeypatch):
    read(flows, "Start a job without waiting for it")
    flows.catalog = Mock()
    store, faults = StoredSteps._store, [OSError]

    def lose_the_first_step(*args):
        if faults:
            raise faults.pop()
        return store(*args)

    monkeypatch.setattr(StoredSteps, "_store", lose_the_first_step)
    jobs = [flows.launch.enqueue(7) for _ in range(2)]

    started = [one.id for one in work(flows) if one.task == flows.reindex.name]

    assert not faults
    assert started == [job.result(0) for job in jobs]


def test_a_gallery_leaves_its_failed_child_dead(flows, read, client):
    read(flows, CALL, "Continue when some children fail")

    assert client.execute_command("XDLQ LEN photos workers") == 1


@pytest.mark.parametrize(("ends_in", "days"), [(14, 14), (-1, 1)])
def test_a_trial_sleeps_until_its_end(flows, read, printed, ends_in, days):
    read(flows, STEP, "Wait for a time")
    flows.trial.enqueue("ann", datetime.now(UTC) + timedelta(ends_in))

    (attempt,) = work(flows)

    assert round(attempt.after_s / DAY_S) == days
    assert printed() == ["to ann: How is it going?", "to ann: Your trial has ended"]


def test_the_first_signal_that_fits_counts(flows, read):
    read(flows, SIGNAL)
    job = flows.expense.enqueue(120)
    for value in "perhaps", False, True:
        job.signal("approved", value)

    work(flows)

    assert job.result(0) == "rejected"


def test_the_test_of_a_signal_passes(flows, read, server):
    read(flows, SIGNAL)
    names = {}
    PAGE.run("Test a wait for a signal", names, server.url)

    names["test_an_expense_needs_an_answer"](InlineWorker)


def test_a_review_is_approved_or_has_three_reminders(flows, read, printed):
    read(flows, "Send a reminder and wait again")
    late, approved = flows.review.enqueue(timedelta(0)), flows.review.enqueue()
    work(flows)
    approved.signal("approved", True)
    work(flows)

    assert (late.result(0), approved.result(0)) == (False, True)
    assert printed() == ["to boss: Please decide"] * 3


def test_a_refunded_order_is_never_shipped(orders, printed, shell):
    orders.book_courier = Mock(side_effect=[OSError] * 3 + [None])
    orders.release = Mock(side_effect=[OSError, None])
    job = orders.place_order.enqueue(19, "visa")
    work(orders)
    assert job.result(0) == "undone"
    assert printed() == ["reserved 19", "charged 19", "cancelled 19", "refunded 19"]

    shell.run("felixresp dead redrive shipping --all")

    assert work(orders) == []
    assert (orders.book_courier.call_count, orders.release.call_count) == (3, 2)


@pytest.mark.slow
def test_the_saga_ends_shipped_or_wholly_undone(orders, server, shell, tmp_path):
    (tmp_path / "orders.py").write_text(PAGE.source(server.url, "Undo: a saga"))
    fates = saga_fates.FATES
    jobs = [orders.place_order.enqueue(order, "visa") for order in range(len(fates))]
    words = f"{saga_fates.__name__}:app", "--concurrency", "1"
    worker = Command(tmp_path, server.url, words, fork=True)
    try:
        results = [job.result(WAIT_S) for job in jobs[:-1]]
        with pytest.raises(JobFailed, match="ConnectionError"):
            jobs[-1].result(WAIT_S)
    finally:
        worker.stop()
    for queue in "payments", "shipping", "orders":
        shell.run(f"felixresp dead redrive {queue} --all")
    for service in saga_fates.SERVICES:
        setattr(orders, service, partial(saga_fates.serve, service))
    with chdir(tmp_path):
        assert [attempt.id for attempt in work(orders)] == [jobs[-1].id]
    results.append(orders.place_order.get_result(jobs[-1].id).result(0))

    assert results == [result for result, _ in fates.values()]
    for order, (fate, (result, faults)) in enumerate(fates.items()):
        calls = (tmp_path / f"order-{order}").read_text().replace("query", "").split()
        expected = ["reserve", "charge_card"]
        if result == "shipped" or "book_courier" in faults:
            expected += ["book_courier"]
        if result == "undone":
            expected += ["cancel_if_booked", "refund_if_charged"]
        if result != "shipped":
            expected += ["release"]
        assert [service for service, _ in groupby(calls)] == expected, fate
    assert "has not reached" not in worker.log


@pytest.mark.parametrize(("line", "resized"), [(0, 1), (1, 1), (2, 2)])
def test_a_redrive_resumes_an_album(flows, read, shell, line, resized):
    read(flows, CALL, GATHER)
    job = flows.album.enqueue(["a.jpg", "b.png"])
    work(flows)
    with pytest.raises(JobFailed, match="ChildFailed"):
        job.result(0)
    (code,) = PAGE.blocks("python", CALL)
    exec(code.replace('".jpg"', '(".jpg", ".png")'), vars(flows))
    command = lines(*PAGE.blocks("sh", "Resume a failed workflow"))[line]

    shell.run(command.replace("JOB_ID", job.id))

    assert [attempt.task for attempt in work(flows)].count("flows.resize") == resized
    assert job.result(0) == ["small/a.jpg", "small/b.png"]


def test_a_renewal_is_tried_daily_and_reported_once(flows, server, printed):
    REFERENCE.run("Retry in a handler", vars(flows), server.url)
    flows.Declined, flows.Retry = Declined, Retry
    flows.charge = Mock(side_effect=[Declined] * 6 + ["payment-1"])
    flows.renew.enqueue("visa")

    last = work(flows)[-1]

    assert (last.outcome, last.attempt, last.after_s) == ("done", 7, 6 * DAY_S)
    assert printed() == ["Please update your card"]


def test_a_retry_sends_the_missing_invoice(flows, server):
    REFERENCE.run("Retry failed steps", vars(flows), server.url)
    flows.send_invoice = Mock(side_effect=[ConnectionError, None, None])
    flows.invoices.enqueue(["ann", "bob"])

    assert [attempt.outcome for attempt in work(flows)] == ["retry", "done"]
    assert flows.send_invoice.mock_calls == [call("ann"), call("bob"), call("ann")]


def test_progress_can_be_read_by_id(flows, read):
    read(flows, "Show progress")

    assert flows.newsletter.get_result(flows.job.id).progress == {"sent": 2, "of": 2}


def test_a_cancelled_job_does_not_resume(flows, read):
    read(flows, SIGNAL, "Cancel a workflow")
    flows.job.signal("approved", True)

    assert work(flows) == []
    assert not flows.job.cancel(any_state=True)


def test_a_retry_fetches_only_the_missing_quote(flows, read, client):
    async def fetch(carrier):
        if carrier == "courier" and current_job().attempt == 1:
            key = steps_key("default", job.id)
            await asyncio.to_thread(until, lambda: client.hget(key, "step:quote post"))
            raise OSError
        return {"post": 9, "courier": 5}[carrier]

    read(flows, "Write an async workflow")
    flows.rates = Mock(fetch=AsyncMock(side_effect=fetch))
    job = flows.lowest_price.enqueue(["post", "courier"])

    work(flows)

    assert (job.result(0), flows.rates.fetch.call_count) == (5, 3)


def test_a_suspended_task_of_django_is_running(read, server, new_module, monkeypatch):
    articles = new_module("articles")
    articles.app = app = django_tasks.default_task_backend.app
    monkeypatch.setattr(app, "tasks", app.tasks.copy())
    monkeypatch.setattr(app, "url", server.url)
    read(articles, "Use steps in Django")
    result = articles.publish.enqueue(8)

    work(articles)

    assert articles.publish.get_result(result.id).status == "RUNNING"
