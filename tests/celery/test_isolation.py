"""Which tasks a worker runs together, after workers have died with them."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from felixresp.celery.attempts import Attempt
from felixresp.celery.deliveries import Delivery
from felixresp.celery.isolation import Isolation


class Worker:
    """Stands in for Celery's consumer, its timer and the deliveries."""

    def __init__(self):
        self.running, self.due, self.timer = [], [], self
        self.on_task_request = self.running.append
        self.isolation = Isolation(self, self)

    @property
    def any_submitted(self):
        return bool(self.running)

    def call_after(self, _seconds, function):
        self.due.append(function)
        return function

    def rounds(self, attempts):
        """Receive tasks in these attempts, and yield those that run together."""
        for number in attempts:
            delivery = Delivery(None, None, Attempt(number, 5), 0)
            self.isolation.submit(SimpleNamespace(delivery=delivery))
        while self.running or self.due:
            if self.due:
                self.due.pop()()
            assert self.running
            yield sorted(request.delivery.attempt.number for request in self.running)
            while self.running:
                self.running.pop().delivery.is_settled = True


@pytest.mark.parametrize(("attempt", "together"), [(2, 200), (3, 100), (4, 10), (5, 1)])
def test_fewer_run_together_in_each_attempt(attempt, together):
    rounds = Worker().rounds([attempt] * 200)

    assert list(rounds) == [[attempt] * together] * (200 // together)


def test_a_last_attempt_waits_for_running_tasks_and_holds_back_later_ones():
    assert list(Worker().rounds([1, 5, 1, 4, 5])) == [[1], [5], [5], [1, 4]]


def test_other_tasks_do_not_wait_for_ever(monkeypatch):
    monkeypatch.setattr("felixresp.celery.isolation._PAUSE_MAX_S", 0)

    assert list(Worker().rounds([1, 5, 1, 4, 5])) == [[1, 1, 4, 5], [5]]
