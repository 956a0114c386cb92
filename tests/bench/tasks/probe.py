"""What the frameworks' applications share: the empty job, and the producer's loop."""

import os
import sys
import time

URL = os.environ["BENCH_URL"]
_starts = os.open(os.environ["BENCH_STARTS"], os.O_WRONLY | os.O_APPEND)


def job() -> None:
    """Notes when it started, without asking the server."""
    os.write(_starts, b"%020d\n" % time.monotonic_ns())


def produce(enqueue) -> None:
    """For each number on standard input: enqueue so many, and print when that began."""
    for count in map(int, sys.stdin):
        began = time.monotonic_ns()
        for _ in range(count):
            enqueue()
        print(began, flush=True)
