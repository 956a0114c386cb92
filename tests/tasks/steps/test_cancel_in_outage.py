"""A cancel leaves no child running because another queue is unavailable."""

from contextlib import nullcontext
from unittest.mock import patch

import pytest
import redis

from felixresp.tasks import current_job


@pytest.fixture
def order(app):
    @app.task(queue="quotes", max_attempts=1)
    def quote(items: int) -> float:
        return 1 / items

    @app.task(queue="pay")
    def charge() -> None:
        current_job().wait_for("confirmed", bool, timeout=3600)

    @app.task
    def order(items: int) -> None:
        current_job().gather("quote", [quote.prepare(items)], return_exceptions=True)
        current_job().call("charge", charge.prepare())

    return order


def outage(app, queue):
    send = app.server.send

    def failing(commands):
        if any(queue in command for command in commands):
            raise redis.TimeoutError
        return send(commands)

    return patch.object(app.server, "send", failing)


@pytest.mark.parametrize("items", [1, 0])
def test_the_queue_of_a_join_that_has_ended(app, order, worker, client, items):
    job = order.enqueue(items)
    worker.run_until_empty()
    assert client.xlen("pay") == 1

    outcome = nullcontext() if items else pytest.raises(redis.TimeoutError)
    with outage(app, "quotes"), outcome:
        assert job.cancel(any_state=True)

    assert client.xlen("pay") == 0


def test_a_cancel_that_cannot_reach_a_child_can_be_repeated(app, order, worker, client):
    job = order.enqueue(1)
    worker.run_until_empty()
    with outage(app, "pay"), pytest.raises(redis.TimeoutError):
        job.cancel(any_state=True)

    assert job.cancel(any_state=True)
    assert client.xlen("pay") == 0
