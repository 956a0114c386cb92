"""A failure that the task has handled is final. Any other is retried."""

from __future__ import annotations

import asyncio
import gc
import weakref
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from threading import Event

import pytest

from felixresp.tasks import ChildFailed, Retry, StepError, TaskTimeout, current_job
from felixresp.tasks.steps.failures import cancelled
from tests.tasks.steps.shop import Declined

# --- handlers


def typed(shop):
    try:
        shop.do("charge")
    except Declined:
        shop.do("undo")
        raise


def bare(shop):
    try:
        shop.do("charge")
    except:
        shop.do("undo")
        raise


def wrapped(shop):
    try:
        shop.do("charge")
    except Declined as error:
        shop.do("undo")
        current_job().sleep("pause", 60)
        raise KeyError from error


def replaced(shop):
    try:
        shop.do("charge")
    except Declined:
        shop.do("undo")
        raise KeyError from None


def retry_in_an_outer_clause(shop):
    try:
        try:
            shop.do("charge")
        except Declined:
            shop.do("undo")
            raise
    except Declined:
        raise Retry from None


def retry_in_a_decorator(shop):
    try:
        typed(shop)
    except Declined as error:
        raise Retry from error


async def in_a_subtask(shop):
    await asyncio.gather(returned_exceptions(shop))


def within_a_step(shop):
    current_job().step("outer", typed, shop)


def in_a_pool(shop):
    with ThreadPoolExecutor(2) as pool:
        try:
            pool.submit(shop.do, "charge").result()
        except Declined:
            pool.submit(shop.do, "undo").result()
            raise


def inspected_future(shop):
    with ThreadPoolExecutor(2) as pool:
        if error := pool.submit(shop.do, "charge").exception():
            shop.do("undo")
            raise error


async def gathered(shop):
    try:
        await asyncio.gather(shop.ado("charge"))
    except Declined:
        await asyncio.gather(shop.ado("undo"))
        raise


async def returned_exceptions(shop):
    (error,) = await asyncio.gather(shop.ado("charge"), return_exceptions=True)
    if error:
        await shop.ado("undo")
        raise error


async def task_group(shop):
    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(shop.ado("charge"))
    except* Declined:
        await shop.ado("undo")
        raise


async def own_timeout(shop):
    async def charge() -> None:
        if shop.failures.pop("charge", 0):
            limit.reschedule(0)
            await asyncio.Event().wait()
        shop.effect("charge")

    try:
        async with asyncio.timeout(None) as limit:
            await current_job().astep("charge", charge)
    except TimeoutError:
        await shop.ado("undo")
        raise


@pytest.mark.parametrize(
    "flow",
    [
        typed,
        bare,
        wrapped,
        replaced,
        retry_in_an_outer_clause,
        retry_in_a_decorator,
        in_a_subtask,
        within_a_step,
        in_a_pool,
        inspected_future,
        gathered,
        returned_exceptions,
        task_group,
        own_timeout,
    ],
)
def test_what_was_undone_is_never_charged(run, shop, worker, queues, flow):
    assert run(flow) == ["dead"]
    queues.redrive()

    assert [one.outcome for one in worker.run_until_empty()] == ["dead"]
    assert shop.effects == ["undo"]
    reason = queues.dead()[0]["reason"]
    assert ("--from-start" in reason, "raise Retry" in reason) == (True, True)


@pytest.mark.parametrize("error", [Declined, Retry])
def test_an_undo_that_fails_is_retried(run, shop, error):
    def flow(shop):
        try:
            shop.do("charge")
        except Declined:
            shop.error = error
            shop.do("undo")

    shop.failures["undo"] = 2

    assert (run(flow), shop.effects) == (["retry", "retry", "done"], ["undo"])


def test_a_redrive_charges_nothing_after_the_steps_expire(run, shop, worker, queues):
    run(typed)
    queues.call("DEL", *queues.step_keys())

    for _ in range(2):
        queues.redrive()
        (attempt,) = worker.run_until_empty()
        assert "steps have expired" in str(attempt.error)
    assert shop.effects == ["undo"]


def test_steps_outlast_a_late_retry(run, queues):
    days = []

    def flow(shop):
        days.extend(queues.call("TTL", key) / 86_400 for key in queues.step_keys())
        shop.do("charge")

    assert run(flow, backoff=100 * 86_400) == ["retry", "done"]
    assert days[0] > 100


@pytest.mark.slow(everywhere=True)
def test_handled_failures_are_not_kept_in_memory(run, shop):
    alive = weakref.WeakSet()

    def flow(shop):
        for name in shop.failures:
            try:
                shop.do(name)
            except Declined as error:
                alive.add(error)
        gc.collect()
        assert len(alive) < 125

    shop.failures.update(map(str, range(150)))

    assert run(flow, max_attempts=1) == ["done"]


