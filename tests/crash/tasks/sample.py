"""The tasks of the crash run. Each notes in a file that it has come to its end."""

from __future__ import annotations

import os
import time
from pathlib import Path

from felixresp.tasks import App, current_job

app = App()
# Kills use up attempts, so the tasks that must succeed have no limit.
_PATIENT = {"max_attempts": 0, "backoff": 0.05}
_DOOMED = {"max_attempts": 2, "backoff": 0.05}
app.configure_queue("default", disconnect_grace_ms=500)


def _end(number: int) -> int:
    with Path("ended").open("a") as file:
        file.write(f"{number}\n")
    return number


@app.task(**_PATIENT)
def plain(number: int) -> int:
    time.sleep(0.02)
    return _end(number)


@app.task(**_PATIENT)
async def flaky(number: int) -> int:
    if current_job().attempt == 1:
        raise OSError(number)
    return _end(number)


@app.task(**_DOOMED)
def failing(number: int) -> int:
    raise ValueError(number)


@app.task(**_DOOMED, timeout=0.1)
def hanging(number: int) -> int:
    time.sleep(1000)
    return _end(number)


@app.task(**_DOOMED)
def crashing(number: int) -> int:
    os._exit(number % 100 + 1)
