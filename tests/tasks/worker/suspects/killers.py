"""An application whose jobs kill their whole worker, as a memory limit does."""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path

from felixresp.tasks import App

app = App()
app.configure_queue("default", disconnect_grace_ms=100)


def note(name: str, text: object = "") -> None:
    with Path(name).open("a") as file:
        print(text, file=file)


@app.task(max_attempts=3)
def kill() -> None:
    note("kills")
    os.kill(os.getppid(), signal.SIGKILL)
    os.kill(os.getpid(), signal.SIGKILL)


@app.task(max_attempts=3)
def hold(name: str) -> int:
    """Run until a file has this name, and return the process's ID."""
    note("began", name)
    while not Path(name).exists():
        time.sleep(0.01)
    return os.getpid()


@app.task
def process_id() -> int:
    return os.getpid()


@app.on_failure
def report(message, error, will_retry) -> None:
    note("failures", f"{message.task.rpartition('.')[2]} {will_retry} {error!r}")