def two_in_a_pool(shop):
    with suppress(Declined), ThreadPoolExecutor(1) as pool:
        for future in [pool.submit(shop.do, name) for name in ("book", "charge")]:
            future.result()
    shop.do("undo")


def dropped_by_a_pool(shop):
    may_go_on = Event()
    with ThreadPoolExecutor(1) as pool:
        booking = pool.submit(shop.do, "book")
        pool.submit(current_job().step, "slow", may_go_on.wait, 30)
        shipping = pool.submit(shop.do, "ship")
        if current_job().attempt > 1:  # A replay is past the slow step at once.
            wait([shipping], 30)
        if booking.exception():
            shipping.cancel()
        may_go_on.set()
    shop.do("undo")


async def cancelling_the_charge(shop):
    began = asyncio.Event()

    async def charge() -> None:
        began.set()
        if shop.failures.pop("charge", 0):
            await asyncio.Event().wait()
        shop.effect("charge")

    async with asyncio.TaskGroup() as group:
        group.create_task(current_job().astep("charge", charge))
        with suppress(TimeoutError):  # A later run must not begin the charge.
            await asyncio.wait_for(
                began.wait(), 30 if "charge" in shop.failures else 0.2
            )
        await shop.ado("book")


async def a_cancelled_sibling(shop):
    try:
        await cancelling_the_charge(shop)
    except* Declined:
        await shop.ado("undo")


def test_retry_also_calls_the_cancelled_steps(run, shop, monkeypatch):
    async def flow(shop):
        try:
            await asyncio.wait_for(cancelling_the_charge(shop), 30)
        except ExceptionGroup:
            await shop.ado("other")
            raise Retry from None

    monkeypatch.setattr(cancelled, "_MARGIN_S", 600)
    shop.failures["book"] = 1

    assert run(flow, max_attempts=2) == ["retry", "done"]
    assert sorted(shop.effects) == ["book", "charge", "other"]


@pytest.mark.parametrize(
    "flow", [two_in_a_pool, dropped_by_a_pool, a_cancelled_sibling]
)
def test_the_retry_of_an_undo_calls_no_failed_step(run, shop, flow):
    shop.failures.update(book=1, undo=1)

    assert (run(flow), shop.effects) == (["retry", "done"], ["undo"])


# --- no handlers


def beside_a_handled_failure(shop):
    with ThreadPoolExecutor(1) as pool:
        first = pool.submit(current_job().step, "parse", int, "x")
        second = pool.submit(shop.do, "charge")
    if first.exception():
        shop.do("other")
    second.result()


def one_thread_for_both(shop):
    with ThreadPoolExecutor(1) as pool:
        futures = [pool.submit(shop.do, name) for name in ("charge", "other")]
        for future in futures:
            future.result()


async def awaited_later(shop):
    charging = asyncio.create_task(shop.ado("charge"))
    await asyncio.wait([charging])
    await shop.ado("other")
    await charging


async def siblings(shop):
    turn = asyncio.Lock()

    async def part(name):
        async with turn:
            await asyncio.create_task(shop.ado(name))

    error, _ = await asyncio.gather(
        part("charge"), part("other"), return_exceptions=True
    )
    if error:
        raise error


def reporting(shop):
    try:
        shop.do("charge")
    except Declined:
        shop.do("other")
        current_job().sleep("pause", 60)
        raise Retry from None


@pytest.mark.parametrize(
    "flow",
    [
        beside_a_handled_failure,
        one_thread_for_both,
        awaited_later,
        siblings,
        reporting,
    ],
)
def test_a_failure_without_an_undo_is_retried(run, shop, queues, flow):
    shop.failures["charge"] = 2

    assert run(flow) == ["retry", "retry", "done"]
    assert (shop.effects, queues.step_keys()) == (["other", "charge"], [])


def test_an_error_that_is_not_caught_undoes_nothing(run, shop):
    shop.error, shop.failures["charge"] = ConnectionError, 2

    assert (run(typed, max_attempts=2), shop.effects) == (["retry", "dead"], [])


def test_retry_forgets_only_the_failure_of_its_handler(run, shop):
    def flow(shop):
        try:
            shop.do("first")
        except Declined:
            reporting(shop)

    shop.failures["first"] = 1

    assert (run(flow), shop.effects) == (["retry", "done"], ["other", "charge"])


@pytest.mark.parametrize("is_in_step", [False, True])
def test_no_undo_begins_for_a_retry(run, shop, is_in_step):
    def flow(shop):
        try:
            (shop.do if is_in_step else shop.effect)("charge")
        except Exception:
            shop.do("undo")
            raise

    shop.error = Retry

    assert (run(flow), shop.effects) == (["retry", "done"], ["charge"])


def test_no_undo_begins_for_a_result_that_cannot_be_stored(run, shop, queues):
    def flow(shop):
        with suppress(StepError):
            current_job().step("charge", lambda: object())  # noqa: PLW0108
        shop.do("undo")

    assert (run(flow), shop.effects) == (["dead"], [])
    assert queues.dead()[0]["reason"].startswith("InvalidStepResult")


