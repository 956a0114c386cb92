"""The tasks of the demo's shop. They only pretend to call other services.

An order's number decides what goes wrong, so every run shows the same kinds of trouble.
The tasks are ``async``, so that killing one job spares the others.
"""

from __future__ import annotations

import asyncio
import random
from contextlib import suppress
from datetime import timedelta

from felixresp.tasks import App, Backoff, QueueFull, current_job

HOUR = timedelta(hours=1)

app = App("unix:///dev/null")  # A placeholder: the demo sets the real URL later.
for _queue in ("orders", "payments", "shipping", "mail", "images", "reports"):
    app.configure_queue(_queue, history=1000)
app.configure_queue("images", rate="1 3000", max_backlog=1000)


class CardDeclined(Exception):
    pass


class MailRefused(Exception):
    pass


async def work(seconds: float) -> None:
    await asyncio.sleep(seconds * random.uniform(0.5, 1.5))


def _is_every(nth: int, order: str) -> bool:
    return sum(order.encode()) % nth == 0


async def reserve(items: list[str]) -> None:
    await work(1)
    if len(items) > 3 and current_job().attempt == 1:
        msg = "no reply from stock.example.com"
        raise TimeoutError(msg)


@app.task(name="shop.fulfil", queue="orders", backoff=3)
async def fulfil(order: str, customer: str, total: str, items: list[str]) -> str:
    job = current_job()
    await job.astep("reserve stock", reserve, items)
    payment = charge.using(once=order, once_for=HOUR)
    await job.astep("request payment", payment.aenqueue, order, customer, total)

    try:
        await job.await_for("paid", bool, timeout=timedelta(minutes=10))
    except TimeoutError:
        return "not paid"

    parcels = [book_parcel.prepare(order, n + 1) for n in range(len(items))]
    await job.agather("ship", parcels)
    review = ask_for_review.using(key=customer, run_after=timedelta(minutes=15))
    await job.astep("ask for a review", review.aenqueue, customer, order)
    return "shipped"


@app.task(
    name="shop.charge",
    queue="payments",
    backoff=Backoff(15, maximum=120),
    give_up_on=CardDeclined,
)
async def charge(order: str, customer: str, amount: str) -> str:
    job = current_job()
    await work(0.6)

    if order.endswith("13"):
        msg = f"the card of {customer} has no funds for {amount}"
        raise CardDeclined(msg)
    if _is_every(9, order) and job.attempt < 5:
        msg = "no reply from pay.example.com"
        raise TimeoutError(msg)
    if _is_every(3, order) and job.attempt < 5:
        msg = f"pay.example.com: 502 Bad Gateway for {order}"
        raise ConnectionError(msg)

    if workflow := await fulfil.afind(order):
        await workflow.asignal("paid", value=True)
    await send_receipt.using(key=customer).aenqueue(customer, order)
    return f"ch_{job.id[-6:]}"


@app.task(name="shop.book_parcel", queue="shipping", backoff=20)
async def book_parcel(order: str, parcel: int) -> str:
    await work(60 if parcel == 4 else 2)  # The slow ones leave time to kill a job.
    if parcel == 3 and current_job().attempt < 3:
        msg = "ship.example.com: 503 Service Unavailable"
        raise ConnectionError(msg)
    return f"https://ship.example.com/track/{order}/{parcel}"


@app.task(name="shop.send_receipt", queue="mail", max_attempts=1)
async def send_receipt(to: str, order: str) -> str:
    await work(0.3)
    if ".old@" in to:
        msg = f"550 no such user: {to}"
        raise MailRefused(msg)
    if random.random() < 0.03:  # By chance, so that a retry from the dashboard helps.
        msg = f"452 mailbox full: {to}"
        raise MailRefused(msg)
    return f"sent the receipt for {order}"


@app.task(name="shop.ask_for_review", queue="mail")
async def ask_for_review(to: str, order: str) -> str:
    await work(0.3)
    return f"asked {to} about {order}"


@app.task(name="shop.resize_photo", queue="images")
async def resize_photo(name: str, width: int = 800) -> str:
    await work(2)
    return f"{width}/{name}"


@app.cron("* * * * *", name="shop.import_catalog", queue="reports", unique=True)
async def import_catalog() -> int:
    skus = random.sample(range(100, 300), random.randint(10, 18))
    with suppress(QueueFull):  # Someone has paused the queue.
        await app.aenqueue_many(resize_photo.prepare(f"SKU-{sku}.jpg") for sku in skus)
    return len(skus)


@app.cron("0 3 * * *", name="shop.sales_report", queue="reports", unique=True)
async def sales_report() -> str:
    await work(10)
    return "sales.csv"
