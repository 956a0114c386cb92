"""The run's task and its producer. They write TaskNotes into the current directory."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from itertools import count
from pathlib import Path

from felixresp.tasks import App
from tests.crash.partitions.hosts import NAME, PASSWORD, PORT

STOP_FILE = "stop"
_KEYS = 4

app = App(f"redis://:{PASSWORD}@{NAME}:{PORT}")


@app.task(queue="ledger")
def book(key: int, number: int) -> None:
    started_ns = time.monotonic_ns()
    time.sleep(0.15)
    _note("run", key, number, started_ns)


def produce() -> None:
    for number in count():
        if Path(STOP_FILE).exists():
            return
        key, started_ns = number % _KEYS, time.monotonic_ns()
        with suppress(Exception):  # Then the job may run or not.
            book.using(key=str(key)).enqueue(key, number)
            _note("enqueue", key, number, started_ns)
        time.sleep(0.2)


def _note(kind: str, key: int, number: int, started_ns: int) -> None:
    with Path(f"tasks-{os.getpid()}").open("a") as file:
        file.write(f"{kind} {key} {number} {started_ns} {time.monotonic_ns()}\n")
