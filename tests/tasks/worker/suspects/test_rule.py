"""Which lost attempts make a job a suspect, and which one is blamed on it."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from threading import Event

import pytest

from felixresp.client.step_format import steps_key
from felixresp.tasks import App, Retry, WorkerLost, current_job
from felixresp.tasks.execution import Delivery, Run, suspects
from tests.support.replies import as_dict
from tests.support.waiting import until
from tests.tasks.runs import settle


class Killed(BaseException): ...


class Worker:
    """Takes the queue's only job, again and again."""

    def __init__(self, app):
        self.app = app
        self.heard = []
        app.on_failure(lambda _, error, retry: self.heard.append((type(error), retry)))

    def call(self, command, *words):
        return self.app.server.call(*command.split(), "default", "workers", *words)

    def poll(self):
        ((entry_id, _),) = self.app.server.call("XRANGE", "default", "-", "+")
        self.call("XJOB RUN", entry_id)  # Skip a delay.
        (entry,) = until(lambda: self.call("XPOLL", "w", "LOST"))
        return Delivery.read("default", "default", entry)

    def lose(self, job):
        self.call("XEXTEND", 1, "IDS", 1, job.receipt)
        until(lambda: not as_dict(self.call("XGROUP DESCRIBE"))["claimed"])

    def die_before_the_start(self):
        self.lose(self.poll())

    def die(self, times=1):
        """Die while the job runs."""
        for _ in range(times):
            run = Run(self.app, self.poll(), Event())
            assert run.refusal is None
            with suppress(Killed), run.steps, run._job:
                run.task.func()
            self.lose(run.delivery)

    def run(self, *, late=0):
        """Run the job to its end. Its ``late`` latest losses seem to be late ones."""
        job = self.poll()
        if late:
            lost_ms = [*job.lost_ms[:-late], *[suspects.EARLY_MS] * late]
            job = replace(job, lost_ms=lost_ms)
        run = Run(self.app, job, Event())
        ending = run.call()
        if suspects.is_suspect(job):
            suspects.amend(job, ending.settlement)
        settle(run, ending)
        return ending

    def letter(self):
        (letter,) = self.call("XDLQ LIST")
        return as_dict(letter)


@pytest.fixture
def worker(app):
    return Worker(app)


def nothing(): ...


@pytest.mark.parametrize(
    ("max_attempts", "deaths", "outcome"),
    [
        (40, 3, "done"),
        (40, 4, "postponed"),
        (0, 4, "postponed"),
        (4, 3, "done"),
        (3, 2, "done"),
        (3, 3, "postponed"),
        (2, 2, "dead"),
        (1, 1, "dead"),
    ],
)
def test_early_losses_in_a_row_make_a_suspect(
    app, worker, max_attempts, deaths, outcome
):
    app.task(max_attempts=max_attempts)(nothing).enqueue()
    worker.die(deaths)

    assert worker.run().outcome == outcome
    if outcome == "postponed":
        assert worker.run().outcome == "done"
    assert worker.heard == [(WorkerLost, False)] * (outcome == "dead")


@pytest.mark.parametrize(("max_attempts", "outcome"), [(40, "done"), (4, "dead")])
def test_a_late_loss_makes_no_suspect(app, worker, max_attempts, outcome):
    app.task(max_attempts=max_attempts)(nothing).enqueue()
    worker.die(4)

    assert worker.run(late=1).outcome == outcome


def test_a_low_max_attempts_gets_no_further_run(app, worker):
    app.task(max_attempts=2)(nothing).enqueue()
    for _ in range(4):
        worker.die_before_the_start()

    assert worker.run().outcome == "dead"


def test_the_setting_turns_it_off(app, worker):
    app.configure_queue("default", poison_isolation="no")
    app.task(max_attempts=4)(nothing).enqueue()
    worker.die(4)

    assert worker.run().outcome == "dead"
    assert "in the last attempt" in worker.letter()["reason"]


def test_each_death_of_a_suspect_is_one_failed_attempt(app, worker):
    app.task(max_attempts=7, backoff=lambda attempt: 100 * attempt)(nothing).enqueue()
    worker.die(4)
    worker.run()
    endings = []
    for _ in range(3):
        worker.die()
        endings.append(worker.run())

    found = [(one.outcome, one.settlement.delay_s) for one in endings]
    assert found == [("retry", 500), ("retry", 600), ("dead", None)]
    assert worker.heard == [(WorkerLost, True)] * 2 + [(WorkerLost, False)]
    assert worker.letter()["attempts"] == 7
    assert "memory limit" in worker.letter()["reason"]


@pytest.mark.parametrize("max_attempts", [3, 40])
def test_a_suspect_that_had_not_begun_is_not_blamed(app, worker, max_attempts):
    app.task(max_attempts=max_attempts, give_up_on=Exception)(nothing).enqueue()
    worker.die(min(max_attempts, 4))
    worker.run()

    for _ in range(3):
        worker.die_before_the_start()
        assert worker.run().outcome == "postponed"

    assert worker.run().outcome == "done"
    assert worker.heard == []


