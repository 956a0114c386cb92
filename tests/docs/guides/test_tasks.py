"""The examples of the guide to tasks do what it says."""

from __future__ import annotations

import asyncio
import json
import re
import socket
import sqlite3
from contextlib import closing
from contextvars import copy_context
from datetime import timedelta
from itertools import pairwise
from types import ModuleType
from unittest.mock import AsyncMock, Mock

import pytest
import redis
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from felixresp.client.round_trips import fields_of
from felixresp.job_format import result_key
from felixresp.tasks import App, JobFailed, SerializationError
from felixresp.tasks.errors import UnknownTask
from felixresp.tasks.testing import InlineWorker
from tests.docs.support.commands import lines, parse
from tests.docs.support.pages import Page, local
from tests.support.server_process import HOST
from tests.support.waiting import WAIT_S, Deadline, until

PAGE = Page("guides/tasks.md")
FIRST = PAGE.blocks("python")[0]
IMPORTS = "\n".join(re.findall(r"(?m)^from \S+ import .*", PAGE.text))
SERVICES = "carrier catalog chat database ledger payments reports sms smtp warehouse"


class Shop(ModuleType):
    """The page's shop.py, to which a test adds a section."""

    def read(self, heading, *, with_worker=False):
        after_prompt = self.work if with_worker else lambda: None
        PAGE.run(heading, vars(self), self.app.url, after_prompt)

    def work(self):
        return InlineWorker(self.app).run_until_empty()

    def outcomes(self):
        return [attempt.outcome for attempt in self.work()]

    def ask(self, *command):
        return self.app.server.call(*command)

    def schedule(self, queue):
        self.app.set_up(queue)
        return fields_of(*self.ask("XCRON", "LIST", queue))


@pytest.fixture
def shop(server, new_module):
    shop = new_module("shop", Shop)
    vars(shop).update({name: Mock() for name in SERVICES.split()})
    exec(local(FIRST, server.url) + IMPORTS, vars(shop))
    with closing(shop.app):
        shop.ask("FLUSHALL")
        yield shop
    shop.app.close()  # A section may have made another.


def test_the_page_can_be_pasted_from_top_to_bottom(shop):
    names = {"__name__": "shop"}
    for code in PAGE.blocks("python")[:-1]:  # The last one replaces the app.
        exec(local(code, shop.app.url), names)
    names["app"].close()


def test_define_and_enqueue(shop):
    shop.read("Define and enqueue", with_worker=True)

    assert shop.send("bob", 1) == "sent order 1 to bob"


def test_asyncio(shop):
    shop.read("Use asyncio")
    shop.catalog.price = AsyncMock(return_value=990)

    async def main():
        shown, deadline = asyncio.create_task(shop.show_price("tea")), Deadline()
        while not await InlineWorker(shop.app).arun_until_empty():
            deadline.check()
        return await shown

    assert asyncio.run(main()) == "990 cents"


def test_arguments_keep_their_types(shop):
    shop.read("Pass arguments", with_worker=True)

    with pytest.raises(SerializationError):
        shop.total.enqueue(["tea"])


def test_retries_end_in_a_dead_letter_that_can_be_redriven(shop, shell):
    shop.read("Retries")
    shop.warehouse.notify.side_effect = [OSError("closed")] * 5 + [None]
    job = shop.notify_warehouse.enqueue(17)

    pairs = pairwise(attempt.after_s for attempt in shop.work())

    for (before, after), delay in zip(pairs, [10, 20, 40, 60], strict=True):
        assert 0.8 * delay <= after - before <= delay
    with pytest.raises(JobFailed, match="Traceback"):
        job.result(timeout=0)
    listing, redrive = lines(*PAGE.blocks("sh", "Retries"))
    assert "OSError: closed" in shell.look(listing)
    shell.run(redrive)
    assert [(one.id, one.outcome) for one in shop.work()] == [(job.id, "done")]


def test_a_permanent_error_is_not_retried(shop):
    shop.read("Give up on a permanent error")
    shop.catalog.load.side_effect = [OSError, ValueError]
    shop.import_prices.enqueue("prices.csv")

    assert shop.outcomes() == ["retry", "dead"]


