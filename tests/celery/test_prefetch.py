"""With configure(), real workers claim a task for each free slot, and no more."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from celery.signals import task_received
from kombu.common import QoS

from felixresp.celery.prefetch import PrefetchCount
from tests.celery.running import ALONE
from tests.support.waiting import until

PAST = datetime(2020, 1, 1, tzinfo=UTC)
FUTURE = datetime(9000, 1, 1, tzinfo=UTC)
# The flags of each pool, and its number of slots.
POOLS = {
    "prefork": ("-c2", 2),
    "threads": ("-c2 --pool=threads", 2),
    "gevent": ("-c2 --pool=gevent", 2),
    "solo": ("-c2 --pool=solo", 1),
    "autoscale": ("--autoscale=2,1", 2),
}


@pytest.mark.slow
@pytest.mark.parametrize("has_eta", [False, True])
@pytest.mark.parametrize("pool", POOLS)
def test_a_worker_claims_only_for_free_slots(shop, pool, has_eta):
    flags, slots = POOLS[pool]
    # Celery would ignore an eta from before the machine's start.
    eta = datetime.now(UTC) if has_eta else None
    for number in range(6):
        shop.send("hold", str(number), eta=eta)

    shop.worker(*ALONE, *flags.split())

    for ended in range(3):
        until(lambda ended=ended: len(shop.starts()) == ended + slots)
        until(lambda ended=ended: shop.group()["backlog"] == 6 - ended)
        assert shop.group()["claimed"] == slots
        shop.release(shop.starts()[ended])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flags", "settings"),
    [(["--prefetch-multiplier=3"], {}), ([], {"worker_prefetch_multiplier": 3})],
)
def test_the_applications_own_multiplier_has_precedence(shop, flags, settings):
    for number in range(6):
        shop.send("hold", str(number))

    shop.worker(*ALONE, *flags, **settings)

    until(shop.starts)
    assert shop.group()["claimed"] == 3


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent", "autoscale"])
def test_after_a_reconnect_a_worker_fills_each_free_slot_and_no_more(shop, pool):
    shop.send("hold", "before")
    worker = shop.worker(*ALONE, *POOLS[pool][0].split(), grace={})
    until(shop.starts)

    shop.client.client_kill_filter(_type="normal")
    until(lambda: worker.log.count("Connected to") == 2)
    for name in ("first", "second", "third"):
        shop.send("hold", name)

    until(lambda: shop.starts("first"))
    assert shop.group()["lag"] == 2
    shop.release("before")
    until(lambda: shop.starts("second"))
    assert shop.group()["lag"] == 1


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"])
def test_tasks_that_wait_for_their_rate_limit_take_no_slot(shop, pool):
    for name in "abcde":
        shop.send("note", name)
    shop.send("hold", "other")
    for name in "fghijk":
        shop.send("note", name)

    limits = {"note": {"rate_limit": "1/h"}}
    shop.worker(*ALONE, *POOLS[pool][0].split(), task_annotations=limits)

    until(lambda: (shop.group()["claimed"], shop.group()["backlog"]) == (8, 11))
    until(lambda: sorted(shop.starts()) == ["a", "other"])
    shop.release("other")


@pytest.mark.parametrize(("eta", "count"), [(PAST, 2), (FUTURE, 3)])
def test_only_a_task_that_must_wait_in_the_worker_raises_the_count(eta, count):
    consumer = Mock()
    qos = QoS(None, 2)
    PrefetchCount(consumer).attach(qos)

    task_received.send(consumer, request=SimpleNamespace(eta=eta))
    assert qos.increment_eventually() == count
    assert qos.increment_eventually(4) == count + 4  # The pool grows.
    assert qos.decrement_eventually() == 6


def test_a_full_worker_soon_looks_for_a_free_slot_however_long_its_tasks_run(
    shop, monkeypatch
):
    """Nothing wakes a gevent worker when a task ends."""
    wait = Mock()
    monkeypatch.setattr("kombu.transport.redis.Transport.drain_events", wait)
    shop.send("note", "long")
    with shop.app.connection() as connection:
        channel = connection.default_channel
        channel.basic_qos(prefetch_count=1)
        channel.basic_get("celery")
        channel.delivered_at = time.monotonic() - 3600

        connection.drain_events(timeout=2)

    assert wait.call_args.args[1] == 0.05
