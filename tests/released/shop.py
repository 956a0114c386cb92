"""The application whose jobs are in `unfinished.tgz`; they name it `shop`.

It runs in the unpacked archive, and each task writes what it did to the file `notes`.
While the archive is recorded, tasks fail or hang, so that their jobs stay unfinished.
"""

from __future__ import annotations

import asyncio
import os
import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from pathlib import Path
from uuid import UUID

from pydantic import SecretStr

from felixresp.tasks import App, ChildFailed, Retry, current_job

YEAR = timedelta(days=360)
CODE_AGE_MAX_S = 30
RECORDING = "SHOP_RECORDING" in os.environ

app = App(os.environ["SHOP_URL"], outbox=lambda: sqlite3.connect("shop.db"))
app.configure_queue("codes", max_age_ms=CODE_AGE_MAX_S * 1000)


def note(line: str) -> None:
    with Path("notes").open("a") as file:
        file.write(f"{line}\n")


@app.task(queue="parts")
def square(n: int) -> int:
    return n * n


@app.task
def total() -> None:
    """Suspended in its join; no child has run."""
    job = current_job()
    job.step("begin", note, "total began")
    squares = job.gather("squares", [square.prepare(n) for n in range(5)])
    note(f"total {sum(squares)}")


@app.task
def approval() -> None:
    """Waits for its signal. The file `approval` has the job's ID."""
    job = current_job()
    job.step("begin", note, "approval began")
    who = job.wait_for("who", str, timeout=YEAR)
    note(f"approved by {who}")


@app.task
def mail(to: str) -> None:
    """A row of the outbox."""
    note(f"mail to {to}")


# --- Since 0.5.0. The file `ids` has the ID of each task's job.


class Declined(Exception):
    def __init__(self, code: int) -> None:
        super().__init__("no money")
        self.code = code


def charge(who: str) -> None:
    note(f"{who} charges")
    if RECORDING:
        raise Declined(402)


@app.task
def saga() -> None:
    """Suspended in the handler of a stored failure."""
    job = current_job()
    try:
        job.step("charge", charge, "saga")
    except Declined as error:
        job.step("release", note, "saga releases")
        job.wait_for("go", bool, timeout=YEAR)
        note(f"saga ends with {error.code} {error}")


@app.task
async def parallel() -> None:
    """Suspended after a stored failure, which has cancelled the other step."""
    job = current_job()
    slow_began = asyncio.Event()

    async def slow() -> None:
        if RECORDING:
            slow_began.set()
            await asyncio.sleep(YEAR.total_seconds())
        note("parallel ships")

    async def failing() -> None:
        if RECORDING:
            await slow_began.wait()
        charge("parallel")

    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(job.astep("slow", slow))
            group.create_task(job.astep("charge", failing))
    except ExceptionGroup:
        await job.astep("release", note, "parallel releases")
    await job.await_for("go", bool, timeout=YEAR)
    note("parallel ends")


@app.task(max_attempts=1)
def pay(who: str) -> None:
    charge(who)


@app.task
def parent() -> None:
    """It has caught ChildFailed, so a bulk redrive leaves its child out."""
    job = current_job()
    try:
        job.call("pay", pay.prepare("child"))
    except ChildFailed:
        job.wait_for("go", bool, timeout=YEAR)
        note("parent gives up")


if RECORDING:

    @app.task
    def double(n: int) -> int:
        note(f"double {n}")
        return 2 * n
else:

    @app.task
    def double(n: int, added_by_a_deploy: int = 0) -> int:
        note(f"double {n}")
        return added_by_a_deploy


@app.task
def joined() -> None:
    """Past a join, a step without an annotation, and a first wait for its signal."""
    job = current_job()
    doubles = job.gather("doubles", [double.prepare(n) for n in (1, 2)])
    value = job.step("value", lambda: (UUID(int=7), {b"x"}) if RECORDING else None)
    try:
        job.wait_for("first", bool, timeout=0, signal="go")
    except TimeoutError:
        job.wait_for("second", bool, timeout=YEAR, signal="go")
        note(f"joined {doubles} {value == (UUID(int=7), {b'x'})}")


@app.task
def hang(n: int) -> None:
    """The first job was cancelled while it ran, and still holds the second's key."""
    note(f"hang {n}")
    if RECORDING:
        time.sleep(YEAR.total_seconds())


@app.task(queue="codes")
def code() -> None:
    """A row that has grown too old in the outbox."""
    note("a stale code")


# --- Since 0.6.0.


