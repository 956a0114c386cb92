"""A worker is killed before each of its requests in turn, or overtaken there by the
other jobs. No clock helps: a lost wake-up leaves the job unfinished."""

from __future__ import annotations

from collections import Counter
from datetime import timedelta
from itertools import count
from threading import Event

import pytest

from felixresp.client.round_trips import run_trips
from felixresp.client.waking import send_reports
from felixresp.tasks import App, connection, current_job
from felixresp.tasks.execution import Delivery, Run
from tests.support.sweeps import long_after
from tests.tasks.steps.conftest import Queues


class Killed(BaseException): ...


class Night:
    def __init__(self, app, monkeypatch, fault):
        self.app, self.fault = app, fault
        self.left, self.is_dead, self.is_watched = 0, False, False
        self.runs, self.broken, self.operator = Counter(), set(), lambda: False
        self.queues = Queues(app)
        real = connection._round_trip

        def round_trip(link, commands):
            self._before_request()
            return real(link, commands)

        monkeypatch.setattr(connection, "_round_trip", round_trip)

    def _before_request(self):
        if not self.is_watched:
            return
        self.left -= 1
        if self.left == 0 and self.fault == "kill":
            self.is_dead = True
        elif self.left == 0:
            self.is_watched = False
            self.work()
            self.is_watched = True
        if self.is_dead:
            raise Killed

    def work(self):
        while (job := self._poll()) or self.operator():
            if job:
                self._run(job)

    def _poll(self):
        for queue in self.app.queues:
            if reply := self.queues.call("XPOLL", queue, "workers", "w", "COUNT", 1):
                return Delivery.read(queue, queue, reply[0])
        return None

    def _run(self, job):
        send, self.is_watched = self.app.server.send, True
        try:
            settlement = Run(self.app, job, Event()).call().settlement
            if settlement.to_parent:
                run_trips(send_reports([settlement.to_parent]), send)
            send([("MULTI",), *settlement.commands(job), ("EXEC",)])
        except Killed:  # Its claim expires.
            self.is_watched = False
            nack = "XNACK", job.stream, "workers", "SILENT", "IDS", 1, job.receipt
            self.queues.call(*nack)
        self.is_watched = self.is_dead = False


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "overtake"])
@pytest.mark.parametrize("has_failure", long_after(1, [False, True]))
def test_a_join_ends_once(app: App, monkeypatch, fault, has_failure):
    night = Night(app, monkeypatch, fault)
    runs, queues = night.runs, night.queues

    @app.task(queue="a")
    def whole() -> int:
        job = current_job()
        first = job.step("first", int, "1000")
        total = sum(job.gather("parts", [part.prepare(n) for n in range(3)]))
        total += job.wait_for("go", int, timeout=timedelta(days=1))
        return first + total + job.call("after", part.prepare(100))

    @app.task(queue="b", max_attempts=1)
    def part(n: int) -> int:
        runs[n] += 1
        if n in night.broken:
            raise KeyError(n)
        return n

    def operator():
        """Acts as soon as nothing else can run."""
        if queues.dead("b"):
            night.broken.clear()
            return queues.redrive("b")
        if not runs["signal"]:
            runs["signal"] = 1
            job.signal("go", 10)
            return True
        return False

    night.operator = operator
    for point in count(1):
        queues.call("FLUSHALL")
        app.set_up("a")
        app.set_up("b")
        runs.clear()
        night.left, night.broken = point, {1} if has_failure else set()
        job = whole.enqueue()
        night.work()

        assert whole.get_result(job.id).return_value == 1113, point
        assert (queues.added("a"), queues.added("b")) == (1, 4), point
        assert runs.total() <= 5 + has_failure + (fault == "kill"), point
        assert queues.dead("a") == queues.dead("b") == [], point
        if night.left > 0:
            break
    assert point > 30
