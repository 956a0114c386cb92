"""The customers of the demo's shop, and the limits that let it run for days."""

from __future__ import annotations

import random
from datetime import timedelta
from itertools import count
from threading import Event

from felixresp.cli.web_demo import shop
from felixresp.job_format import GROUP

_NAMES = ("ann", "omar", "li.wei", "ida", "marta", "sam", "noor", "tom", "zoe", "raj")
_PAUSED_CUSTOMER = "kim@example.com"
_FIRST_ORDERS = range(2001, 2051)
_ENTRIES_MAX = 5000  # Only a queue that is paused for an hour or more grows to this.


def open_shop() -> None:
    """Enqueue enough jobs that the pages have something to show at once."""
    shop.import_catalog.enqueue()
    shop.sales_report.using(run_after=shop.HOUR).enqueue()
    for number in _FIRST_ORDERS:
        place_order(number)
    _pause_a_customer()


def _pause_a_customer() -> None:
    """Hold the mail of a customer who orders no more, so that no jobs pile up."""
    shop.app.key("mail", _PAUSED_CUSTOMER).pause()
    for number in (1987, 1992, 1998):
        send_receipt = shop.send_receipt.using(key=_PAUSED_CUSTOMER)
        send_receipt.enqueue(_PAUSED_CUSTOMER, f"order-{number}")


def keep_ordering() -> None:
    for number in count(_FIRST_ORDERS.stop):
        Event().wait(seconds_to_next_order())
        _discard_dead_letters(older_than=shop.HOUR)
        lengths = shop.app.server.send([("XLEN", queue) for queue in shop.app.queues])
        if max(lengths) < _ENTRIES_MAX:
            place_order(number)


def seconds_to_next_order() -> float:
    return random.uniform(0.5, 3.5)


def place_order(number: int) -> None:
    order = f"order-{number}"
    outdated = ".old" if number % 11 == 0 else ""
    customer = f"{random.choice(_NAMES)}{outdated}@example.com"
    size = 4 if number % 7 == 5 else random.randint(1, 2)
    items = [f"SKU-{sku}" for sku in random.sample(range(100, 300), size)]
    total = f"{size * random.uniform(9, 90):.2f}"
    named = shop.fulfil.using(once=order, once_for=shop.HOUR)
    named.enqueue(order, customer, total, items)


def _discard_dead_letters(older_than: timedelta) -> None:
    now_s, _ = shop.app.server.call("TIME")
    old = "ALL", "UNTIL", (int(now_s) - older_than.seconds) * 1000
    shop.app.server.send(
        [("XDLQ", "DISCARD", queue, GROUP, *old) for queue in shop.app.queues]
    )
