"""What the Python frameworks' programs share: one producer and two worker processes."""

from __future__ import annotations

import multiprocessing
import os
import sys
import time
from collections.abc import Callable

_WORKERS = 2
_JOB_TIMEOUT_S = 120
_fork = multiprocessing.get_context("fork")
_done = _fork.Semaphore(0)


def job() -> None:
    """Counts itself without asking the server."""
    _done.release()


def serve(work: Callable[[], object], enqueue: Callable[[], object]) -> None:
    def quietly() -> None:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        work()

    workers = [_fork.Process(target=quietly) for _ in range(_WORKERS)]
    for worker in workers:
        worker.start()
    try:
        for jobs in map(int, sys.stdin):
            began = time.monotonic()
            for _ in range(jobs):
                enqueue()
            if not all(_done.acquire(timeout=_JOB_TIMEOUT_S) for _ in range(jobs)):
                sys.exit("a job did not run")
            print(time.monotonic() - began, flush=True)
    finally:
        for worker in workers:
            worker.kill()
