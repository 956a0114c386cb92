"""A backlog that is large enough to be prefetched, however slow the machine is."""

import pytest

from felixresp.worker.consumer import is_consumer_name
from tests.support.waiting import until
from tests.tasks.worker.prefetch import short

SLOTS = 8
WARM_UP = ["a"] * 600
# All jobs count as short, and no job has waited too long until the file "late" exists.
_CLOCK = """
import math, os, types
from felixresp.tasks.prefetch import count
from felixresp.tasks.worker import supervisor
from felixresp.tasks.worker.pool import short_jobs
count.SHORT_S = 1000
now = lambda: math.inf if os.path.exists("late") else -math.inf
short_jobs.time = types.SimpleNamespace(monotonic=now)
"""


class Backlog:
    def __init__(self, start, client, directory):
        self._start, self._client, self._directory = start, client, directory

    def add(self, task, names):
        return short.app.enqueue_many(task.prepare(name) for name in names)

    def start(self, *flags, before="", fork=True):
        app = f"{short.__name__}:app"
        return self._start(*flags, app=app, before=_CLOCK + before, fork=fork)

    def starts(self):
        path = self._directory / "starts"
        return path.read_text().split() if path.exists() else []

    def held(self, stream="default"):
        """Return the claims of task workers."""
        rows = self._pending(stream)
        return [row for row in rows if is_consumer_name(row["consumer"] or "")]

    def attempts_given_back(self):
        rows = self._pending("default")
        return {row["times_delivered"] for row in rows if not row["consumer"]}

    def wait_until_stuck(self, name, left, stream="default", slots=SLOTS):
        """Wait until such jobs have all slots, and all but ``left`` jobs are acked.
        Return how many jobs the worker holds beyond its slots."""
        until(lambda: self.starts().count(name) == slots)
        until(lambda: self._client.xlen(stream) == left)
        return len(self.held(stream)) - slots

    def wait_until_done(self):
        until(lambda: self._client.xlen("default") == 0)

    def nacks(self):
        stats = self._client.info("commandstats")
        return stats.get("cmdstat_xnack", {"calls": 0})["calls"]

    def move_clock(self):
        (self._directory / "late").touch()

    def open_gate(self):
        (self._directory / "open").touch()

    def _pending(self, stream):
        return self._client.xpending_range(stream, "workers", "-", "+", 10_000)


@pytest.fixture
def backlog(start, server, client, tmp_path):
    short.app.url = server.url
    yield Backlog(start, client, tmp_path)
    short.app.close()


def numbered(count):
    return [f"n{number}" for number in range(count)]
