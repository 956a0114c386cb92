"""An ``async`` step that is cancelled after its function has returned."""

import asyncio
from contextlib import suppress

import pytest

from felixresp.tasks import Retry, current_job
from felixresp.tasks.steps.failures import cancelled
from felixresp.tasks.steps.stored import StoredSteps


@pytest.fixture(params=["before the write", "after the write"])
def start_booking(request, shop, monkeypatch):
    """Start the step "book". Its asyncio task hangs once the function has returned."""
    hanging, in_thread = {}, StoredSteps.in_thread

    async def hang(*args):
        if not (event := hanging.pop(asyncio.current_task(), None)):
            return await in_thread(*args)
        if request.param == "after the write":
            await in_thread(*args)
        event.set()
        return await asyncio.sleep(30)

    async def start_booking(create_task=asyncio.create_task):
        hangs = asyncio.Event()

        async def book() -> None:
            shop.effects.append("book")
            if job.attempt == 1:
                hanging[asyncio.current_task()] = hangs

        job = current_job()
        await shop.ado("first")  # From here on, a replay takes one turn of the loop.
        task = create_task(job.astep("book", book))
        await asyncio.wait_for(hangs.wait() if job.attempt == 1 else turns(), 30)
        return task

    monkeypatch.setattr(StoredSteps, "in_thread", hang)
    return start_booking


async def turns():
    for _ in range(10):
        await asyncio.sleep(0)


@pytest.mark.parametrize("has_own_loop", [False, True])
def test_a_retry_gets_its_result(run, shop, start_booking, has_own_loop):
    async def flow(shop):
        async with asyncio.TaskGroup() as group:
            await start_booking(group.create_task)
            group.create_task(shop.ado("charge"))

    outcomes = run((lambda shop: asyncio.run(flow(shop))) if has_own_loop else flow)

    assert (outcomes, shop.effects) == (["retry", "done"], ["first", "book", "charge"])


def test_a_retry_after_a_report_gets_its_result(run, shop, start_booking):
    async def flow(shop):
        try:
            async with asyncio.TaskGroup() as group:
                await start_booking(group.create_task)
                group.create_task(shop.ado("charge"))
        except ExceptionGroup:
            await shop.ado("report")
            raise Retry from None

    assert run(flow) == ["retry", "done"]
    assert shop.effects == ["first", "book", "report", "charge"]


def test_it_stays_cancelled_once_the_task_has_gone_on(run, shop, start_booking):
    async def flow(shop):
        booking = await start_booking()
        await shop.ado("undo" if booking.cancel() else "ship")
        await shop.ado("tell")

    shop.failures["tell"] = 1

    assert run(flow) == ["retry", "done"]
    assert shop.effects == ["first", "book", "undo", "tell"]


def test_it_stays_cancelled_beside_a_handled_failure(run, shop, start_booking):
    async def flow(shop):
        with suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                booking = await start_booking(group.create_task)
                group.create_task(shop.ado("charge"))
        await shop.ado("undo" if booking.cancelled() else "ship")

    shop.failures["undo"] = 1

    assert (run(flow), shop.effects) == (["retry", "done"], ["first", "book", "undo"])


def test_its_result_counts_rather_than_a_timeout(run, shop, start_booking):
    async def flow(shop):
        if shop.effects:
            await shop.ado("book")
            return await shop.ado("ship")
        booking = await start_booking()
        try:
            await asyncio.wait_for(booking, 0)
        except TimeoutError:
            return await shop.ado("undo")

    assert (run(flow), shop.effects) == (["done"], ["first", "book", "ship"])


def test_code_that_cancels_no_more_waits_once(run, shop, start_booking, monkeypatch):
    async def flow(shop):
        booking = await start_booking()
        is_replayed.append(booking.done())
        if current_job().attempt == 1:
            booking.cancel()
        await asyncio.wait([booking], timeout=30)
        await shop.ado("tell")

    is_replayed = []
    monkeypatch.setattr(cancelled, "_MARGIN_S", 0.05)
    shop.failures["tell"] = 2

    assert run(flow) == ["retry", "retry", "done"]
    assert (is_replayed[-1], shop.effects) == (True, ["first", "book", "tell"])
