"""No step follows an undo that the run has skipped."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from threading import Event

import pytest

from felixresp.client.step_format import IGNORE_UNDO, OVERRIDE
from felixresp.tasks import ChildFailed, Retry, current_job
from felixresp.tasks.steps.undos import Undos
from tests.support.waiting import WAIT_S, until
from tests.tasks.steps.shop import Declined


@pytest.fixture(autouse=True)
def _fail_between_steps(shop):
    shop.failures.clear()
    shop.failures["query"] = 1


def saga(shop, undo=None, then=None):
    shop.do("charge")
    try:
        shop.effect("query")
        (then or shop.do)("ship")
    except Exception:
        (undo or shop.do)("refund")
        raise


def in_a_pool(function, *args):
    with ThreadPoolExecutor(1) as pool:
        pool.submit(function, *args).result()


def swallowed(shop):
    with suppress(Declined):
        saga(shop)
    raise Retry


def retried_by_a_decorator(shop):
    try:
        saga(shop)
    except Declined:
        raise Retry from None


def in_a_conditional_finally(shop):
    shop.do("charge")
    is_shipped = False
    try:
        shop.effect("query")
        shop.do("ship")
        is_shipped = True
    finally:
        if not is_shipped:
            shop.do("refund")


def in_a_finally(shop):
    shop.do("charge")
    try:
        shop.effect("query")
        shop.do("ship")
    finally:
        shop.do("refund")


def within_a_handler_of_a_timeout(shop):
    try:
        current_job().wait_for("approved", bool, timeout=0)
    except TimeoutError:
        saga(shop)


async def undone_by_asyncio_tasks(shop):
    await shop.ado("charge")
    try:
        shop.effect("query")
        await asyncio.gather(shop.ado("ship"))
    except Declined:
        await asyncio.gather(shop.ado("refund"))
        raise


@pytest.mark.parametrize(
    "flow",
    [
        saga,
        swallowed,
        retried_by_a_decorator,
        in_a_conditional_finally,
        in_a_finally,
        within_a_handler_of_a_timeout,
        undone_by_asyncio_tasks,
        lambda shop: saga(shop, undo=lambda name: in_a_pool(shop.do, name)),
        lambda shop: saga(shop, then=lambda name: in_a_pool(shop.do, name)),
        lambda shop: in_a_pool(saga, shop),
        lambda shop: current_job().step("outer", saga, shop),
    ],
)
def test_a_retry_stops_and_so_does_a_redrive(run, worker, queues, shop, flow):
    assert run(flow) == ["retry", "dead"]
    queues.redrive()
    (attempt,) = worker.run_until_empty()

    assert "'refund', which may be an undo, so the step 'ship'" in str(attempt.error)
    assert shop.effects == ["charge", "refund", "query", "query"]


def pay(shop):
    try:
        shop.effect("query")
    except Declined:
        shop.do("refund")
        raise


async def in_an_asyncio_task(shop):
    async def branch():
        pay(shop)

    await asyncio.gather(branch())
    await shop.ado("ship")


@pytest.mark.parametrize(
    "flow",
    [
        lambda shop: (in_a_pool(pay, shop), shop.do("ship")),
        lambda shop: (current_job().step("pay", pay, shop), shop.do("ship")),
        in_an_asyncio_task,
    ],
)
def test_an_undo_in_a_branch_or_step_stops_what_follows_that(run, shop, flow):
    assert (run(flow), shop.effects) == (["retry", "dead"], ["refund", "query"])


def send(shop, parcel, ship=None):
    try:
        if parcel == "b":
            shop.effect("query")
        (ship or shop.do)(f"ship {parcel}")
    except Declined:
        shop.do(f"refund {parcel}")
        raise


def sent_in_a_pool(shop, ship=None):
    with ThreadPoolExecutor(1) as pool:
        futures = [pool.submit(send, shop, parcel, ship) for parcel in "abc"]
    for future in futures:
        future.result()


async def sent_in_asyncio_tasks(shop):
    async def branch(parcel):
        send(shop, parcel)

    await asyncio.gather(*map(branch, "abc"))


async def sent_after_the_librarys_threads(shop):
    await shop.ado("pack")  # Its replay needs fewer threads than its first run.
    for parcel in "acb":
        await asyncio.to_thread(send, shop, parcel)


@pytest.mark.parametrize(
    "flow",
    [
        sent_in_a_pool,
        sent_in_asyncio_tasks,
        sent_after_the_librarys_threads,
        lambda shop: sent_in_a_pool(shop, partial(in_a_pool, shop.do)),
    ],
)
def test_an_undo_before_any_step_stops_its_own_branch(run, shop, queues, flow):
    assert run(flow) == ["retry", "dead"]

    sent = sorted(effect for effect in shop.effects if " " in effect)
    assert sent == ["refund b", "ship a", "ship c"]
    assert "so the step 'ship b' must not follow" in queues.dead()[0]["reason"]


def test_an_undo_that_knows_its_branch_by_itself_still_stops(run, worker, queues):
    """0.11.0 stored such an undo's own name as the first step of its branch."""

    def flow(shop):
        in_a_pool(pay, shop)
        shop.do("ship")

    run(flow, max_attempts=1)
    queues.call("HSET", *queues.step_keys(), "undo:refund", "from refund")
    queues.redrive()
    (attempt,) = worker.run_until_empty()

    assert "'refund', which may be an undo" in str(attempt.error)


