"""The examples of celery.md and from-celery.md do what the guides say.

tests/celery/ kills and freezes workers. Here it is enough that a setting arrives.
"""

from __future__ import annotations

from contextlib import suppress
from unittest.mock import Mock, call

import pytest
from celery import Celery
from celery.result import AsyncResult
from kombu import Queue

from felixresp.tasks.testing import InlineWorker
from tests.celery import conftest
from tests.celery.running import ALONE
from tests.docs.support.commands import lines, paste
from tests.docs.support.pages import Page, local
from tests.docs.support.program import Program
from tests.support.certificates import Authority
from tests.support.needs import needs
from tests.support.server_process import HOST, ServerProcess, free_port
from tests.support.waiting import until

pytestmark = [
    pytest.mark.slow(everywhere=True),
    pytest.mark.usefixtures("_forget_celery_apps"),
]
shop = conftest.shop
_close_what_celery_leaves_open = conftest._close_what_celery_leaves_open

GUIDE, MOVING = Page("guides/celery.md"), Page("guides/from-celery.md")
PAYMENTS_DOWN = """
from unittest.mock import Mock
payments = Mock(**{"charge.side_effect": ConnectionError("payments are down")})
"""


@pytest.fixture(autouse=True)
def _detach_results(monkeypatch):
    """A result that is collected in a later module would look for the dead server."""
    results, create = [], AsyncResult.__init__

    def recording(self, *args, **kwargs):
        results.append(self)
        create(self, *args, **kwargs)

    monkeypatch.setattr(AsyncResult, "__init__", recording)
    yield
    for result in results:
        result.backend = None


@pytest.fixture
def code(server):
    """Return a section's first Python block, with the test's server in it."""

    def find(heading, page=GUIDE):
        return local(page.blocks("python", heading)[0], server.url)

    return find


@pytest.fixture
def names(shop, code):
    """The globals of the guide's shop.py."""
    found = {"__name__": "shop"}
    exec(code("Set up"), found)
    shop.enter_context(found["app"])
    return found


def receive(app, count, queues=("celery",)):
    """Take tasks one at a time, as a worker does. Return their first arguments."""
    received = []

    def take(message):
        received.append(message.decode()[0][0])
        message.ack()

    def poll():
        with suppress(TimeoutError):
            connection.drain_events(timeout=0.02)
        return len(received) >= count

    options = {"polling_interval": 0.02}
    with app.connection_for_read(transport_options=options) as connection:
        consumer = connection.Consumer(list(map(Queue, queues)), on_message=take)
        consumer.qos(prefetch_count=1)
        consumer.consume()
        until(poll)
    return received


def stored_settings(shop, names, example):
    exec(example, names)
    receive(names["app"], 0)
    return {name: str(value) for name, value in shop.group()["settings"].items()}


@pytest.mark.slow
def test_a_worker_retries_twice_and_stops_gracefully(shop, code, names):
    example = code("Retry a task automatically")
    (shop.folder / "shop.py").write_text(code("Set up") + example + PAYMENTS_DOWN)
    exec(example, names)
    words = "-m celery -A shop worker --concurrency 1 --pidfile worker.pid"
    shop.callback(Program([*words.split(), *ALONE], "log", shop.folder).close)

    def skip_backoff():
        for job in shop.jobs("SCHEDULED"):
            shop.client.execute_command("XJOB RUN celery workers", job["id"])
        return shop.dead_letters()

    names["charge"].delay(17)
    (letter,) = until(skip_backoff)
    paste(*GUIDE.blocks("sh", "Stop a worker"), shop.folder)

    until(lambda: not (shop.folder / "worker.pid").exists())
    assert "ConnectionError: payments are down" in letter["reason"]
    assert shop.client.xinfo_stream("celery")["entries-added"] == 3


def test_delayed_tasks_are_listed_run_and_cancelled(shop, names, server, shell):
    GUIDE.run("Run a task later", names, server.url)
    assert (len(shop.jobs("SCHEDULED")), shop.group()["lag"]) == (2, 0)

    printed = list(map(shell.run, lines(*GUIDE.blocks("sh", "Run a task later"))))

    assert printed[0].count("shop.count") == 2
    assert receive(names["app"], 1) == ["a.txt"]
    assert (shop.jobs("SCHEDULED"), shop.group()["lag"]) == ([], 0)


def test_an_urgent_task_overtakes(names, server):
    GUIDE.run("Run urgent tasks first", names, server.url)

    assert receive(names["app"], 2) == ["urgent.txt", "archive.txt"]


def test_a_priority_holds_only_within_its_queue(names):
    app, count = names["app"], names["count"]
    app.conf.broker_transport_options = {"queue_order_strategy": "priority"}
    for _ in range(3):
        count.apply_async(["bulk"], queue="reports", priority=9)
        count.apply_async(["urgent"], queue="mail", priority=0)

    assert "bulk" in receive(app, 6, ["reports", "mail"])[:3]


def test_a_rate_stays_until_it_is_turned_off(shop, names):
    limit, lift = GUIDE.blocks("python", "Limit a queue's rate")
    deleted = "app.conf.broker_transport_options = {}"

    rates = [stored_settings(shop, names, x)["rate"] for x in (limit, deleted, lift)]

    assert rates == ["100 1000", "100 1000", "none"]


