"""The tasks of the crash run. They note their starts, ends and faults in files."""

from __future__ import annotations

import fcntl
import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO

from felixresp.tasks import App, current_job
from tests.support.children import has_ended

app = App()
# Kills use up attempts, so the tasks that must succeed have no limit.
_PATIENT = {"max_attempts": 0, "backoff": 0.05}
_DOOMED = {"max_attempts": 2, "backoff": 0.05}
app.configure_queue("default", disconnect_grace_ms=500)
app.configure_queue("parts", partitions=4, disconnect_grace_ms=500)
PARTS = 5


def _note(name: str, line: object) -> None:
    with Path(name).open("a") as file:
        file.write(f"{line}\n")


def _lock(stack: ExitStack, name: str) -> IO[str]:
    """The kernel releases the lock of a process that is killed."""
    file = stack.enter_context(Path("locks", name).open("a+", buffering=1))  # noqa: SIM115
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        _note("overlaps", name)
    return file


@contextmanager
def watched(number: int, key: str, attempt: int) -> Iterator[None]:
    """A job may start again for a retry, or if the process of its last run is gone."""
    with ExitStack() as stack:
        if key:
            _lock(stack, f"key-{key}")
        runs = _lock(stack, f"job-{number}")
        runs.seek(0)
        for last in runs.readlines()[-1:]:
            pid, failed_attempt = last.split()
            if not has_ended(pid) and not 0 < int(failed_attempt) < attempt:
                _note("needless", number)
        runs.write(f"{os.getpid()} 0\n")
        _note("started", number)
        try:
            yield
        except BaseException:
            runs.write(f"{os.getpid()} {attempt}\n")
            raise
        _note("ended", number)


@app.task(**_PATIENT)
def plain(number: int, key: str) -> None:
    with watched(number, key, current_job().attempt):
        time.sleep(0.02)


@app.task(**_PATIENT)
def lasting(number: int, key: str) -> None:
    with watched(number, key, current_job().attempt):
        while Path("hold").exists():
            time.sleep(0.05)


@app.task(**_PATIENT)
async def flaky(number: int, key: str) -> None:
    with watched(number, key, current_job().attempt):
        if current_job().attempt == 1:
            raise OSError(number)


@app.task(**_PATIENT, queue="parts")
def part(number: int) -> int:
    with watched(number, "", current_job().attempt):
        return number


@app.task(**_PATIENT)
def joining(number: int, key: str) -> None:
    """Its children have negative numbers."""
    job, numbers = current_job(), [~(PARTS * number + at) for at in range(PARTS)]
    found = job.gather("parts", map(part.prepare, numbers))
    job.sleep("nap", 0.05)
    if found != numbers:
        _note("wrong", number)
    with watched(number, key, job.attempt):
        pass


@app.task(**_DOOMED)
def failing(number: int, key: str) -> None:
    with watched(number, key, current_job().attempt):
        raise ValueError(number)


@app.task(**_DOOMED, timeout=0.1)
def hanging(number: int, key: str) -> None:
    with watched(number, key, current_job().attempt):
        time.sleep(1000)


@app.task(**_DOOMED)
def crashing(number: int, key: str) -> None:
    with watched(number, key, current_job().attempt):
        os._exit(number % 100 + 1)
