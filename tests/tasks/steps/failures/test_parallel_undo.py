"""An undo after parallel steps is the same in every run."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor, as_completed, wait
from contextlib import suppress
from threading import Event

import pytest

from felixresp.tasks import current_job
from felixresp.tasks.steps.failures import order
from felixresp.tasks.steps.stored import StoredSteps
from tests.tasks.steps.shop import Declined


def in_a_pool(shop, *names):
    with ThreadPoolExecutor(1) as pool:
        return [pool.submit(shop.do, name) for name in names]


@pytest.mark.parametrize("waits", [False, True])
def test_a_parallel_undo_is_retried_and_charges_nothing(run, shop, waits):
    def flow(shop):
        try:
            in_a_pool(shop, "book", "charge")[0].result()
        except Declined:
            undo, _ = in_a_pool(shop, "undo", "tell")
            if waits:
                current_job().sleep("pause", 60)
            undo.result()

    shop.failures.update(book=1, undo=2)

    assert (run(flow)[-1], shop.effects) == ("done", ["tell", "undo"])


def test_a_step_that_is_cancelled_but_not_awaited_stays_cancelled(run, shop):
    async def flow(shop):
        began = asyncio.Event()

        async def charge() -> None:
            shop.effects.append("asked")
            began.set()
            await asyncio.Event().wait()

        job = current_job()
        charging = asyncio.create_task(job.astep("charge", charge))
        with suppress(TimeoutError):  # A later run must not begin the charge.
            await asyncio.wait_for(began.wait(), 30 if job.attempt == 1 else 0.2)
        charging.cancel()
        await shop.ado("undo")

    shop.failures["undo"] = 1

    assert (run(flow), shop.effects) == (["retry", "done"], ["asked", "undo"])


def pool_that_cancels(shop):
    held, has_failed = [], Event()
    is_replay = current_job().attempt > 1

    def reserve(name):
        if is_replay:  # The failure must not come before this step.
            has_failed.wait(0.1)
        shop.do(name)
        held.append(name)

    with ThreadPoolExecutor(1) as pool:
        charging = pool.submit(shop.do, "charge")
        reserving = [pool.submit(reserve, name) for name in "ab"]
        if not is_replay:
            wait(reserving, 30)
        with suppress(Declined):
            charging.result()
        pool.shutdown(wait=False, cancel_futures=True)
        has_failed.set()
    shop.do("undo")
    shop.effects.append(held)


async def group_that_cancels(shop):
    held = []

    async def reserve():
        for name in "ab":
            await asyncio.sleep(0.05)
            await shop.ado(name)
            held.append(name)

    async def charge() -> None:
        await reserving
        raise Declined

    with suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            group.create_task(current_job().astep("charge", charge))
            reserving = group.create_task(reserve())
    await shop.ado("undo")
    shop.effects.append(held)


@pytest.mark.parametrize("flow", [pool_that_cancels, group_that_cancels])
def test_a_replayed_failure_cancels_no_finished_step(run, shop, flow):
    shop.failures["undo"] = 1

    assert run(flow) == ["retry", "done"]
    assert shop.effects == ["a", "b", "undo", ["a", "b"]]


def pool_with_a_flag(shop):
    has_failed = Event()

    def ship():
        current_job().step("slow", has_failed.wait, 30)
        if not has_failed.is_set():
            shop.do("ship")

    with ThreadPoolExecutor(2) as pool:
        pool.submit(ship)
        with suppress(Declined):
            pool.submit(shop.do, "charge").result()
        has_failed.set()
    shop.do("undo")


async def tasks_in_a_race(shop):
    has_failed = asyncio.Event()
    steps = current_job().astep("slow", has_failed.wait), shop.ado("charge")
    tasks = [asyncio.create_task(step) for step in steps]
    with suppress(Declined):
        (first, *_), _ = await asyncio.wait(tasks, return_when="FIRST_COMPLETED")
        first.result()
        await shop.ado("ship")
    has_failed.set()
    await asyncio.wait(tasks)
    await shop.ado("undo")


@pytest.mark.parametrize("flow", [pool_with_a_flag, tasks_in_a_race])
def test_a_slower_step_does_not_overtake_the_failure(run, shop, flow, monkeypatch):
    monkeypatch.setattr(order, "_RETRIEVE_S", 30)
    monkeypatch.setattr(order, "_REACT_S", 1)
    shop.failures["undo"] = 1

    assert (run(flow), shop.effects) == (["retry", "done"], ["undo"])


def test_a_step_that_is_cancelled_while_it_is_stored_stays_so(run, shop, monkeypatch):
    is_stored, is_cancelled, store = Event(), Event(), StoredSteps._store

    def store_slowly(*args):
        record = store(*args)
        is_stored.set()
        is_cancelled.wait(30)
        return record

    async def book():
        await shop.ado("book")
        shop.effects.append("went on")

    async def charge() -> None:
        await asyncio.to_thread(is_stored.wait, 30)
        raise Declined

    async def flow(shop):
        with suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                group.create_task(book())
                group.create_task(current_job().astep("charge", charge))
        is_cancelled.set()
        await shop.ado("undo")

    monkeypatch.setattr(StoredSteps, "_store", store_slowly)
    shop.failures["undo"] = 1

    assert (run(flow), shop.effects) == (["retry", "done"], ["book", "undo"])


def test_a_step_that_had_ended_passes_the_cancellation_on(run, shop):
    async def flow(shop):
        has_failed, is_booked = asyncio.Event(), asyncio.Event()

        async def book():
            await current_job().astep("slow", has_failed.wait)
            is_booked.set()
            await asyncio.sleep(5)
            await shop.ado("ship")

        await current_job().astep("first", time.time)  # The next ones begin in order.
        booking = asyncio.create_task(book())
        with suppress(Declined):
            await asyncio.create_task(shop.ado("charge"))
        has_failed.set()
        if current_job().attempt == 1:
            await is_booked.wait()
        booking.cancel()
        await shop.ado("undo")
        assert is_booked.is_set()
        assert booking.cancelled()

    shop.failures["undo"] = 1

    assert (run(flow), shop.effects) == (["retry", "done"], ["undo"])


def test_the_first_failure_stays_the_first(run, shop, monkeypatch):
    has_failed = Event()

    def label() -> None:
        has_failed.wait(30)
        raise KeyError

    def flow(shop):
        with ThreadPoolExecutor(2) as pool, suppress(Declined):
            labelling = pool.submit(current_job().step, "label", label)
            assert not wait([labelling], 0.2).done
            first = next(as_completed([labelling, pool.submit(shop.do, "charge")], 30))
            has_failed.set()
            first.result()
        shop.do("undo")

    monkeypatch.setattr(order, "_RETRIEVE_S", 30)
    shop.failures["undo"] = 1

    assert (run(flow), shop.effects) == (["retry", "done"], ["undo"])


def test_a_dropped_call_does_not_overtake_the_failure(run, shop):
    def flow(shop):
        may_charge, may_ship = Event(), Event()
        with ThreadPoolExecutor(1) as bank, ThreadPoolExecutor(1) as post:
            charging = bank.submit(lambda: may_charge.wait(30) and shop.do("charge"))
            post.submit(current_job().step, "slow", may_ship.wait, 30)
            shipping = post.submit(shop.do, "ship")
            overtaking = wait([shipping], 0.2).done
            may_charge.set()
            with suppress(Declined):
                charging.result()
            shipping.cancel()
            may_ship.set()
        assert not overtaking
        shop.do("undo")

    shop.failures["undo"] = 1

    assert (run(flow), shop.effects) == (["retry", "done"], ["undo"])


def test_a_deploy_may_drop_a_step_beside_the_failure(run, shop, monkeypatch):
    def flow(shop):
        old = ["book"] if current_job().attempt == 1 else []
        with suppress(Declined):
            in_a_pool(shop, *old, "charge")[-1].result()
        shop.do("undo")

    monkeypatch.setattr(order, "_PATIENCE_S", 0.05)
    shop.failures["undo"] = 1

    assert (run(flow), shop.effects) == (["retry", "done"], ["book", "undo"])