@pytest.mark.parametrize(
    ("heading", "setting", "values"),
    [
        ("Limit the attempts of a task that crashes", "max-attempts", ["10", "5"]),
        (
            "Run long tasks, and recover from lost workers",
            "disconnect-grace-ms",
            ["20000", "5000"],
        ),
    ],
)
def test_a_removed_setting_returns_to_its_default(
    shop, names, heading, setting, values
):
    steps = *GUIDE.blocks("python", heading), "app.conf.broker_transport_options = {}"

    assert [stored_settings(shop, names, x)[setting] for x in steps] == values


def test_the_heartbeat_timeout_reaches_the_transport(names, server):
    GUIDE.run("Run long tasks, and recover from lost workers", names, server.url)

    with names["app"].connection_for_read() as connection:
        assert connection.default_channel.heartbeat_timeout == 120


def test_the_queue_length_is_the_lag(names, server):
    GUIDE.run("Queue length", names, server.url)

    with pytest.raises(names["redis"].ResponseError, match="WRONGTYPE"):
        names["r"].llen("celery")


def test_the_second_server_is_used_if_the_first_is_down(shop, names):
    with ServerProcess.start(shop.folder / "first", port=free_port()) as first:
        second = ServerProcess.start(shop.folder / "second", "--requirepass=SECRET")
        shop.enter_context(second)
    example = GUIDE.blocks("python", "Connect in production")[0]
    example = example.replace("queue1.example:6379", f"{HOST}:{first.port}")
    example = example.replace("queue2.example:6379", f"{HOST}:{second.port}")
    assert ".example" not in example
    exec(example, names)

    names["count"].delay("a.txt")

    assert receive(names["app"], 1) == ["a.txt"]


@pytest.mark.slow
@needs("openssl")
def test_tls_with_a_client_certificate(shop, names):
    authority, port = Authority(shop.folder, "ca"), free_port()
    authority.issue("client")
    flags = *authority.flags(authority.issue("server")), f"--tls-port={port}"
    secure = ServerProcess.start(shop.folder / "data", *flags, "--requirepass=SECRET")
    shop.enter_context(secure)
    example = GUIDE.blocks("python", "Connect in production")[1]
    example = example.replace("queue.example:6380", f"{HOST}:{port}")
    assert ".example" not in example
    exec(example.replace("/etc/felixresp", str(shop.folder)), names)

    names["count"].delay("a.txt")

    assert receive(names["app"], 1) == ["a.txt"]


def test_a_configuration_module_does_what_configure_does(code, names):
    module = {}
    exec(code("Configure an application that is not yours"), module)
    settings = [name for name in module if name.startswith(("task_", "worker_"))]

    with Celery(config_source=module) as app:
        app.send_task("shop.count", ["a.txt"])

        assert len(settings) == 3
        assert all(app.conf[name] == names["app"].conf[name] for name in settings)
    assert receive(names["app"], 1) == ["a.txt"]


class TestFromCelery:
    @pytest.fixture
    def names(self, shop, code, server):
        """The page's globals. The old broker's database still has a task."""
        shop.variant(broker_url=server.url).send_task("old")
        found = {"__name__": "shop", "smtp": Mock(), "payments": Mock()}
        exec(code("Switch the broker URL", page=MOVING), found)
        shop.enter_context(found["celery_app"])
        MOVING.run("Move a task to the task API", found, server.url)
        shop.callback(found["app"].close)
        return found

    @pytest.fixture
    def worker(self, names):
        worker = InlineWorker(names["app"])
        worker.run_until_empty()
        return worker

    def test_the_three_ways_share_a_server(self, shop, names):
        InlineWorker(names["app"]).run_until_empty()

        assert shop.client.llen("celery") == 1
        assert receive(names["celery_app"], 1) == ["ann@example.com"]
        sent = names["smtp"].send.mock_calls
        assert sent == [call("ann@example.com"), call("bob@example.com")]
        names["celery_app"].tasks["shop.send"]("cid@example.com")
        names["smtp"].send.assert_called_with("cid@example.com")

    def test_max_attempts_includes_the_first(self, names, worker):
        names["smtp"].send.side_effect = OSError
        names["send"].enqueue("ann@example.com")

        outcomes = [attempt.outcome for attempt in worker.run_until_empty()]

        assert outcomes == ["retry"] * 4 + ["dead"]

    def test_only_the_named_exception_is_not_retried(self, names, worker, server):
        MOVING.run("Translate retries", names, server.url)
        names["payments"].charge.side_effect = Mock(status=429), OSError, ValueError
        job = names["charge"].enqueue(17)

        outcomes = [attempt.outcome for attempt in worker.run_until_empty()]

        assert outcomes == ["retry", "retry", "dead"]
        assert names["payments"].charge.mock_calls == 3 * [
            call(17, idempotency_key=f"charge-17-{job.id}")
        ]

    def test_the_chord_returns_its_result(self, names, worker, server):
        MOVING.run("Translate retries", names, server.url)  # For its imports.
        heading = "Replace a chain or a chord"

        MOVING.run(heading, names, server.url, worker.run_until_empty)

    def test_the_schedule_is_stored_in_the_server(self, shop, names, server):
        MOVING.run("Replace beat", names, server.url)

        names["app"].set_up("default")

        (schedule,) = shop.client.execute_command("XCRON LIST default")
        assert (schedule["line"], schedule["tz"]) == ("0 3 * * *", "Europe/Berlin")
        names["nightly_report"]()
        names["smtp"].send.assert_called_with("reports@example.com")
