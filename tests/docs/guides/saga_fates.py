"""Services for the guide's saga, at which each order meets a fate of its own.

The worker loads ``app``, in a folder with the guide's orders.py.
"""

import os
import signal
import time
from concurrent.futures import Future
from functools import partial
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace

SERVICES = (
    *("reserve", "charge_card", "book_courier"),
    *("cancel_if_booked", "refund_if_charged", "release"),
)
ATTEMPTS = 3


def fail():
    raise ConnectionError


def crash():
    os.kill(os.getpid(), signal.SIGKILL)


NO_COURIER = {"book_courier": [fail] * ATTEMPTS}
# The order's result, and what the first calls of a service do after their effect. Later
# calls succeed, so a wrong retry would ship the order.
FATES = {
    "no failure": ("shipped", {}),
    "a brief failure": ("shipped", {"charge_card": [fail]}),
    "a lasting failure": ("undone", {"charge_card": [fail] * ATTEMPTS}),
    "a decline": ("declined", {"charge_card": [lambda: False]}),
    "a failing query between steps": ("shipped", {"query": [fail]}),
    "a timeout": ("undone", {"charge_card": [fail, fail, lambda: time.sleep(600)]}),
    "a crash": ("undone", {"charge_card": [fail, fail, crash]}),
    "a result that cannot be stored": ("undone", {"charge_card": [object]}),
    "a failed child": ("undone", NO_COURIER),
    "a future's timeout": (
        "undone",
        {"charge_card": [lambda: Future().result(0)] * ATTEMPTS},
    ),
    "a kill in the undo": ("undone", NO_COURIER | {"refund_if_charged": [crash]}),
    "a failing undo": ("undone", NO_COURIER | {"refund_if_charged": [fail]}),
    "a redrive": ("undone", NO_COURIER | {"refund_if_charged": [fail] * ATTEMPTS}),
}


def serve(service, order, *_):
    calls = Path(f"order-{order}")
    with calls.open("a") as file:
        print(service, file=file)
    earlier = calls.read_text().split().count(service) - 1
    _, faults = list(FATES.values())[order]
    if left := faults.get(service, [])[earlier:]:
        return left[0]()
    return True


def app():
    def prepare_after_a_query(order):
        serve("query", order)
        return ship.prepare(order)

    orders = import_module("orders")
    for service in SERVICES:
        setattr(orders, service, partial(serve, service))
    ship, orders.ship = orders.ship, SimpleNamespace(prepare=prepare_after_a_query)
    for task in orders.app.tasks.values():
        vars(task).update(backoff=lambda _: 0, timeout=task.timeout and 3)
    vars(orders.place_order).update(max_attempts=ATTEMPTS)
    return orders.app
