import time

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


@app.task(name="steps", max_attempts=1)
def steps():
    current_job().step("outside", transaction.atomic(Order.objects.count))
    with transaction.atomic():
        current_job().step("inside", Order.objects.count)
        current_job().step("again", Order.objects.count)


@app.on_failure
async def record_failure(message, *_):
    if message.task == "fail":
        await Order.objects.acreate()