def test_a_step_does_not_stop_for_a_branch_that_is_still_running(run):
    def flow(shop):
        may_go_on = Event()
        with ThreadPoolExecutor(1) as pool:
            pool.submit(lambda: may_go_on.wait(WAIT_S) and reject(shop, "x"))
            try:
                shop.do("query")
            finally:
                may_go_on.set()
                until(lambda: "reject x" in shop.effects)

    assert run(flow) == ["retry", "done"]


def test_a_retry_excuses_the_same_report_in_branches_that_were_cut_off(run, shop):
    async def send(item):
        try:
            shop.effect("query")
        except Declined:
            await current_job().astep(f"report {item}", report, item)
            raise Retry from None
        await shop.ado(f"send {item}")

    async def report(item) -> None:
        await all_begun.wait()
        if item:
            await asyncio.Event().wait()

    async def flow(shop):
        async with asyncio.TaskGroup() as group:
            for item in range(3):
                group.create_task(send(item))
        await shop.ado("ship")

    shop.failures["query"], all_begun = 3, asyncio.Barrier(3)

    assert run(flow) == ["retry", "done"]


def test_a_cancelled_branch_stores_no_report_after_the_retry(run, shop, monkeypatch):
    def store_late(undos, memory, step):
        if step == "report 1":
            is_storing.set()
            assert may_store.wait(WAIT_S)
        store(undos, memory, step)
        stored.append(step)

    async def send(item):
        try:
            shop.effect("query")
        except Declined:
            await current_job().astep(f"report {item}", asyncio.sleep, 0)
            await asyncio.to_thread(is_storing.wait, WAIT_S)
            raise Retry from None

    async def flow(shop):
        if current_job().attempt == 2:
            may_store.set()
            until(lambda: "report 1" in stored)
        async with asyncio.TaskGroup() as group:
            for item in range(2):
                group.create_task(send(item))
        await shop.ado("ship")

    store, stored, is_storing, may_store = Undos.store, [], Event(), Event()
    monkeypatch.setattr(Undos, "store", store_late)
    shop.failures["query"] = 2

    assert run(flow) == ["retry", "done"]


def test_a_retry_for_one_item_does_not_excuse_the_undo_of_another(run, shop):
    def flow(shop):
        for item in "ab":
            try:
                shop.effect("query")
                shop.do(f"ship {item}")
            except Declined:
                if item == "a":
                    shop.do("refund a")
                    continue
                shop.do("report b")
                raise Retry from None

    shop.failures["query"] = 2

    assert run(flow) == ["retry", "dead"]
    assert "ship a" not in shop.effects


def test_a_shutdown_lets_a_handler_end(run, shop):
    def flow(shop):
        if shop.failures["query"]:
            current_job()._steps.shutdown.set()
        reported(shop)
        shop.do("ship")

    assert (run(flow)[-1], shop.effects) == ("done", ["report", "query", "ship"])


def test_the_error_replaces_the_warning(run, caplog):
    assert run(saga) == ["retry", "dead"]
    assert "has not reached" not in caplog.text


