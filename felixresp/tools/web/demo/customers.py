"""The customers of the demo's shop."""

from __future__ import annotations

import random
from contextlib import suppress
from datetime import timedelta
from itertools import count
from threading import Event

from redis import RedisError

from felixresp.tasks import QueueFull
from felixresp.tools.web.demo import shop

_NAMES = ("ann", "omar", "li.wei", "ida", "marta", "sam", "noor", "tom", "zoë", "raj")


def place_order(number: int) -> None:
    order = f"order-{number}"
    moved = ".old" if number % 11 == 0 else ""
    customer = f"{random.choice(_NAMES)}{moved}@example.com"
    size = 4 if number % 7 == 5 else random.randint(1, 2)
    items = [f"SKU-{sku}" for sku in random.sample(range(100, 300), size)]
    total = f"{size * random.uniform(9, 90):.2f}"
    named = shop.fulfil.using(once=order, once_for=shop.HOUR)
    named.enqueue(order, customer, total, items)


def keep_ordering() -> None:
    """Place 50 orders at once, so that the pages fill, then about 30 a minute."""
    shop.import_catalog.enqueue()
    shop.sales_report.using(run_after=timedelta(minutes=30)).enqueue()
    for number in count(2001):
        with suppress(QueueFull, RedisError):  # A queue may be paused for long.
            place_order(number)
        if number >= 2050:
            Event().wait(random.uniform(0.5, 3.5))