def test_a_suspect_that_is_lost_late_is_not_blamed(app, worker):
    app.task(nothing).enqueue()
    worker.die(4)
    worker.run()
    worker.die()

    assert worker.run(late=1).outcome == "done"


def test_a_redriven_job_begins_anew(app, worker):
    app.task(max_attempts=3)(nothing).enqueue()
    for _ in range(2):
        worker.die(3)
        assert worker.run().outcome == "postponed"
        worker.die()
        assert worker.run().outcome == "dead"
        worker.call("XDLQ REDRIVE", "ALL")


def sleeper(app, pauses, **options):
    """Return a task that sleeps once for each name that is put in the list."""

    @app.task(**options)
    def task():
        if pauses:
            current_job().sleep(pauses.pop(), 3600)

    return task


def test_a_workflows_wait_clears_the_suspicion(app, worker):
    sleeper(app, pauses := []).enqueue()
    worker.die(4)
    worker.run()
    pauses.append("pause")
    assert worker.run().outcome == "suspended"

    job = worker.poll()
    assert not suspects.is_suspect(job)
    worker.lose(job)
    assert worker.run().outcome == "done"


def test_a_cleared_suspect_does_not_die_of_the_next_kill(app, worker):
    sleeper(app, pauses := [], max_attempts=3).enqueue()
    worker.die(3)
    worker.run()
    pauses.append("pause")
    assert worker.run().outcome == "suspended"
    worker.die()

    assert [worker.run().outcome for _ in range(2)] == ["postponed", "done"]


def test_a_job_that_is_told_to_wait_between_its_kills_is_blamed(app, worker):
    refusals = []

    @app.task(max_attempts=3)
    def task():
        if refusals:
            raise refusals.pop()

    def wait_and_die():
        refusals.append(Retry(3600, counts=False))
        assert worker.run().outcome == "suspended"
        worker.die()

    task.enqueue()
    for _ in range(3):
        wait_and_die()
    assert worker.run().outcome == "postponed"
    wait_and_die()

    assert worker.run().outcome == "dead"
    assert "memory limit" in worker.letter()["reason"]


@pytest.mark.parametrize("deaths_before", [1, 2, 3])
def test_a_drain_between_the_kills_changes_nothing(app, worker, deaths_before):
    app.task(max_attempts=3)(nothing).enqueue()
    worker.die(deaths_before)
    worker.call("XNACK", "SILENT", "IDS", 1, worker.poll().receipt)
    worker.die(3 - deaths_before)

    assert [worker.run().outcome for _ in range(2)] == ["postponed", "done"]
    assert worker.heard == []


def test_a_suspect_waits_while_its_start_cannot_be_stored(app, worker):
    job = app.task(nothing).enqueue()
    worker.die(4)
    worker.run()
    app.server.call("SET", key := steps_key("default", job.id), "no hash")

    assert worker.run().outcome == "postponed"
    app.server.call("DEL", key)
    worker.die()
    assert worker.run().outcome == "retry"


def test_a_suspect_runs_and_is_blamed_without_permission_for_its_hash(server, app):
    rules = "reset", "on", "nopass", "~*", "+@all", "-@hash"
    app.server.call("ACL", "SETUSER", "no-steps", *rules)
    worker = Worker(App(server.url.replace("//", "//no-steps:any@")))
    try:
        worker.app.task(max_attempts=3)(nothing).enqueue()
        worker.die(3)
        worker.run()
        worker.die()

        assert worker.run().outcome == "dead"
    finally:
        worker.app.close()
        app.server.call("ACL", "DELUSER", "no-steps")


def importer(app, kills):
    """Return a task of ten steps, which are killed once for each of these numbers."""

    def page(number):
        if number in kills:
            kills.remove(number)
            raise Killed

    @app.task(max_attempts=3, give_up_on=Exception)
    def import_all():
        for number in range(10):
            current_job().step(f"page-{number}", page, number)

    return import_all


def test_a_workflow_that_gets_on_survives_any_number_of_kills(app, worker):
    importer(app, list(range(1, 9))).enqueue()
    worker.die(4)
    for _ in range(4):
        assert worker.run().outcome == "postponed"
        worker.die()

    assert [worker.run().outcome for _ in range(2)] == ["postponed", "done"]
    assert worker.heard == []


def test_a_workflow_dies_of_the_step_that_keeps_killing(app, worker):
    importer(app, [1, 2, 5, 5, 5, 5]).enqueue()
    worker.die(4)
    assert worker.run().outcome == "postponed"
    worker.die()

    assert worker.run().outcome == "dead"
    assert "memory limit" in worker.letter()["reason"]
