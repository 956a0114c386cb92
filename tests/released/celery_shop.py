"""The Celery application whose task waits in `unfinished.tgz`."""

from __future__ import annotations

import os
from pathlib import Path

from celery import Celery

import felixresp.celery

app = Celery("shop", broker=os.environ["SHOP_URL"].replace("redis:", "felixresp:"))
felixresp.celery.configure(app)


@app.task(name="shop.legacy")
def legacy(word: str) -> None:
    with Path("notes").open("a") as file:
        file.write(f"celery {word}\n")
