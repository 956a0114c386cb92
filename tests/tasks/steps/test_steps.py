"""step, sleep, wait_for and progress."""

from __future__ import annotations

import asyncio
import re
import uuid
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from functools import partial
from pathlib import Path
from threading import Event

import pytest

from felixresp.tasks import (
    SerializationError,
    StepError,
    Suspended,
    current_job,
)
from felixresp.tasks.execution import Delivery, Run
from felixresp.tasks.testing import InlineWorker
from tests.support.waiting import until

DAY = timedelta(days=1)


@dataclass
class Verdict:
    by: str
    on: date
    seal: bytes = b""


def test_a_retry_skips_the_steps_that_have_ended(app, worker, queues):
    calls = []

    def charge(order: int, *, name: str) -> Verdict:
        calls.append("charge")
        return Verdict(name, date(2030, 1, order))

    def ship() -> None:
        calls.append("ship")
        if calls.count("ship") == 1:
            raise OSError

    @app.task
    def order() -> Verdict:
        verdict = current_job().step("charge", charge, 7, name="ann")
        assert isinstance(verdict, Verdict)
        current_job().step("ship", ship)
        return verdict

    job = order.enqueue()

    assert [one.outcome for one in worker.run_until_empty()] == ["retry", "done"]
    assert job.result(0) == Verdict("ann", date(2030, 1, 7))
    assert calls == ["charge", "ship", "ship"]
    assert queues.step_keys() == []


def test_any_callable_can_be_a_step(app, worker):
    def path(*parts: str) -> Path:
        return Path(*parts)

    class Doubler:
        def __call__(self, n: int) -> tuple[int, int]:
            return n, n

    @app.task
    def inner() -> date:
        return date(2030, 1, 1)

    found = []

    @app.task
    def outer() -> None:
        step = current_job().step
        found[:] = [
            step("partial", partial(path, "a"), "b"),
            step("object", Doubler(), 2),
            step("class", uuid.UUID, int=1),
            step("task", inner),
            step("builtin", max, 1, 2),
            step("lambda", lambda: {"a": None}),
        ]
        current_job().sleep("again", 60)

    outer.enqueue()

    assert [one.error for one in worker.run_until_empty()] == [None]
    expected = [Path("a/b"), (2, 2), uuid.UUID(int=1), date(2030, 1, 1), 2, {"a": None}]
    assert found == expected


def test_a_deploy_may_add_drop_and_move_steps(app, worker):
    plan, calls = ["a", "b", "c"], []

    @app.task
    def flow() -> None:
        for name in plan:
            current_job().step(name, calls.append, name)
        current_job().wait_for("go", None, timeout=DAY)

    job = flow.enqueue()
    worker.run_until_empty()
    plan[:] = "c", "new", "a"
    job.signal("go")
    worker.run_until_empty()

    assert (job.result(0), calls) == (None, ["a", "b", "c", "new"])


def test_the_test_worker_skips_sleeps_in_their_order(app, worker):
    @app.task(max_attempts=1)
    def nap(days: int) -> int:
        current_job().sleep("first", timedelta(days=days))
        current_job().sleep("second", timedelta(days=days))
        return current_job().attempt

    long, short = nap.enqueue(300), nap.enqueue(1)
    attempts = worker.run_until_empty()

    assert [one.id for one in attempts] == [short.id, long.id]
    assert [round(one.after_s / 86_400) for one in attempts] == [2, 600]
    assert long.result(0) == 1


def test_a_sleep_counts_from_its_first_run(app, queues):
    @app.task
    def nap(deadline: datetime) -> bool:
        current_job().sleep("nap", deadline - datetime.now(UTC))  # Later negative.
        return datetime.now(UTC) >= deadline

    class Patient(InlineWorker):
        def _skip_to_next(self):
            return False

    job, worker = nap.enqueue(datetime.now(UTC) + DAY), Patient(app)
    worker.run_until_empty()
    (before,) = queues.jobs("SUSPENDED")
    queues.call("XJOB", "RUN", "default", "workers", before["id"])
    worker.run_until_empty()
    (after,) = queues.jobs("SUSPENDED")

    assert after["reason"] == "sleeping in nap"
    assert after["until"] == pytest.approx(before["until"], abs=30_000)
    assert queues.jobs("RETRYING") == []
    key = f"{{default}}:result:{job.id}:steps"
    assert queues.call("TTL", key) > 30.9 * 86_400
    queues.call("HSET", key, "began:nap", '{"kind":"sleep","at":0,"until":1}')
    queues.call("XJOB", "RUN", "default", "workers", before["id"])
    assert [one.outcome for one in worker.run_until_empty()] == ["done"]


