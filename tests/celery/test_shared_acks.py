"""Acks go in the request of the next poll, and neither harms the other."""

from __future__ import annotations

import threading
from contextlib import suppress
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from kombu import Connection, Queue

from felixresp.celery.deliveries import Deliveries
from felixresp.celery.shared_acks import SharedAcks
from tests.celery.running import ALONE
from tests.storage.postgresql.proxy import Proxy
from tests.support.server_process import HOST
from tests.support.waiting import until

ACK = b"\nXACK\r"
POLL = b"\nXREADGROUP\r"


def url_through_proxy(shop, server, breaks):
    proxy = shop.enter_context(Proxy(server.port, breaks))
    return f"felixresp://{HOST}:{proxy.port}"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pool", "acks_late", "shared"),
    [
        ("prefork", True, 10),
        ("threads", True, 10),
        ("solo", True, 0),
        ("prefork", False, 0),
    ],
)
def test_late_acks_go_with_the_poll_unless_a_task_could_block_them(
    shop, server, pool, acks_late, shared
):
    requests = []
    url = url_through_proxy(shop, server, lambda data, _: requests.append(data))
    for number in range(10):
        shop.send("note", number)

    shop.worker(*ALONE, f"--pool={pool}", broker_url=url, task_acks_late=acks_late)
    shop.until_idle()

    assert sum(request.count(ACK) for request in requests) == 10
    assert sum(ACK in request and POLL in request for request in requests) == shared


@pytest.mark.slow
def test_no_ack_waits_for_a_poll_that_blocks(shop):
    for name in ("first", "second"):
        shop.send("hold", name)
    shop.worker(*ALONE, "-c2", options={"polling_interval": 3600})
    until(lambda: len(shop.starts()) == 2)

    shop.release("first")
    until(lambda: shop.group()["backlog"] == 1)
    shop.release("second")
    shop.until_idle()

    shop.send("note", "later")
    until(lambda: shop.starts("later"))


@pytest.mark.slow
@pytest.mark.parametrize("lost", [ACK, b'["next"]'], ids=["request", "reply"])
def test_a_lost_connection_repeats_no_task_and_costs_no_attempt(shop, server, lost):
    is_cut = threading.Event()

    def breaks(data, _from_server):
        if is_cut.is_set() or lost not in data:
            return False
        is_cut.set()
        return True

    shop.send("note", "acked")
    shop.send("hold", "next")
    shop.worker(*ALONE, grace={}, broker_url=url_through_proxy(shop, server, breaks))

    until(lambda: shop.starts("next") and shop.group()["backlog"] == 1)
    assert is_cut.is_set()
    assert shop.starts() == ["acked", "next"]
    assert [job["attempts"] for job in shop.jobs("RUNNING")] == [1]


class Worker:
    """A worker's channel with two slots. The test runs the turns of its event loop."""

    def __init__(self, shop):
        options = {"polling_interval": 0.02}
        self.connection = shop.enter_context(
            Connection(shop.url, transport_options=options)
        )
        self.channel = self.connection.default_channel
        self.deliveries = Deliveries(Mock())
        self.deliveries.attach(self.channel)
        self.hub = SimpleNamespace(on_tick=set())
        self.acks = SharedAcks(self.channel, self.deliveries, self.hub)

        self.messages = []
        consumer = self.connection.Consumer(
            [Queue("celery")], on_message=self.messages.append
        )
        consumer.qos(prefetch_count=2)
        consumer.consume()

    def receive(self, count):
        def has_received():
            with suppress(TimeoutError):
                self.connection.drain_events(timeout=0.05)
            return len(self.messages) == count

        until(has_received)

    def ack(self, index):
        message = self.messages[index]
        self.deliveries.find(message.delivery_tag).may_share_ack = True
        message.ack()
        self.end_turn()

    def end_turn(self):
        for callback in self.hub.on_tick:
            callback()


@pytest.fixture
def worker(shop):
    """It holds two tasks, and two more are waiting."""
    for number in range(4):
        shop.send("note", number)
    worker = Worker(shop)
    worker.receive(2)
    return worker


@pytest.fixture
def patient(monkeypatch):
    monkeypatch.setattr("felixresp.celery.shared_acks._REPLY_WAIT_S", 3600)


@pytest.mark.usefixtures("patient")
def test_an_ack_waits_for_the_reply_to_an_earlier_one_and_joins_the_next_poll(
    shop, worker
):
    worker.ack(0)
    worker.ack(1)
    until(lambda: shop.group()["backlog"] < 4)
    assert shop.group()["backlog"] == 3

    worker.receive(4)

    assert shop.group()["backlog"] == 2
    assert not worker.deliveries.find(worker.messages[1].delivery_tag)


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("event", ["overdue", "shutdown", "pool shrinks"])
def test_a_waiting_ack_goes_alone_if_no_poll_will_take_it(
    shop, worker, monkeypatch, event
):
    worker.ack(0)
    worker.ack(1)

    if event == "overdue":
        monkeypatch.setattr("felixresp.celery.shared_acks._REPLY_WAIT_S", 0)
    elif event == "shutdown":
        worker.acks.close()
    else:
        monkeypatch.setattr(worker.channel.qos, "can_consume", lambda: False)
    worker.end_turn()

    assert shop.group()["backlog"] == 2
    monkeypatch.undo()
    worker.receive(3)  # The late reply to the first ack is not taken for the poll's.


def test_a_paused_worker_sends_its_ack_alone(shop, worker):
    worker.deliveries.is_paused = lambda: True

    worker.ack(0)

    assert (shop.group()["backlog"], shop.group()["lag"]) == (3, 2)


def test_a_refused_ack_is_sent_again_and_spares_the_polls_task(shop, worker):
    refusal = "EVAL", "return redis.error_reply('TRYAGAIN not now')", 0
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(worker.channel.streams, "ack_commands", lambda _: [refusal])
        worker.ack(0)

    worker.receive(3)
    assert shop.group()["backlog"] == 4
    worker.end_turn()

    assert shop.group()["backlog"] == 3
    assert [job["attempts"] for job in shop.jobs("RUNNING")] == [1, 1]
