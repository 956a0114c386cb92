"""What the frameworks' applications share: the empty job, and the producer's loop."""

import os
import sys
import time

URL = os.environ["BENCH_URL"]
_starts = os.open(os.environ["BENCH_STARTS"], os.O_WRONLY | os.O_APPEND)


def job() -> None:
    """Notes when it started, without asking the server."""
    os.write(_starts, b"%020d\n" % time.monotonic_ns())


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
