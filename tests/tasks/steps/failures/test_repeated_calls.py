"""A step that has just raised may be called again, as a retry decorator does."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

import pytest

from felixresp.tasks import current_job
from tests.tasks.steps.shop import Declined


def three_tries(function, *args):
    for _ in range(2):
        with suppress(Declined):
            return function(*args)
    return function(*args)


async def three_async_tries(function):
    for _ in range(2):
        with suppress(Declined):
            return await function()
    return await function()


def in_a_loop(shop):
    three_tries(shop.do, "charge")


def in_the_handler(shop, left=2):
    try:
        shop.do("charge")
    except Declined:
        if not left:
            raise
        in_the_handler(shop, left - 1)


def in_a_pool(shop):
    with ThreadPoolExecutor() as pool:
        pool.submit(in_a_loop, shop).result()


def around_a_pool(shop):
    with ThreadPoolExecutor() as pool:
        three_tries(lambda: pool.submit(shop.do, "charge").result())


def awaited(shop):
    asyncio.run(three_async_tries(partial(shop.ado, "charge")))


def around_wait_for(shop):
    asyncio.run(three_async_tries(lambda: asyncio.wait_for(shop.ado("charge"), 30)))


def nested(shop):
    three_tries(current_job().step, "outer", shop.do, "charge")


@pytest.mark.parametrize(("failures", "effects"), [(2, ["charge"]), (3, ["undo"])])
@pytest.mark.parametrize(
    "pay",
    [
        in_a_loop,
        in_the_handler,
        in_a_pool,
        around_a_pool,
        awaited,
        around_wait_for,
        nested,
    ],
)
def test_the_last_try_counts_in_every_run(run, shop, pay, failures, effects):
    def flow(shop):
        try:
            pay(shop)
        except Declined:
            shop.do("undo")
        current_job().sleep("pause", 60)

    shop.failures["charge"] = failures

    assert (run(flow), shop.effects) == (["done"], effects)


def test_the_job_is_retried_when_no_try_is_left(run, shop):
    shop.failures["charge"] = 4

    assert (run(in_the_handler), shop.effects) == (["retry", "done"], ["charge"])


def test_the_last_exception_is_stored(run):
    seen = []

    def flow(_):
        job = current_job()
        try:
            job.step("parse", int, "first")
        except ValueError:
            try:
                job.step("parse", int, "last")
            except ValueError as error:
                seen.append(str(error).split()[-1])
                job.sleep("pause", 60)

    assert (run(flow), seen) == (["done"], ["'last'"] * 2)


def test_finished_steps_within_it_are_replayed(run, shop):
    def both() -> None:
        shop.do("reserve")
        shop.do("charge")

    assert run(lambda _: three_tries(current_job().step, "both", both)) == ["done"]
    assert shop.effects == ["reserve", "charge"]


def test_a_step_that_has_timed_out_is_called_again(run, shop):
    async def flow(shop):
        with suppress(TimeoutError):
            async with asyncio.timeout(0):
                await current_job().astep("book", asyncio.Event().wait)
        await shop.ado("book")

    assert (run(flow), shop.effects) == (["done"], ["book"])


@pytest.mark.parametrize("policy", ["final", "retry"])
@pytest.mark.parametrize("between", ["other", "charge"])
def test_after_another_step_or_a_success_it_is_refused(
    run, shop, queues, policy, between
):
    def flow(shop):
        for name in "charge", between, "charge":
            with suppress(Declined):
                shop.do(name)

    assert (run(flow, failed_steps=policy), shop.effects) == (["dead"], [between])
    assert "two steps are named 'charge'" in queues.dead()[0]["reason"]


def test_a_branch_cannot_take_the_name_of_a_failure_beside_it(run, shop):
    def flow(shop):
        with ThreadPoolExecutor(1) as pool:
            pool.submit(shop.do, "charge")
            pool.submit(shop.do, "charge")

    assert (run(flow), shop.effects) == (["dead"], [])


def test_a_handler_beside_it_does_not_end_its_tries(run, shop):
    async def flow(shop):
        async def pay():
            try:
                await shop.ado("charge")
            except Declined:
                has_tried.set()
                await is_reported.wait()
                await shop.ado("charge")

        has_tried, is_reported = asyncio.Event(), asyncio.Event()
        async with asyncio.timeout(30):
            paying = asyncio.create_task(pay())
            await has_tried.wait()
            try:
                await asyncio.create_task(shop.ado("book"))
            except Declined:
                await shop.ado("report")
            is_reported.set()
            await paying

    shop.failures["book"] = 1

    assert (run(flow), shop.effects) == (["done"], ["report", "charge"])