def test_an_undo_that_has_failed_may_have_had_its_effect(run, shop):
    shop.failures["refund"] = 1

    assert run(saga) == ["retry", "dead"]
    assert "ship" not in shop.effects


def test_an_undo_can_be_a_child(app, run, shop):
    child = app.task(name="child")(shop.effect)

    def call(name):
        current_job().call(name, child.prepare(name))

    assert run(lambda shop: saga(shop, undo=call, then=call)) == ["dead"]
    assert shop.effects == ["charge", "refund", "query"]


def reported(shop):
    try:
        shop.effect("query")
    except Declined:
        shop.do("report")
        raise Retry(1, counts=False) from None


def paused(shop):
    try:
        shop.effect("query")
    except Declined:
        current_job().sleep("back off", 60)


def unlocked_after_the_work(shop):
    try:
        shop.do("work")
        shop.effect("query")
    finally:
        shop.do("unlock")


def reject(shop, item):
    try:
        int(item)
    except ValueError:
        shop.do(f"reject {item}")
    else:
        shop.do(f"send {item}")


def in_every_run(shop):
    reject(shop, "x")


def in_a_finished_step(shop):
    current_job().step("outer", reject, shop, "x")


def in_a_later_branch(shop):
    shop.failures.setdefault("send 1", 1)
    with ThreadPoolExecutor(1) as pool:
        futures = [pool.submit(reject, shop, item) for item in "1x"]
    futures[0].result()


def with_nested_steps(shop):
    def undo():
        current_job().step("middle", shop.do, "inner")

    try:
        int("x")
    except ValueError:
        current_job().step("undo", undo)
        in_a_pool(current_job().step, "parallel undo", shop.do, "other")


def in_any_order(shop, do):
    shop.failures.setdefault("release", 1)
    names = ["release", "refund"]
    for name in reversed(names) if current_job().attempt == 1 else names:
        do(name)


def with_parallel_undos(shop):
    try:
        int("x")
    except ValueError:
        in_any_order(shop, partial(in_a_pool, shop.do))


def with_parts_of_one_undo(shop):
    try:
        int("x")
    except ValueError:
        current_job().step("undo", in_any_order, shop, shop.do)


@pytest.mark.parametrize(
    "start",
    [
        reported,
        paused,
        unlocked_after_the_work,
        in_every_run,
        in_a_finished_step,
        in_a_later_branch,
        with_nested_steps,
        with_parallel_undos,
        with_parts_of_one_undo,
    ],
)
def test_a_sound_workflow_goes_on(run, shop, start):
    def flow(shop):
        start(shop)
        current_job().sleep("pause", 60)
        shop.do("ship")

    assert run(flow)[-1] == "done"
    assert shop.effects[-1] == "ship"


def test_a_task_that_retries_its_steps_may_report_their_failures(run, shop):
    shop.failures.update(query=-1, ship=1)

    assert run(saga, failed_steps="retry") == ["retry", "done"]


@pytest.mark.parametrize("cause", ["timeout", "wrapped timeout", "child"])
def test_a_deploy_may_remove_the_handler_of_a_replayed_error(app, run, shop, cause):
    child = app.task(name="child", max_attempts=1)(lambda: 1 / 0)

    def fail():
        if cause == "child":
            current_job().call("child", child.prepare())
        try:
            current_job().wait_for("approved", bool, timeout=0)
        except TimeoutError:
            if cause == "timeout":
                raise
            raise Declined from None

    def flow(shop):
        try:
            fail()
        except TimeoutError, Declined, ChildFailed:
            if "remind" not in shop.effects:  # The first release of the task.
                shop.do("remind")
        current_job().sleep("pause", 60)
        shop.do("ship")

    assert (run(flow), shop.effects) == (["done"], ["remind", "ship"])


def test_an_override_excuses_only_the_undos_before_it(run, worker, queues, shop):
    def flow(shop):
        saga(shop)
        try:
            shop.effect("check")
            shop.do("deliver")
        except Declined:
            shop.do("recall")
            raise

    shop.failures["check"] = 1
    run(flow)
    queues.call("HSET", *queues.step_keys(), OVERRIDE, IGNORE_UNDO)
    queues.redrive()
    first, second = worker.run_until_empty()

    assert isinstance(first.error, Declined)
    assert "'recall', which may be an undo" in str(second.error)
    assert shop.effects.count("ship") == 1
