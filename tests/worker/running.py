"""Runs a ``Worker`` in a thread or a process, and reads its queue and dead letters."""

from __future__ import annotations

import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any

import redis

from tests.support.replies import as_dict
from tests.support.waiting import WAIT_S

_TRACEBACK = re.compile(r"\n(?=Traceback |  \+ Exception Group |\.\.\.\n)")


@contextmanager
def running(worker):
    """Yields the future of ``run``. Stops the worker after the block, and waits."""
    ended = Future()

    def run():
        try:
            ended.set_result(worker.run())
        except BaseException as error:
            ended.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    try:
        yield ended
    finally:
        worker.stop()
    ended.result(WAIT_S)


@contextmanager
def program(text: str, *words: str) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(
        [sys.executable, "-c", text, *words],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def fields(reply: Any) -> dict[str, Any]:
    """Of a map, which is a list in RESP2."""
    return reply if isinstance(reply, dict) else as_dict(reply)


def left(client: redis.Redis) -> tuple[int, int]:
    """How many entries are pending, and how many were never handed out."""
    group: Any = client.xinfo_groups("jobs")
    return group[0]["pending"], group[0]["lag"]


def dead_letters(client):
    """With the traceback taken out of ``reason``, as ``traceback``."""
    letters = [fields(one) for one in client.execute_command("XDLQ LIST jobs workers")]
    for letter in letters:
        letter["reason"], *rest = _TRACEBACK.split(letter["reason"], maxsplit=1)
        letter["traceback"] = "".join(rest)
    return letters