def test_retry_sets_the_delay_and_uses_no_attempt(shop):
    shop.read("Choose when to retry")
    busy = Mock(status_code=429, headers={"Retry-After": "30"})
    shop.carrier.book.side_effect = [busy, Mock(status_code=200)]
    shop.book_pickup.enqueue(17)

    assert [(one.attempt, one.after_s) for one in shop.work()] == [(1, 30)]


def test_the_idempotency_key_is_the_same_only_within_a_job(shop):
    shop.read("Make a task idempotent")
    shop.payments.charge.side_effect = [OSError, None, None]
    for _ in range(2):
        shop.charge.enqueue(17)
        shop.work()

    first, retry, other_job = shop.payments.charge.call_args_list
    assert first == retry != other_job


def test_orders_that_one_job_charges_have_different_keys(shop):
    shop.read("Make a task idempotent")

    @shop.app.task
    def nightly() -> None:
        for order in range(3):
            shop.charge(order)

    nightly.enqueue()
    shop.work()

    calls = shop.payments.charge.call_args_list
    assert len({one.kwargs["idempotency_key"] for one in calls}) == 3


def test_points_are_added_once(shop):
    shop.read("Make a task idempotent")
    with closing(sqlite3.connect(":memory:")) as connection:
        shop.database.connect.return_value = connection
        connection.execute("CREATE TABLE rewards (order_id integer PRIMARY KEY)")
        with pytest.raises(sqlite3.OperationalError):  # Between the two writes.
            shop.add_points(7, order=17)
        connection.execute("CREATE TABLE customers AS SELECT 7 AS id, 0 AS points")

        shop.add_points(7, order=17)
        shop.add_points(7, order=17)

        assert connection.execute("SELECT points FROM customers").fetchall() == [(10,)]


@pytest.mark.slow
def test_the_worker_runs_jobs_and_ends_one_that_hangs(shop, start, tmp_path):
    shop.read("Set a timeout")
    task = PAGE.blocks("python", "Set a timeout")[0].replace("=60", "=0.1")
    hanging = "import time\nclass invoices: render = time.sleep\n"
    (tmp_path / "shop.py").write_text(local(FIRST, shop.app.url) + hanging + task)
    worker = start(app=parse(*PAGE.blocks("sh", "Define and enqueue")).app)

    assert shop.send.enqueue("ann", 1).result(WAIT_S) == "sent order 1 to ann"
    shop.render_invoice.enqueue(3600)
    until(lambda: "TaskTimeout" in worker.log)
    worker.stop()

    assert shop.ask("XPENDING", "default", "workers")[0] == 1


def test_results(shop):
    shop.read("Check a task's status and get its result", with_worker=True)
    shop.read("Choose how long results are kept")
    job = shop.count_view.enqueue("tea")

    assert shop.outcomes() == ["done"]
    assert shop.count_view.get_result(job.id).status == "PENDING"


def test_a_job_runs_later(shop):
    shop.read("Delay a job")

    assert [one.after_s for one in shop.work()] == [pytest.approx(3600, rel=0.1)]


def test_cancelled_jobs_do_not_run(shop):
    shop.read("Cancel a job")

    assert shop.work() == []


def test_the_urgent_job_is_first(shop):
    shop.read("Run urgent jobs first")

    first, _ = shop.work()

    assert "bob" in shop.send.get_result(first.id).return_value


def booked(shop):
    shop.work()
    return [call.args[1] for call in shop.ledger.book.call_args_list]


@pytest.mark.parametrize("failures", [1, 40], ids=["retried", "dead"])
def test_a_failing_job_holds_up_only_its_key(shop, failures):
    shop.read("Run related jobs in order")
    later_failures = [OSError] * (failures - 1)
    shop.ledger.book.side_effect = [OSError, None, *later_failures, None, None]

    assert booked(shop) == [100, 50, *[100] * min(failures, 39), -30]


def test_a_tasks_priority_overtakes_the_waiting_jobs_of_its_key(shop):
    shop.read("Run related jobs in order")
    urgent = shop.app.task(name="urgent", priority=10)(shop.book.func)
    urgent.using(key="account-7").enqueue(7, amount=1)

    assert [amount for amount in booked(shop) if amount != 50] == [1, 100, -30]