def test_a_late_write_does_not_shorten_the_memory_of_a_long_sleep(app, queues):
    @app.task
    def nap() -> None:
        current_job().sleep("nap", 365 * DAY)

    job = nap.enqueue()
    (entry,) = queues.call("XPOLL", "default", "workers", "w")
    delivery = Delivery.read("default", "default", entry)
    for _ in range(2):  # The second run has lost its claim.
        assert Run(app, delivery, Event()).call().outcome == "suspended"

    assert queues.call("TTL", f"{{default}}:result:{job.id}:steps") > 394 * 86_400


@pytest.fixture(params=[1, 3], ids=["one stream", "partitions"])
def review(app, request):
    @app.task(partitions=request.param)
    def review(timeout: float = 3600) -> Verdict:
        return current_job().wait_for("verdict", Verdict, timeout=timeout)

    return review


@pytest.mark.parametrize("is_early", [False, True])
def test_the_first_signal_counts(review, worker, is_early):
    first = Verdict("ann", date(2030, 1, 1), b"\xff")
    job = review.get_result(review.enqueue().id)
    if not is_early:
        assert worker.run_until_empty() == []
    job.signal("other", 1)
    job.signal("verdict", first)
    job.signal("verdict", Verdict("bob", date(2030, 1, 2)))
    worker.run_until_empty()

    assert job.result(0) == first


def test_a_signal_to_a_finished_job_stores_nothing(review, worker, queues):
    job = review.enqueue()
    job.signal("verdict", Verdict("ann", date.min))
    worker.run_until_empty()
    job.signal("late")

    assert queues.step_keys() == []


def test_a_signal_during_the_run_is_not_lost(app, worker):
    @app.task
    def flow() -> int:
        job = current_job()
        try:
            return job.wait_for("go", int, timeout=DAY)
        finally:
            flow.get_result(job.id).signal("go", 7)

    def retries():
        return re.search(r"entries_retried:\d+", app.server.call("INFO"))[0]

    job, before = flow.enqueue(), retries()
    worker.run_until_empty()

    assert job.result(0) == 7
    assert retries() == before


def test_a_timeout_is_final(app, worker):
    seen = []

    @app.task
    def flow() -> None:
        try:
            current_job().wait_for("go", int, timeout=0.01)
        except TimeoutError:
            seen.append("timeout")
        current_job().wait_for("end", None, timeout=DAY)

    job = flow.enqueue()
    until(lambda: worker.run_until_empty() or seen)
    job.signal("go", 1)
    job.signal("end")
    worker.run_until_empty()

    assert (job.result(0), seen) == (None, ["timeout"] * 2)


def test_a_bad_signal_changes_nothing(review, queues):
    job = review.enqueue()

    with pytest.raises(SerializationError, match="the signal 'verdict'"):
        job.signal("verdict", object())
    with pytest.raises(ValueError, match="1 to 200 characters"):
        job.signal("")
    assert queues.step_keys() == []


def test_progress_is_read_with_the_status(app, worker):
    @app.task
    def flow() -> None:
        current_job().set_progress({"done": 1})
        current_job().wait_for("go", None, timeout=DAY)
        current_job().set_progress([2, None])

    job = flow.enqueue()
    assert flow.get_result(job.id).progress is None
    worker.run_until_empty()
    assert job.progress is None
    job.refresh()
    assert job.progress == {"done": 1}
    job.signal("go")
    worker.run_until_empty()
    assert flow.get_result(job.id).progress == [2, None]


def test_each_has_an_async_twin(app, worker):
    @app.task
    async def double(n: int) -> int:
        return 2 * n

    @app.task
    async def flow() -> list[int]:
        job = current_job()
        one, two = await asyncio.gather(
            job.astep("one", double, 1), job.astep("two", double, 2)
        )
        await job.aset_progress(50)
        await job.asleep("nap", DAY)
        many = await job.agather("many", [double.prepare(n) for n in (3, 4)])
        last = await job.acall("last", double.prepare(5))
        return [one, two, *many, last, await job.await_for("go", int, timeout=DAY)]

    async def main():
        job = await flow.aenqueue()
        await worker.arun_until_empty()
        await job.asignal("go", 12)
        await worker.arun_until_empty()
        return await job.aresult(0), job.progress

    assert asyncio.run(main()) == ([2, 4, 6, 8, 10, 12], 50)
    with pytest.raises(TimeoutError, match="called directly"):
        asyncio.run(flow())


