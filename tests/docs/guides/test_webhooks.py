"""The examples of docs/guides/webhooks.md do what the page says."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Event, Thread

import pytest

from felixresp.cli import main
from felixresp.client.round_trips import fields_of
from felixresp.engine.rates import MINUTE_MS
from felixresp.tasks import KeyStatus, QueueFull
from felixresp.tasks.testing import InlineWorker
from tests.docs.support.pages import Page
from tests.docs.support.rules import printed, signed_in
from tests.support.server_process import HOST, ServerProcess
from tests.support.waiting import WAIT_S, until

pytestmark = pytest.mark.slow

PAGE = Page("guides/webhooks.md")
TOP = "Send webhooks"
DEAD = "Pause a dead endpoint"
BUTTON = "Give the customer a button"
RATE = "Give one customer a higher rate"
DELETE = "Delete a customer"
PRINTED_ENDPOINT = "http://127.0.0.1:9000"
PAUSED = KeyStatus(is_paused=True, waiting=3)


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        status = self.server.status if self.path == "/c7" else 200
        self.server.ids.add(self.headers["Webhook-Id"])
        self.server.orders.append(event["paid"])
        if status is None:
            self.server.hang_up.wait(WAIT_S)
        else:
            self.send_response_only(status)
            self.end_headers()


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """One whose clock a test may move."""
    directory = tmp_path_factory.mktemp("data")
    with ServerProcess.start(directory, "--durability", "none") as running:
        yield running


@pytest.fixture
def endpoint():
    """Answers c7 with its ``status``, and hangs if that is None."""
    with ThreadingHTTPServer((HOST, 0), Receiver) as web:
        web.status, web.orders, web.ids, web.hang_up = 503, [], set(), Event()
        web.url = f"http://{HOST}:{web.server_port}"
        Thread(target=web.serve_forever, args=[0.01]).start()
        yield web
        web.hang_up.set()
        web.shutdown()


@pytest.fixture
def hooks(server, client, endpoint, tmp_path, new_module):
    """hooks.py with the manual's ACL user, once the page's events are published. The
    module is for the test worker, so its pause has no end. The file is as printed."""
    printed("task-worker").for_queues("hooks").create(client)
    code = PAGE.source(signed_in(server.url), TOP, DELETE)
    assert PRINTED_ENDPOINT in code
    code = code.replace(PRINTED_ENDPOINT, endpoint.url)
    (tmp_path / "hooks.py").write_text(code)
    module = new_module("hooks")
    exec(code.replace("apause(3600)", "apause()"), vars(module))
    with closing(module.app):
        PAGE.run_prompts(TOP, {}, server.url)
        yield module


@pytest.fixture
def key(hooks):
    return hooks.app.key("hooks", "c7")


@pytest.fixture
def work(hooks):
    return InlineWorker(hooks.app).run_until_empty


@pytest.fixture
def start_without_backoff(hooks, start, tmp_path):
    """Starts a real worker, with more code at the end of hooks.py."""

    def start_with(more=""):
        path = tmp_path / "hooks.py"
        code = path.read_text().replace('queue="hooks"', 'queue="hooks", backoff=0')
        path.write_text(code + more)
        start("--processes", "1", app="hooks:app", url=hooks.app.url)

    return start_with


def until_paused(key):
    """Wait until its three jobs wait for the end of a pause."""
    until(lambda: (status := key.status()).is_paused and status.waiting == 3)


def test_a_dead_endpoint_is_tried_hourly_and_needs_no_button(
    endpoint, key, start_without_backoff, client
):
    start_without_backoff()
    until_paused(key)
    client.execute_command("DEBUG ADVANCE", 50 * MINUTE_MS)
    assert key.status().is_paused
    assert endpoint.orders == [1] * 12

    client.execute_command("DEBUG ADVANCE", 10 * MINUTE_MS)
    until_paused(key)
    assert endpoint.orders == [1] * 13

    endpoint.status = 200
    client.execute_command("DEBUG ADVANCE", 60 * MINUTE_MS)
    until(lambda: client.xlen("hooks") == 0)
    assert endpoint.orders[13:] == [1, 2, 3]
    assert client.keys("*:result:*") == []


def test_the_tenth_failing_customer_raises_the_alarm(
    hooks, key, start_without_backoff, server
):
    """They are not in ENDPOINTS, so each of their attempts fails."""

    def fail(customer):
        hooks.publish(customer, {"paid": 1})
        return hooks.app.key("hooks", customer)

    def needs_attention():
        return main(["queues", "--url", server.url]) == 3

    failing = [key, *(fail(f"gone{number}") for number in range(8))]
    start_without_backoff()
    until(lambda: all(each.status().is_paused for each in failing))
    assert not needs_attention()

    fail("tenth")

    until(needs_attention)


@pytest.mark.usefixtures("hooks")
def test_the_test_worker_would_never_finish(tmp_path):
    names = {"__name__": "hooks"}
    exec((tmp_path / "hooks.py").read_text(), names)

    with closing(names["app"]) as app, pytest.raises(RuntimeError):
        InlineWorker(app).run_until_empty(limit=30)


def test_a_dead_endpoint_is_paused_until_it_works(hooks, endpoint, work, shell):
    hooks.ENDPOINTS["c70"] = f"{endpoint.url}/c70"
    hooks.publish("c70", {"paid": 70})

    work()
    assert endpoint.orders == [1, 70, *[1] * 11]
    assert "c7" in shell.run(PAGE.blocks("sh", DEAD)[0].strip())

    for endpoint.status, orders in (503, [1]), (503, [1]), (200, [1, 2, 3]):
        endpoint.orders.clear()
        PAGE.run(BUTTON, vars(hooks), hooks.app.url)
        attempts = work()
        assert endpoint.orders == orders
    assert 25 < attempts[0].after_s / 60 < 35
    assert len(endpoint.ids) == 4


@pytest.mark.parametrize("port", ["80a", "99999"])
def test_a_malformed_url_is_paused_too(hooks, key, work, port):
    hooks.ENDPOINTS["c7"] = f"http://{HOST}:{port}/c7"

    work()

    assert key.status() == PAUSED


def test_a_real_worker_pauses_a_hanging_endpoint(endpoint, key, start_without_backoff):
    endpoint.status = None
    start_without_backoff("TIMEOUT = 0.05\n")

    until_paused(key)
    key.resume()
    until_paused(key)

    assert set(endpoint.orders) <= {1}


def test_one_customer_gets_a_higher_rate(hooks):
    PAGE.run(RATE, vars(hooks), hooks.app.url)

    reply = fields_of(hooks.app.server.call("XGROUP", "KEYS", "hooks", "workers"))
    (row,) = map(fields_of, reply["rows"])
    assert (row["key"], row["own-rate"], row["own-in-flight"]) == ("c7", 100, 0)


def test_a_customer_is_deleted_during_a_call(hooks, endpoint, key, start, client):
    endpoint.status = None
    key.limit(rate=100)
    start("--processes", "1", app="hooks:app", url=hooks.app.url)
    until(lambda: endpoint.orders)

    with ThreadPoolExecutor() as threads:
        cancelled = threads.submit(hooks.forget, "c7")
        until(lambda: key.status().is_paused)
        endpoint.hang_up.set()
        assert cancelled.result(WAIT_S) == 3

    assert (set(endpoint.orders), client.xlen("hooks")) == ({1}, 0)
    assert client.execute_command("XGROUP KEYS hooks workers RULES") == ""


def test_a_customers_dead_letters_are_discarded(hooks, work, shell, client):
    for name in "c7", "c70":
        client.xadd("hooks", {"task": hooks.deliver.name, "key": name, "priority": 1})
    work()
    assert client.execute_command("XDLQ LEN hooks workers") == 2

    shell.run(PAGE.blocks("sh", DELETE)[0].strip() + " --yes")

    assert client.execute_command("XDLQ LEN hooks workers") == 1


def test_paused_jobs_fill_the_backlog_until_they_expire(hooks, key, work, endpoint):
    hooks.publish("c7", {"paid": 4})
    hooks.app.configure_queue("hooks", max_backlog=4)
    work()
    with pytest.raises(QueueFull):
        hooks.publish("c70", {"paid": 70})

    hooks.app.configure_queue("hooks", max_age_ms=1)
    work()

    assert key.status() == KeyStatus(is_paused=True)
    assert set(endpoint.orders) == {1}
    hooks.publish("c70", {"paid": 70})