def test_a_priority_does_not_overtake_a_job_that_has_started(shop):
    shop.read("Run related jobs in order")
    shop.ledger.book.side_effect = [OSError, None, None, None, None]
    urgent = shop.book.using(key="account-7", priority=10)
    shop.app.on_failure(lambda *_: urgent.enqueue(7, amount=1))

    assert booked(shop) == [100, 50, 100, 1, -30]


def test_a_scheduled_job_holds_its_unique_value_but_not_its_key(shop):
    keyed = shop.send.using(key="ann")
    later = keyed.using(run_after=timedelta(days=1), unique="a").enqueue("ann", 1)
    keyed.using(unique="a").enqueue("ann", 2)
    now = keyed.enqueue("ann", 3)

    assert [attempt.id for attempt in shop.work()] == [now.id, later.id]


def test_a_job_is_unique_until_it_starts(shop):
    shop.read("Avoid duplicate jobs")
    shop.catalog.reindex.side_effect = [OSError, None, None]
    shop.app.on_failure(lambda *_: shop.merged.enqueue(42))

    assert shop.outcomes() == ["retry", "done", "done"]


def test_an_order_has_one_job(shop):
    shop.read("Start one job for an order")

    assert shop.outcomes() == ["done"]


def test_a_moved_reminder_is_sent_once(shop):
    shop.read("Free a name")

    assert shop.outcomes() == ["done"]


def fail_order_18(shop):
    shop.read("Free a name")
    shop.send.using(once="order-18").enqueue("ann@example.com", 18)
    ((entry_id, _, _),) = shop.ask("XPOLL", "mail", "workers", "w")
    shop.ask("XNACK", "mail", "workers", "FATAL", "IDS", 1, entry_id)
    failed = json.dumps({"status": "FAILED", "error": "declined"})
    shop.ask("SET", result_key("mail", shop.send.find("order-18").id), failed)
    return entry_id


def test_a_replaced_job_leaves_no_dead_letter(shop):
    fail_order_18(shop)

    shop.send_again("bob@example.com", 18)

    assert shop.ask("XDLQ", "LEN", "mail", "workers") == 0
    shop.work()
    assert shop.send.find("order-18").return_value == "sent order 18 to bob@example.com"


def test_a_redriven_job_is_not_replaced(shop):
    entry_id = fail_order_18(shop)
    shop.ask("XDLQ", "REDRIVE", "mail", "workers", entry_id)

    shop.send_again("bob@example.com", 18)

    shop.work()
    assert shop.send.find("order-18").return_value == "sent order 18 to ann@example.com"


def test_the_state_of_a_job(shop):
    shop.read("Ask where a job is")
    shop.work()

    assert shop.job.state() == "succeeded"


def test_a_history_can_be_searched(shop, shell):
    shop.read("Keep a history")
    for to in "ann", "bob":
        shop.send.enqueue(f"{to}@example.com", 17)
    shop.work()

    (search,) = lines(*PAGE.blocks("sh", "Keep a history"))

    assert "ann@" in shell.look(search)
    assert "bob@" not in shell.look(search)


@pytest.mark.parametrize(("unique_per", "jobs"), [(None, 2), ("queue", 1)])
def test_a_unique_value_counts_for_each_task(shop, unique_per, jobs):
    other = shop.app.task(name="other", queue="mail")(shop.send.func)
    for task in shop.send, other:
        task.using(unique="product-42", unique_per=unique_per).enqueue("ann", 17)

    assert len(shop.work()) == jobs


def test_a_cron_run_keeps_its_time_in_a_retry(shop):
    shop.read("Periodic tasks with cron")
    shop.reports.build.side_effect = [OSError, None]
    schedule = shop.schedule("reports")
    shop.ask("XCRON", "RUN", "reports", schedule["name"])

    shop.work()

    assert (schedule["line"], schedule["tz"]) == ("0 3 * * *", "Europe/Berlin")
    first, retry = shop.reports.build.call_args_list
    assert first == retry
    assert first.kwargs["until"].utcoffset() == timedelta(0)


