"""The workers and tasks of one cell on one broker, and the steps that events share."""

from __future__ import annotations

import time
from contextlib import ExitStack
from itertools import count

from tests.celery.events.outcomes import OTHERS, Outcome, Task
from tests.celery.running import ALONE, PREFETCHING, Shop
from tests.support.waiting import until

# How many tasks a busy worker logs as received. gevent and solo block at the last one.
_RECEIVED = {"prefork": 1 + OTHERS, "threads": 1 + OTHERS, "gevent": 2, "solo": 1}
POOLS = tuple(_RECEIVED)
_OTHERS = [f"other-{number}" for number in range(OTHERS)]


def has_ended(worker):
    return worker.process.poll() is not None


class Cell(ExitStack):
    """A task's name in the file of starts is also its ID."""

    def __init__(self, folder, broker, pool, options, seconds):
        super().__init__()
        self.broker, self.pool, self._seconds = broker, pool, seconds
        self._numbers = count()
        self._worker_quit = False
        # No event reaches this backend, so a difference is the broker's.
        (results := folder / "results").mkdir()
        self.shop = self.enter_context(
            Shop(
                folder,
                broker.primary.port,
                broker_url=broker.url(broker.primary),
                result_backend=f"file://{results}",
                **broker.settings(options),
            )
        )

    def send(self, first):
        """A chain that begins with this task, and the others behind it."""
        chain = self._signature(first, "first") | self._signature("note", "second")
        chain.on_error(self._signature("note", "errback")).delay()
        for name in _OTHERS:
            self._signature("note", name).delay()

    def worker(self, *servers):
        url = self.broker.url(*servers or [self.broker.primary])
        flags = f"--pool={self.pool}", f"--hostname=worker{next(self._numbers)}"
        words = "worker", "-c1", "-linfo", *ALONE, PREFETCHING, *flags
        return self.shop.start(*words, broker_url=url)

    def busy_worker(self, *servers):
        """It runs the first task until release(), and has prefetched what it can."""
        self.send("hold")
        worker = self.worker(*servers)
        until(lambda: self.shop.starts("first"))
        until(lambda: worker.log.count("] received") >= _RECEIVED[self.pool])
        return worker

    def release(self):
        self.shop.release("first")

    def run_beside_a_spare(self):
        """Return a second worker, which has had time to take what the first lost."""
        spare = self.worker()
        # The length of the task. Nothing should happen, so there is nothing to poll.
        time.sleep(self._seconds)
        until(lambda: " ready." in spare.log)
        return spare

    def carry_on(self, worker):
        """The busy worker must keep its tasks, and then consume again by itself."""
        spare = self.run_beside_a_spare()
        spare.process.terminate()
        until(lambda: has_ended(spare) or self.shop.starts("first") > 1)
        self.release()
        until(lambda: has_ended(spare))
        # As on Redis with kombu 5.7. In production it would be started again.
        if "Unrecoverable error" in worker.log:
            self._worker_quit = True
            until(lambda: has_ended(worker))
            self.worker()

    def drain(self):
        """Wait for the one worker that is left. An empty queue is not enough: a task
        may be acked and still run. So one marker follows the tasks that the worker
        has, and another follows the links and errbacks that those send."""
        until(self.broker.is_drained)
        for name in ("marker-1", "marker-2"):
            self._signature("note", name).delay()
            until(lambda name=name: self._task(name).state == "SUCCESS")
        until(self.broker.is_drained)

    def outcome(self, stuck_at=""):
        return Outcome(
            first=self._task("first"),
            second=self._task("second"),
            others=tuple(map(self._task, _OTHERS)),
            errbacks=self.shop.starts("errback"),
            unacked=self.broker.unacked(),
            worker_quit=self._worker_quit,
            stuck_at=stuck_at,
        )

    def _signature(self, task, name):
        # A failover changes the primary.
        app = self.shop.variant(broker_url=self.broker.url(self.broker.primary))
        return app.tasks[task].si(name).set(task_id=name)

    def _task(self, name):
        meta = self.shop.app.backend.get_task_meta(name, cache=False)
        return Task(self.shop.starts(name), meta["status"])
