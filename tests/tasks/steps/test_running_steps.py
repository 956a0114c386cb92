"""A parallel step that is still running when its task fails or is suspended."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from felixresp.tasks import current_job
from felixresp.tasks.steps import running, stored


class Booking:
    """A branch whose first step returns only once the run waits for it."""

    def __init__(self, shop):
        self.shop = shop
        self.has_begun, self.may_end = threading.Event(), threading.Event()

    def book(self) -> None:
        self.shop.effects.append("book")
        self.has_begun.set()
        assert self.may_end.wait(30)
        self.shop.do("nested")

    def confirm(self) -> None:
        self.shop.effects.append(f"confirm in attempt {current_job().attempt}")

    def branch(self):
        current_job().step("book", self.book)
        current_job().step("confirm", self.confirm)

    async def abranch(self):
        await current_job().astep("book", lambda: asyncio.to_thread(self.book))
        await current_job().astep("confirm", self.confirm)

    async def then(self, function, *args):
        assert await asyncio.to_thread(self.has_begun.wait, 30)
        await function(*args)


@pytest.fixture
def booking(shop, monkeypatch):
    def until_ended(*args):
        for pause_s in running.until_ended(*args):
            booking.may_end.set()
            yield pause_s

    booking = Booking(shop)
    monkeypatch.setattr(stored, "until_ended", until_ended)
    yield booking
    booking.may_end.set()


@pytest.mark.parametrize("style", ["gather", "task group", "pool"])
def test_the_retry_does_not_start_it_again(run, shop, booking, style):
    async def gather(shop):
        await asyncio.gather(booking.abranch(), booking.then(shop.ado, "charge"))

    async def task_group(shop):
        async with asyncio.TaskGroup() as group:
            group.create_task(asyncio.to_thread(booking.branch))
            group.create_task(booking.then(shop.ado, "charge"))

    def in_pool(shop):
        future = pool.submit(booking.branch)
        assert booking.has_begun.wait(30)
        shop.do("charge")
        future.result(30)

    flows = {"gather": gather, "task group": task_group, "pool": in_pool}
    with ThreadPoolExecutor() as pool:
        assert run(flows[style]) == ["retry", "done"]

    assert shop.effects[:2] == ["book", "nested"]
    assert sorted(shop.effects[2:]) == ["charge", "confirm in attempt 2"]


def test_a_resumed_job_does_not_start_it_again(run, shop, booking):
    async def book() -> None:
        shop.effects.append("book")
        booking.has_begun.set()
        assert await asyncio.to_thread(booking.may_end.wait, 30)

    async def flow(_):
        job = current_job()
        await asyncio.gather(job.astep("book", book), booking.then(job.asleep, "z", 60))

    assert (run(flow), shop.effects) == (["done"], ["book"])


@pytest.mark.parametrize("is_final", [False, True])
def test_a_hung_step_delays_only_a_retry(run, shop, monkeypatch, caplog, is_final):
    async def flow(shop):
        async def hang() -> None:
            booking.has_begun.set()
            await asyncio.sleep(30 if job.attempt == 1 else 0)

        job = current_job()
        await asyncio.gather(job.astep("hang", hang), booking.then(shop.ado, "charge"))

    booking = Booking(shop)
    monkeypatch.setattr(running, "_WAIT_S", 0.05)

    outcomes = run(flow, give_up_on=(shop.error,) if is_final else ())

    assert outcomes == (["dead"] if is_final else ["retry", "done"])
    assert ("leaves step hang running" in caplog.text) != is_final
