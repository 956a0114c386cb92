"""What the Python programs share: the producer's loop, and notes outside the server.

A program is a producer with the argument `produce`, and otherwise a worker.
"""

import os
import sys
import time
import traceback
from pathlib import Path

URL = os.environ["REDIS_URL"]


def note(kind, number):
    with Path(os.environ["TALLIES"], kind).open("a") as file:
        file.write(f"{number}\n")


def work(number):
    time.sleep(0.01)
    note("done", number)


def produce(enqueue):
    """Enqueue each number of the input, and answer whether that was acknowledged."""
    for line in sys.stdin:
        try:
            enqueue(int(line))
        except Exception:
            traceback.print_exc()
            print("failed", flush=True)
        else:
            print("enqueued", flush=True)


def main(enqueue, run_worker):
    if sys.argv[1:] == ["produce"]:
        produce(enqueue)
    else:
        run_worker()
