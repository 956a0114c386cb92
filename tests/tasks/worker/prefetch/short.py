"""Tasks that are short, unless a job's name says otherwise."""

import asyncio
import ctypes
import os
import signal
import threading
from pathlib import Path
from typing import Annotated

from pydantic import AfterValidator

from felixresp.tasks import App
from tests.support.waiting import until

app = App()
app.configure_queue("other")


def _crash_if_told(name: str) -> str:
    if name == "bomb" and Path("starts").exists():  # Only in the worker.
        os._exit(7)
    return name


def _note_start(name: str) -> None:
    with Path("starts").open("a") as file:
        print(name, file=file)


def _work(name: Annotated[str, AfterValidator(_crash_if_told)]) -> None:
    _note_start(name)
    if name == "gate":
        until(Path("open").exists)
    elif name == "hang":
        threading.Event().wait()
    elif name == "crash":
        os._exit(7)
    elif name == "freeze":
        Path("pid").write_text(f"{os.getpid()}\n")
        signal.raise_signal(signal.SIGSTOP)
    elif name == "gil":  # This holds the GIL until the test opens the FIFO.
        ctypes.PyDLL(None).open(b"fifo", os.O_RDONLY)


plain = app.task(_work, name="plain", max_attempts=3)
timed = app.task(_work, name="timed", max_attempts=3, timeout=3600)
hasty = app.task(_work, name="hasty", max_attempts=3, timeout=3)
fragile = app.task(_work, name="fragile", max_attempts=2, queue="fragile")


@app.task(max_attempts=3)
async def coroutine(name: str) -> None:
    _note_start(name)
    while name == "hang" or (name == "gate" and not Path("open").exists()):
        await asyncio.sleep(0.01)
