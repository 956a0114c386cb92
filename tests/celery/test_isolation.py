"""Which tasks a worker runs together, after workers have died with them."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from kombu.utils.limits import TokenBucket

from felixresp.celery.attempts import Attempt
from felixresp.celery.deliveries import Delivery
from felixresp.celery.isolation import Isolation


class Worker:
    """Stands in for Celery's consumer, its timer, the deliveries and the server."""

    def __init__(self):
        self.running, self.due, self.timer = [], [], self
        self.queue, self.unstarted = [], []
        self.task_buckets = {"unlimited": None, "limited": TokenBucket(1)}
        self.isolation = Isolation(self, self)

    @property
    def any_submitted(self):
        return bool(self.running)

    def unstarted_requests(self):
        return self.unstarted.copy()

    def on_task_request(self, request):
        self.unstarted.remove(request)
        self.running.append(request)

    def call_after(self, _seconds, function):
        self.due.append(function)
        return function

    def receive(self, number):
        def give_back():
            request.delivery.is_settled = True
            self.unstarted.remove(request)
            self.queue.append(number)

        delivery = Delivery(None, None, Attempt(number, 5), 0)
        request = SimpleNamespace(delivery=delivery, give_back=give_back)
        self.unstarted.append(request)
        return request

    def rounds(self, attempts):
        """Receive tasks in these attempts, and yield those that run together."""
        self.queue += attempts
        while self.queue or self.unstarted:
            for _ in range(0 if self.is_paused() else len(self.queue)):
                self.isolation.submit(self.receive(self.queue.pop(0)))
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


def test_a_last_attempt_waits_for_running_tasks_and_gives_back_later_ones():
    worker = Worker()
    rounds = worker.rounds([1, 5, 1, 4, 5])

    assert (next(rounds), worker.queue) == ([1], [1, 4, 5])
    assert list(rounds) == [[5], [1], [5], [4]]


def test_last_attempts_in_a_row_share_one_pause(monkeypatch):
    clock = SimpleNamespace(now=0, monotonic=lambda: clock.now)
    monkeypatch.setattr("felixresp.celery.isolation.time", clock)
    worker, rounds = Worker(), []

    for together in worker.rounds([5, 5, 5, 1]):
        rounds.append(together)
        clock.now += 70
        worker.due.pop()()

    assert rounds == [[5], [5], [1, 5]]


def test_other_tasks_do_not_wait_for_ever(monkeypatch):
    monkeypatch.setattr("felixresp.celery.isolation._PAUSE_MAX_S", 0)

    assert list(Worker().rounds([1, 5, 1, 4, 5])) == [[1, 1, 4, 5], [5]]


def test_a_task_that_is_given_back_uses_no_token_of_its_rate_limit():
    worker = Worker()
    bucket = worker.task_buckets["limited"]
    bucket.add((worker.receive(1), 1))

    assert next(worker.rounds([5])) == [5]
    assert (worker.queue, list(bucket.contents)) == ([1], [])