def test_a_wait_holds_whoever_catches_it(app, worker, queues):
    cleanups = []

    @app.task
    def careless() -> str:
        with suppress(BaseException):
            current_job().wait_for("go", None, timeout=DAY)
        return "too early"

    @app.task
    def tidy() -> None:
        try:
            current_job().wait_for("go", None, timeout=DAY)
        finally:
            current_job().step("cleanup", cleanups.append, 1)

    @app.task
    async def grouped() -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(current_job().await_for("go", None, timeout=DAY))

    jobs = [task.enqueue() for task in (careless, tidy, grouped)]

    assert (worker.run_until_empty(), cleanups) == ([], [])
    assert queues.reasons() == ["waiting for the signal go"] * 3
    for job in jobs:
        job.signal("go")
    assert [one.outcome for one in worker.run_until_empty()] == ["done"] * 3
    assert cleanups == [1]


def test_hooks_see_no_failure_in_a_wait(app, worker):
    seen = []
    app.on_failure(lambda *details: seen.append(details))

    @app.around_run
    @contextmanager
    def watch(_):
        yield
        seen.append("left")

    @app.task
    def nap() -> None:
        current_job().sleep("nap", 5)

    nap.enqueue()
    worker.run_until_empty()

    assert seen == ["left", "left"]
    assert not issubclass(Suspended, Exception)


def test_a_suspended_job_keeps_its_key(app, worker):
    order = []

    @app.task
    def nap(name: str) -> None:
        current_job().sleep("nap", 100 - len(name))
        order.append(name)

    for name in "a", "bb":
        nap.using(key="k").enqueue(name)
    worker.run_until_empty()

    assert order == ["a", "bb"]


async def _nothing() -> None: ...


@pytest.mark.parametrize(
    ("misuse", "message"),
    [
        (
            lambda job: [job.step("a", int), job.sleep("a", 1)],
            "two steps are named 'a'",
        ),
        (lambda job: job.step("", int), "1 to 200 characters"),
        (lambda job: job.sleep(7, 1), "1 to 200 characters"),
        (lambda job: job.wait_for("a", int, timeout=1, signal=""), "1 to 200"),
        (lambda job: job.step("a", 5), "'a' takes a function"),
        (lambda job: job.step("a", _nothing), "'a' is async: await astep"),
        (lambda job: job.step("a", lambda: [object()]), "the result of the step 'a'"),
        (lambda job: job.wait_for("a", type(job), timeout=1), "the signal 'a'"),
    ],
)
@pytest.mark.parametrize("caught", [(), (StepError,)], ids=["raised", "caught"])
def test_misuse_is_not_retried(app, worker, misuse, message, caught):
    @app.task
    def flow() -> None:
        with suppress(*caught):
            misuse(current_job())

    flow.enqueue()
    (attempt,) = worker.run_until_empty()

    assert (attempt.outcome, isinstance(attempt.error, StepError)) == ("dead", True)
    assert message in str(attempt.error)


@pytest.mark.parametrize(
    ("mistake", "error"),
    [
        (lambda job: job.sleep("a", timedelta(days=400)), ValueError),
        (lambda job: job.sleep("a", float("nan")), ValueError),
        (lambda job: job.sleep("a", datetime.fromisoformat("2020-01-01")), ValueError),
        (lambda job: job.sleep("a", datetime.now(UTC) + 400 * DAY), ValueError),
        (lambda job: job.wait_for("a", int, timeout=None), ValueError),
        (lambda job: job.set_progress({1}), SerializationError),
        (lambda job: job.gather("a", [5]), TypeError),
    ],
)
def test_bad_input_is_refused_at_the_call(app, worker, mistake, error):
    @app.task
    def flow() -> None:
        with pytest.raises(error):
            mistake(current_job())

    flow.enqueue()
    flow()

    assert [one.outcome for one in worker.run_until_empty()] == ["done"]


def test_two_waits_at_once_are_refused(app, worker, queues):
    @app.task
    def child() -> None: ...

    @app.task
    async def flow() -> None:
        job = current_job()
        waits = job.acall("a", child.prepare()), job.asleep("b", 1)
        await asyncio.gather(*waits, return_exceptions=True)

    flow.enqueue()
    (attempt,) = worker.run_until_empty()

    assert "the steps 'a' and 'b' wait at once" in str(attempt.error)
    assert (attempt.outcome, queues.added()) == ("dead", 1)


def test_a_queue_with_a_max_age_has_steps_but_no_waits(app, worker):
    app.configure_queue("default", max_age_ms=3_600_000)

    @app.task
    def flow() -> None:
        current_job().step("a", int)
        current_job().sleep("b", 1)

    flow.enqueue()
    (attempt,) = worker.run_until_empty()

    assert "the step 'b' waits in a queue with max_age_ms" in str(attempt.error)


def test_a_step_cannot_change_its_kind(app, worker):
    @app.task
    def flow() -> None:
        if current_job().attempt == 1:
            current_job().step("a", int)
            raise OSError
        current_job().gather("a", [])

    flow.enqueue()

    assert "'a' was a step() before" in str(worker.run_until_empty()[1].error)
