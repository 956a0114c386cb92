"""Celery on felixresp:// works as the user of docs/operate/acl.md.

On redis:// it runs in tests/docs/operate/framework_users.py.
"""

from __future__ import annotations

import pytest
from celery import chord, group

from conformance.servers import shard_flags
from tests.celery.running import Shop
from tests.docs.support.rules import (
    PASSWORD,
    celery_user,
    denied,
    turn_default_off,
    used,
)
from tests.support.server_process import HOST, ServerProcess
from tests.support.sweeps import long_after
from tests.support.waiting import WAIT_S, until

pytestmark = pytest.mark.slow
WORKER = "one@here"


@pytest.fixture(scope="module", params=long_after(1, ["one server", "shards"]))
def server(request, tmp_path_factory):
    flags = shard_flags() if request.param == "shards" else []
    with ServerProcess.start(tmp_path_factory.mktemp("data"), *flags) as running:
        yield running


@pytest.fixture
def shop(server, tmp_path):
    """The application signs in as Celery's user, and ``client`` as an administrator."""
    place = f"printed:{PASSWORD}@{HOST}:{server.port}"
    settings = {
        "broker_url": f"felixresp://{place}/0",
        "result_backend": f"redis://{place}/1",
        "task_send_sent_event": True,
    }
    with (
        turn_default_off(server.port) as admin,
        Shop(tmp_path, server.port, **settings) as one,
    ):
        celery_user("mail").create(admin)
        one.client = admin
        yield one
        print("denied:", denied(admin))  # Shown if the test fails.


def start_worker(shop):
    """With events, gossip and mingle, on the default queue and another."""
    worker = shop.worker("-E", "-Q", "celery,mail", "-n", WORKER)
    until(lambda: "ready." in worker.log or denied(shop.client))
    assert denied(shop.client) == set()
    return worker


def value_of(result):
    """Poll for the result. Celery still subscribes to it, which needs the channel."""
    if result.parent is not None:  # Or Celery would keep it beyond the server's end.
        value_of(result.parent)
    until(result.ready)
    return result.get(WAIT_S)


def run_tasks(shop):
    add, sum_up = shop.app.tasks["add"], shop.app.tasks["sum_up"]
    canvas = chord([add.s(n) for n in range(5)], sum_up.s()) | add.s(100)
    assert value_of(canvas()) == 110
    results = group(add.s(n) for n in range(2))()
    assert value_of(results) == [0, 1]
    results.save()  # It publishes on a channel of its own.
    results.forget()
    assert value_of(shop.send("add", 1, queue="mail", priority=3, countdown=0.1)) == 1
    value_of(shop.send("poll"))  # It retries.
    shop.send("read", "missing")
    until(shop.dead_letters)


def control_the_worker(shop):
    control, worker = shop.app.control, {"destination": [WORKER], "timeout": WAIT_S}
    assert control.ping(**worker) == [{WORKER: {"ok": "pong"}}]
    control.revoke("revoked", reply=True, **worker)
    revoked = shop.send("note", "revoked", task_id="revoked")
    until(lambda: revoked.state == "REVOKED")


def test_the_user_of_the_manual_is_denied_nothing(shop):
    worker = start_worker(shop)
    events = shop.start("events", "--dump")
    run_tasks(shop)
    control_the_worker(shop)
    until(lambda: value_of(shop.send("add", 1)) and "task succeeded" in events.log)

    shop.send("hold", "held")
    until(lambda: shop.starts("held"))
    worker.kill()
    worker = start_worker(shop)
    until(lambda: shop.starts("held") == 2)
    until(lambda: {"xextend", "xoverview"} <= used(shop.client))  # Each has a timer.
    shop.release("held")
    shop.until_idle()
    worker.process.terminate()
    assert worker.process.wait(WAIT_S) == 0

    shop.send("add", 1, countdown=3600)
    assert shop.app.control.purge() == 1
    assert denied(shop.client) == set()
