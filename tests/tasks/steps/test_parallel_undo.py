"""An undo after parallel steps is the same in every run."""

import asyncio
from concurrent.futures import ThreadPoolExecutor, as_completed, wait
from contextlib import suppress
from threading import Event

import pytest

from felixresp.tasks import current_job
from felixresp.tasks.steps.failures import order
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

    monkeypatch.setattr(order, "_HEAD_START_S", 30)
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