def test_only_one_cron_run_waits_behind_the_current_one(shop):
    shop.read("Keep runs from overlapping")
    # As at the line's times. XCRON RUN would ignore the unique value.
    fire = "XADD", "default", "*", *shop.schedule("default")["fields"]
    poll = "XPOLL", "default", "workers", "alice"
    shop.ask(*fire)
    assert shop.ask(*poll)

    for _ in range(3):
        shop.ask(*fire)

    assert not shop.ask(*poll)
    assert shop.ask("XLEN", "default") == 2
    shop.sync_stock()
    shop.warehouse.sync.assert_called_once_with()


def test_enqueue_many(shop):
    shop.read("Enqueue many jobs")
    shop.work()

    assert [job.result(0).split()[-1] for job in shop.jobs] == shop.addresses


def test_a_rate_holds_jobs_back(shop):
    shop.read("Limit the rate of a queue")
    shop.app.enqueue_many(shop.send.prepare("ann", order) for order in range(101))

    assert len(shop.ask("XPOLL", "mail", "workers", "alice", "COUNT", 101)) == 100


def test_a_full_queue_refuses_jobs(shop):
    (code,) = PAGE.blocks("python", "Limit the size of a queue")
    exec(code.replace("100_000", "1"), vars(shop))

    assert "on its way" in shop.request_receipt("ann", 17)
    assert "try again" in shop.request_receipt("bob", 18)
    assert shop.outcomes() == ["done"]


def test_the_server_takes_the_other_limits(shop):
    examples = re.findall(r"(?m)^\| `(\w+=.*?)`", PAGE.text)
    exec(f"app.configure_queue('mail', {', '.join(examples)})", vars(shop))
    shop.app.set_up("mail")

    stored = fields_of(shop.ask("XGROUP", "CONFIG", "GET", "mail", "workers", "*"))
    assert stored["breaker"] == "20 30000"


def test_a_renamed_task_runs_old_jobs_whose_arguments_fit(shop):
    with closing(App(shop.app.url)) as other:
        send_welcome = other.task(name="shop.send_welcome")(lambda **_: None)
        send_welcome.enqueue(to="ann")
        send_welcome.enqueue(to="bob", coupon="TEA")
    shop.read("Rename or change a task")

    with pytest.raises(UnknownTask, match="coupon"):
        shop.outcomes()
    shop.smtp.send.assert_called_once_with("ann", template="welcome-en")


def test_only_the_last_failure_is_reported(shop):
    shop.read("Retries")
    shop.read("Report failures")
    shop.warehouse.notify.side_effect = shop.chat.post.side_effect = OSError
    job = shop.notify_warehouse.enqueue(17)

    assert shop.outcomes() == ["retry"] * 4 + ["dead"]
    text = f"shop.notify_warehouse {job.id} is a dead letter: OSError()"
    shop.chat.post.assert_called_once_with(text)


def test_the_tenant_reaches_only_its_job(shop):
    shop.read("Pass context to a job")
    seen = []
    task = shop.app.task(lambda: seen.append(shop.tenant.get()))
    request = copy_context()
    request.run(shop.tenant.set, "acme")
    request.run(task.enqueue)
    task.enqueue()

    shop.work()

    assert seen == ["acme", ""]


def test_an_attempts_span_is_a_child_of_the_enqueue(shop, monkeypatch):
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr("opentelemetry.trace.get_tracer_provider", lambda: provider)
    shop.read("Trace jobs with OpenTelemetry")
    shop.send.enqueue("ann", 17)
    shop.work()

    enqueue, attempt = exporter.get_finished_spans()
    assert attempt.parent.span_id == enqueue.context.span_id


def test_the_jobs_of_a_key_share_a_partition(shop):
    shop.read("Partitions")
    shop.app.set_up("clicks")
    for _ in range(5):
        shop.record_click.using(key="tea").enqueue("tea")

    lengths = [shop.ask("XLEN", key) for key in shop.app.queue("clicks").streams]
    assert sorted(lengths) == [0] * 7 + [5]
    assert shop.outcomes() == ["done"] * 5


@pytest.mark.slow
def test_enqueue_gives_up_without_a_server(shop):
    shop.read("When the server is unavailable")
    with socket.socket() as not_listening:
        not_listening.bind((HOST, 0))
        shop.app.url = f"redis://{HOST}:{not_listening.getsockname()[1]}"

        with pytest.raises((redis.ConnectionError, redis.TimeoutError)):
            shop.app.task(shop.send.func).enqueue("ann", 17)
