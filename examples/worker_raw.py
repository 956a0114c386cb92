"""worker.py with plain commands, to port to other clients: python worker_raw.py

The worker extends its claim while a job runs, nacks a failed job with the reason, and
on SIGTERM finishes the current job and exits.
"""

from __future__ import annotations

import gzip
import os
import shutil
import signal
import socket
import sys
import threading
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import redis
from redis.connection import parse_url

STREAM, GROUP = "jobs", "workers"
# One consumer name for each process: the server redelivers a dead worker's jobs.
NAME = f"{socket.gethostname()}-{os.urandom(4).hex()}"
VISIBILITY_MS = 30_000
HEARTBEAT_S = 10.0
RETRIES = 60
OPTIONS = {
    "decode_responses": True,
    "encoding_errors": "surrogateescape",  # A file's name need not be UTF-8.
    "max_connections": 2,  # One for the job, one for its heartbeat.
    "retry": None,  # send() retries.
    "socket_timeout": 5,  # Longer than a poll's BLOCK.
}

stopping = threading.Event()


def work(job: dict[str, str]) -> None:
    """Your work goes here. A job may run twice, so keep it idempotent."""
    with open(job["file"], "rb") as source, gzip.open(job["file"] + ".gz", "wb") as out:
        shutil.copyfileobj(source, out)


@contextmanager
def heartbeat(client: redis.Redis, entry: str) -> Iterator[None]:
    """Keep extending the claim on the entry until the block ends."""
    done = threading.Event()

    def extend() -> None:
        claim = ("IDS", 1, entry, "CONSUMER", NAME)
        while not done.wait(HEARTBEAT_S):
            with suppress(redis.RedisError):  # The next heartbeat may succeed.
                client.execute_command("XEXTEND", STREAM, GROUP, VISIBILITY_MS, *claim)

    thread = threading.Thread(target=extend)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def send(client: redis.Redis, *args: object) -> Any:
    """Run a command, and retry during an outage unless the worker is stopping."""
    for _ in range(RETRIES):
        try:
            return client.execute_command(*args)
        except redis.AuthenticationError:
            raise
        except (redis.ConnectionError, redis.TimeoutError) as error:
            print("the server is unavailable:", error, file=sys.stderr)
            if stopping.is_set():
                sys.exit()  # A job that was not acknowledged is redelivered.
            time.sleep(1)
    return client.execute_command(*args)


def handle(client: redis.Redis, entry: str, job: dict[str, str]) -> None:
    try:
        with heartbeat(client, entry):
            work(job)
    except (Exception, SystemExit) as error:
        claim = ("IDS", 1, entry, "CONSUMER", NAME)
        text = traceback.format_exception_only(error)[0].strip()
        reason = text[:200].encode(errors="replace")
        send(client, "XNACK", STREAM, GROUP, "FAIL", *claim, "REASON", reason)
    else:
        send(client, "XACK", STREAM, GROUP, entry)


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    url = os.environ.get("REDIS_URL", "redis://localhost:6379")
    # With from_url, options in the URL would win over ours.
    pool = redis.ConnectionPool(**parse_url(url) | OPTIONS)
    client = redis.Redis(connection_pool=pool)
    with suppress(redis.ResponseError):  # The group already exists.
        send(client, "XGROUP", "CREATE", STREAM, GROUP, "0", "MKSTREAM")
    poll = ("XPOLL", STREAM, GROUP, NAME, "COUNT", 1, "BLOCK", 1000)
    while not stopping.is_set():
        for entry, fields, _ in send(client, *poll):
            handle(client, entry, dict(zip(fields[::2], fields[1::2], strict=True)))


if __name__ == "__main__":
    main()
