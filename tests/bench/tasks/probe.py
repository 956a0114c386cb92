"""What the frameworks' applications share: the job, and the producer's loop."""

import asyncio
import os
import sys
import time

URL = os.environ["BENCH_URL"]
IS_ASYNC = bool(os.getenv("BENCH_ASYNC"))
_WORK_S = float(os.getenv("BENCH_WORK_MS", "0")) / 1000
_starts = os.open(os.environ["BENCH_STARTS"], os.O_WRONLY | os.O_APPEND)


def _note_start() -> None:
    """Note the time without asking the server."""
    os.write(_starts, b"%020d\n" % time.monotonic_ns())


def job() -> None:
    _note_start()
    if _WORK_S:
        time.sleep(_WORK_S)


async def async_job() -> None:
    _note_start()
    if _WORK_S:
        await asyncio.sleep(_WORK_S)


def produce(enqueue, enqueue_batch=None) -> None:
    """Enqueue N jobs for a line "each N" or "batch N" on standard input, and print when
    that began."""
    for way, count in map(str.split, sys.stdin):
        began = time.monotonic_ns()
        if way == "batch":
            enqueue_batch(int(count))
        else:
            for _ in range(int(count)):
                enqueue()
        print(began, flush=True)