@app.task(failed_steps="retry")
def patient() -> None:
    """Suspended after a failure that is not stored, so it charges again."""
    job = current_job()
    try:
        job.step("charge", charge, "patient")
    except Declined:
        job.step("alert", note, "patient alerts")
    job.wait_for("go", bool, timeout=YEAR)
    note("patient ends")


@app.task
def again() -> None:
    """Suspended after a step that succeeded when it was called again."""
    job = current_job()
    try:
        job.step("charge", charge, "again")
    except Declined:
        job.step("charge", note, "again pays")
    job.wait_for("go", bool, timeout=YEAR)
    note("again ends")


@app.task
def detour() -> None:
    """Suspended on its second path."""
    job = current_job()
    if RECORDING and job.attempt == 1:
        job.step("look", note, "detour looks")
        raise Retry(0)
    job.step("fetch", note, "detour fetches")
    job.wait_for("go", bool, timeout=YEAR)
    note("detour ends")


@app.task(max_attempts=1)
def advised() -> None:
    """A dead letter with a stored failure, which its handler had raised again."""
    job = current_job()
    try:
        job.step("charge", charge, "advised")
    except Declined:
        job.step("release", note, "advised releases")
        if RECORDING:
            raise
        note("advised ends")


# --- Since 0.7.0.

app.configure_queue("default", history=1000)


@app.task
def order(number: int) -> int:
    """Both jobs have a name. The first has succeeded, and the second is suspended."""
    job = current_job()
    job.step("pay", note, f"order {number} pays")
    if number == 2:
        job.wait_for("go", bool, timeout=YEAR)
        note("order 2 ends")
    return number


def order_once(number: int):
    return order.using(once=f"order-{number}", once_for=YEAR).enqueue(number)


# --- Since 0.8.0.


@app.task(max_attempts=1)
def limited() -> None:
    """It was told to wait, which has not used its only attempt."""
    note(f"limited {'waits' if RECORDING else 'ends'} in {current_job().attempt}")
    if RECORDING:
        raise Retry(YEAR, counts=False)


@app.task(queue="parts")
def label(n: int) -> str:
    note(f"label {n}")
    return f"label-{n}"


@app.task
def starter() -> None:
    """Suspended after a step that has stored a job, which has not run."""
    job = current_job()
    started = job.step("start", label.enqueue, 7)
    job.wait_for("go", bool, timeout=YEAR)
    note(f"starter ends with {started.result(timeout=YEAR.total_seconds())}")


# --- Since 0.9.0.


@app.task(queue="hooks")
def hook(customer: str, n: int) -> None:
    """Two jobs wait behind the paused key `ann`. The job of `bob` has run."""
    note(f"hook {n} of {customer}")


def send_hook(customer: str, n: int):
    return hook.using(key=customer).enqueue(customer, n)


# --- Since 0.10.0.


@app.task
def aliased() -> None:
    """Waits for a signal that has the name of a later step."""
    job = current_job()
    job.wait_for("first", bool, timeout=YEAR, signal="go")
    job.step("go", note, "aliased ends")


@app.task
def deposit() -> None:
    current_job().step("deposit", note, "pooled pays")


@app.task
def pooled() -> None:
    """Suspended after a step that was stored in a thread pool.

    In the archive of 0.10.0 it began under FELIXRESP_POOL_CALLS=shared, and submitted
    the task itself.
    """
    with ThreadPoolExecutor(1) as pool:
        pool.submit(deposit.__wrapped__).result()
    current_job().wait_for("go", bool, timeout=YEAR)
    note("pooled ends")


@app.task(queue="parts")
def report(token: SecretStr, at: datetime) -> None:
    """Waits with the key "True", a `unique` value, a secret and a time with a zone.

    Only the archive of 0.10.0 has its job, since later releases refuse a secret.
    """
    note(f"report {token.get_secret_value()} {at.isoformat()}")


# --- Since 0.11.0.


@app.task
def refunded() -> None:
    """Suspended after an undo that a later run skips, so it must stop."""
    job = current_job()
    try:
        charge("refunded")
    except Declined:
        job.step("refund", note, "refunded refunds")
        job.wait_for("go", bool, timeout=YEAR)
    job.step("ship", note, "refunded ships")


@app.task
def undone() -> None:
    """Suspended after an undo that a later run reaches again, so it goes on."""
    job = current_job()
    try:
        raise Declined(402)
    except Declined:
        job.step("refund", note, "undone refunds")
        job.wait_for("go", bool, timeout=YEAR)
    job.step("end", note, "undone ends")


@app.task(queue="parts")
def zoned(at: datetime) -> None:
    """Waits with a time zone, and with a `unique` value for its task."""
    note(f"zoned {at.tzinfo}")
