"""The application whose jobs are in `unfinished.tgz`; they name it `shop`.

It runs in the unpacked archive, and each task writes what it did to the file `notes`.
"""

from __future__ import annotations

import os
import sqlite3
from datetime import timedelta
from pathlib import Path

from felixresp.tasks import App, current_job

app = App(os.environ["SHOP_URL"], outbox=lambda: sqlite3.connect("shop.db"))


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
    who = job.wait_for("who", str, timeout=timedelta(days=360))
    note(f"approved by {who}")


@app.task
def mail(to: str) -> None:
    """A row of the outbox."""
    note(f"mail to {to}")