def test_a_bare_except_does_not_turn_a_wait_into_a_failure(run):
    def flow(_):
        try:
            current_job().sleep("pause", 60)
        except BaseException:
            raise Retry from None

    assert run(flow) == ["done"]


def test_an_error_that_comes_of_a_swallowed_wait_is_no_failure(run):
    def flow(_):
        ended = []
        with suppress(BaseException):
            ended.append(current_job().sleep("pause", 60))
        ended.pop()

    assert run(flow) == ["done"]


def test_a_step_of_a_failure_hook_is_no_handler(app, run, shop):
    app.on_failure(lambda *_: shop.do("other"))

    assert run(lambda shop: shop.do("charge")) == ["retry", "done"]
    assert shop.effects == ["other", "charge"]


# --- children


@pytest.fixture
def children(app, shop):
    task = app.task(name="child", queue="bank", max_attempts=1)(shop.effect)
    calls = [task.prepare("pack"), task.prepare("charge")]
    return lambda: current_job().gather("both", calls)


def test_a_caught_child_stays_failed(run, shop, children, worker, queues):
    def flow(shop):
        try:
            children()
        except ChildFailed:
            shop.do("undo")
            raise
        shop.do("ship")

    assert run(flow) == ["dead"]
    queues.redrive()

    (attempt,) = worker.run_until_empty()
    assert (type(attempt.error), shop.effects) == (ChildFailed, ["pack", "undo"])
    assert str(attempt.error).startswith("1 of 2 jobs of the step both failed")


@pytest.mark.parametrize("reports", [[], ["other"]])
def test_retry_runs_the_failed_children_again(run, shop, children, queues, reports):
    def flow(shop):
        try:
            children()
        except ChildFailed:
            list(map(shop.do, reports))
            raise Retry from None

    assert run(flow) == ["retry", "done"]
    assert shop.effects == ["pack", *reports, "charge"]
    assert queues.dead("bank") == queues.step_keys() == []


def test_no_undo_begins_while_a_child_is_redriven(run, shop, children, queues):
    def flow(shop):
        try:
            children()
        except ChildFailed:
            queues.redrive("bank")
            shop.do("undo")

    assert (run(flow), shop.effects) == (["done"], ["pack", "charge"])


def test_a_parent_that_only_wraps_the_error_resumes(run, children, worker, queues):
    def flow(_):
        try:
            children()
        except ChildFailed:
            raise KeyError from None

    assert run(flow) == ["dead"]
    queues.redrive("bank")

    assert [one.outcome for one in worker.run_until_empty()] == ["done", "done"]


def test_no_undo_begins_while_a_grandchild_is_redriven(
    app, run, shop, children, queues
):
    @app.task
    def middle() -> None:
        children()

    def flow(shop):
        try:
            current_job().call("middle", middle.prepare())
        except ChildFailed:
            queues.redrive("bank")
            shop.do("undo")

    assert (run(flow), shop.effects) == (["done"], ["pack", "charge"])


# --- attempts


def pages(shop):
    for name in "abcd":
        shop.do(name)


def test_progress_resets_the_attempts_and_the_backoff(run, shop):
    counted, attempts = [], []

    def flow(shop):
        attempts.append(current_job().attempt)
        if attempts[-1] == 5:  # Before any step has read the count.
            raise KeyError
        pages(shop)

    shop.failures.update(a=2, b=1, c=1, d=2)
    outcomes = run(flow, max_attempts=3, backoff=lambda n: counted.append(n) or 0)

    assert (outcomes[-1], attempts) == ("done", [*range(1, 9)])
    assert counted == [1, 2, 1, 1, 2, 1, 2]


@pytest.mark.parametrize(("name", "end"), [("log", "done"), ("log {}", "dead")])
def test_progress_counts_after_a_kill(run, shop, name, end):
    def flow(shop):
        shop.do(name.format(current_job().attempt))
        for page in "abcd":
            if shop.failures.pop(page, 0):  # Like a kill, this notes no failed step.
                raise TaskTimeout
            shop.do(page)

    shop.failures.update("abcd")

    assert run(flow, max_attempts=2)[-1] == end


def test_the_success_of_another_step_is_no_progress(run, shop):
    def flow(shop):
        shop.do(f"log {current_job().attempt}")
        shop.do("charge")

    shop.failures["charge"] = 99

    assert run(flow, max_attempts=3) == ["retry", "retry", "dead"]


@pytest.mark.parametrize(("limit", "first"), [(1, 1), (2, 4)])
def test_a_redrive_gives_the_usual_attempts(run, shop, worker, queues, limit, first):
    shop.failures.update(a=1, b=1, c=99)

    assert len(run(pages, max_attempts=limit)) == first
    queues.redrive()
    assert len(worker.run_until_empty()) == limit
