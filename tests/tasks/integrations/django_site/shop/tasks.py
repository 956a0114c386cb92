import time
from contextlib import suppress

from asgiref.sync import sync_to_async
from django.db import transaction
from jobs import app

from felixresp.tasks import current_job
from shop.database.base import opened
from shop.models import Order


@app.task(name="count", max_attempts=1)
def count():
    return Order.objects.count()


@app.task(name="acount", max_attempts=1)
async def acount():
    return await Order.objects.acount()


@app.task(name="hang_up")
def hang_up():
    """Behind Django's back, as a database does."""
    for connection in opened:
        connection.close()


@app.task(name="stall", max_attempts=1, timeout=0.2)
async def stall():
    await sync_to_async(time.sleep)(60)


@app.task(name="fail", max_attempts=1)
def fail():
    raise ValueError


def add_order() -> None:
    Order.objects.create()


def add_order_quietly() -> None:
    with suppress(Exception):
        add_order()


def add_order_later() -> None:
    transaction.on_commit(add_order)


@app.task(name="steps", max_attempts=1)
def steps():
    current_job().step("outside", transaction.atomic(add_order))
    with transaction.atomic():
        current_job().step("read", transaction.atomic(Order.objects.count))
        current_job().step("call", abs, 1)
        add_order()  # This is no step, so a retry repeats it.


@app.task(name="write_in_atomic")
def write_in_atomic(function: str):
    with transaction.atomic():
        current_job().step("write", globals()[function])


@app.on_failure
async def record_failure(message, *_):
    if message.task == "fail":
        await Order.objects.acreate()
