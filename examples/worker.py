"""A worker that compresses the files that producer.py names: python worker.py

It renews its claim on a job while the work goes on, gives a job that failed back with
the reason, and on SIGTERM finishes the job that it has and ends.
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
# Each process has a name of its own: what a dead one left comes back by itself.
NAME = f"{socket.gethostname()}-{os.urandom(4).hex()}"
CLAIM_MS = 30_000
RENEW_S = 10.0
RETRIES = 60
OPTIONS = {
    "decode_responses": True,
    "encoding_errors": "surrogateescape",  # A file's name need not be UTF-8.
    "max_connections": 2,  # One is for the job, and one renews its claim.
    "retry": None,  # send() retries.
    "socket_timeout": 5,  # It must be longer than a poll.
}

stopping = threading.Event()


def work(job: dict[str, str]) -> None:
    """Your work goes here. A job may run twice: let the second time do no harm."""
    with open(job["file"], "rb") as source, gzip.open(job["file"] + ".gz", "wb") as out:
        shutil.copyfileobj(source, out)


@contextmanager
def renewed(client: redis.Redis, entry: str) -> Iterator[None]:
    """Until the block is left, the claim on the entry does not lapse."""
    done = threading.Event()

    def renew() -> None:
        claim = ("IDS", 1, entry, "CONSUMER", NAME)
        while not done.wait(RENEW_S):
            with suppress(redis.RedisError):  # The next time may be in time, too.
                client.execute_command("XEXTEND", STREAM, GROUP, CLAIM_MS, *claim)

    thread = threading.Thread(target=renew)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def send(client: redis.Redis, *words: object) -> Any:
    """Retries while the server is away, unless the worker is told to stop."""
    for _ in range(RETRIES):
        try:
            return client.execute_command(*words)
        except redis.AuthenticationError:
            raise
        except (redis.ConnectionError, redis.TimeoutError) as error:
            print("the server is unavailable:", error, file=sys.stderr)
            if stopping.is_set():
                sys.exit()  # A job that was not acknowledged is redelivered.
            time.sleep(1)
    return client.execute_command(*words)


def handle(client: redis.Redis, entry: str, job: dict[str, str]) -> None:
    try:
        with renewed(client, entry):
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
    with suppress(redis.ResponseError):  # The group is there already.
        send(client, "XGROUP", "CREATE", STREAM, GROUP, "0", "MKSTREAM")
    poll = ("XPOLL", STREAM, GROUP, NAME, "COUNT", 1, "BLOCK", 1000)
    while not stopping.is_set():
        for entry, fields, _ in send(client, *poll):
            handle(client, entry, dict(zip(fields[::2], fields[1::2], strict=True)))


if __name__ == "__main__":
    main()
