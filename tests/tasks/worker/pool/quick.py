"""A task that is quick, unless its job says otherwise."""

import os
import threading
from contextvars import ContextVar
from pathlib import Path

from felixresp.tasks import App
from tests.support.waiting import WAIT_S

SLOTS = 8

app = App()
_all_slots = threading.Barrier(SLOTS)
_is_used = ContextVar("is_used", default=False)


@app.task(max_attempts=1)
def work(name: str) -> str:
    assert not _is_used.get()
    _is_used.set(True)
    with Path("starts").open("a") as file:
        print(name, file=file)
    if name == "crash":
        os._exit(7)
    if name == "meet":
        _all_slots.wait(WAIT_S)
    if name == "hang":
        threading.Event().wait()
    return threading.current_thread().name
