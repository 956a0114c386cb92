"""A timeout that leaves a parallel step running happens again in a replay."""

import asyncio
import json
import textwrap
import threading
import time
from concurrent.futures import ThreadPoolExecutor, as_completed, wait
from contextlib import contextmanager, nullcontext, suppress

import pytest

from felixresp.tasks import Retry, current_job
from felixresp.tasks.steps.failures import timeouts
from tests.docs.support.pages import Page

BRIEF_S = 0.25


class Bank:
    """Its step ends only after ``answer()``."""

    def __init__(self, shop):
        self.shop = shop
        self.has_begun, self.may_end = threading.Event(), threading.Event()
        self.answer = self.may_end.set

    def _charge(self) -> str:
        self.has_begun.set()
        assert self.may_end.wait(30)
        self.shop.effects.append("charge")
        return "paid"

    def charge(self):
        return current_job().step("charge", self._charge)

    async def acharge(self):
        async def call() -> str:
            return await asyncio.to_thread(self._charge)

        return await current_job().astep("charge", call)

    def submit(self, pool):
        future = pool.submit(self.charge)
        assert self.has_begun.wait(30)
        return future

    async def start(self, coroutine):
        task = asyncio.ensure_future(coroutine)
        assert await asyncio.to_thread(self.has_begun.wait, 30)
        return task

    @contextmanager
    def joined_pool(self):
        """Yield a pool whose step ends while the block's exit waits for it."""
        with ThreadPoolExecutor() as pool:
            try:
                yield pool
            finally:
                self.answer()


@pytest.fixture
def bank(shop, monkeypatch):
    monkeypatch.setattr(timeouts, "_PATIENCE_S", 30)
    bank = Bank(shop)
    yield bank
    bank.answer()


@pytest.fixture
def pool(bank):
    with ThreadPoolExecutor() as pool:
        yield pool
        bank.answer()


def wait_or_raise(future):
    if wait([future], BRIEF_S).not_done:
        raise TimeoutError


WAITS = {
    "result": lambda future: future.result(BRIEF_S),
    "exception": lambda future: future.exception(BRIEF_S),
    "as_completed": lambda future: list(as_completed([future], BRIEF_S)),
    "wait": wait_or_raise,
}


def undo_or_ship(shop, bank, is_late):
    shop.do("release" if is_late else "ship")
    bank.answer()
    current_job().sleep("pause", 60)
    shop.do("apologise" if is_late else "thank")


@pytest.mark.parametrize("how", WAITS)
@pytest.mark.parametrize("is_joined", [False, True])
def test_an_undone_order_is_not_shipped(run, shop, bank, pool, how, is_joined):
    def flow(shop):
        try:
            with bank.joined_pool() if is_joined else nullcontext(pool) as used:
                WAITS[how](bank.submit(used))
        except TimeoutError:
            undo_or_ship(shop, bank, True)
        else:
            undo_or_ship(shop, bank, False)

    assert run(flow) == ["done"]
    assert sorted(shop.effects) == ["apologise", "charge", "release"]


@pytest.mark.parametrize("how", WAITS)
def test_the_undo_may_follow_the_handler_and_the_result(run, shop, bank, pool, how):
    def flow(shop):
        future, is_late = bank.submit(pool), True
        with suppress(TimeoutError):
            WAITS[how](future)
            is_late = False
        bank.answer()
        future.result(30)
        shop.do("refund" if is_late else "ship")
        if current_job().attempt == 1:
            raise Retry  # It has nothing to do with the timeout.

    assert (run(flow), shop.effects) == (["retry", "done"], ["charge", "refund"])


def test_a_timeout_counts_if_the_replay_has_not_reached_the_step(run, shop, bank, pool):
    def branch():
        assert may_begin.wait(30)
        return bank.charge()

    def flow(shop):
        future = pool.submit(branch)
        assert bank.has_begun.wait(30)
        if wait([future], 0).not_done:
            shop.do("warn")
        may_begin.set()
        bank.answer()
        shop.do(future.result(20))  # A withheld step would take longer.
        may_begin.clear()
        current_job().sleep("pause", 60)

    may_begin = threading.Event()
    may_begin.set()

    assert (run(flow), shop.effects) == (["done"], ["warn", "charge", "paid"])


def test_another_timeout_withholds_no_step(run, shop, bank, pool, queues):
    def flow(shop):
        future = bank.submit(pool)
        try:
            raise TimeoutError
        except TimeoutError:
            shop.do("warn")
        assert not queues.call("HEXISTS", *queues.step_keys(), "timeouts:charge")
        bank.answer()
        shop.do(future.result(30))

    assert (run(flow), shop.effects) == (["done"], ["warn", "charge", "paid"])


def test_the_wait_counts_from_the_submission(run, bank, pool, queues):
    def branch():
        current_job().step("check", time.sleep, 2 * BRIEF_S)
        bank.charge()

    def flow(shop):
        future = pool.submit(branch)
        assert bank.has_begun.wait(30)
        wait([future], 0)
        shop.do("release")
        stored.append(queues.call("HGET", *queues.step_keys(), "timeouts:charge"))
        bank.answer()
        future.result(30)

    stored = []

    assert run(flow) == ["done"]
    count, after_s = json.loads(*stored)
    assert (count, after_s >= 2 * BRIEF_S) == (1, True)


@pytest.mark.parametrize("is_parallel", [False, True])
def test_an_async_order_is_not_shipped(run, shop, bank, is_parallel):
    async def flow(shop):
        charge = await bank.start(asyncio.to_thread(bank.charge))
        try:
            await asyncio.wait_for(charge, BRIEF_S)
        except TimeoutError:
            undo = shop.ado("release")
            await (asyncio.gather(undo) if is_parallel else undo)
        else:
            await shop.ado("ship")
        bank.answer()
        await current_job().asleep("pause", 60)

    assert (run(flow), shop.effects) == (["done"], ["release", "charge"])


def test_the_undo_may_follow_a_timeout_around_to_thread(run, shop, bank):
    async def flow(shop):
        charge, payment = await bank.start(asyncio.to_thread(bank.charge)), None
        with suppress(TimeoutError):
            payment = await asyncio.wait_for(charge, BRIEF_S)
        await shop.ado("ship" if payment else "release")
        bank.answer()
        await current_job().asleep("pause", 60)

    assert (run(flow), shop.effects) == (["done"], ["release", "charge"])


@pytest.mark.parametrize("has_steps", [False, True])
def test_a_poll_gets_the_result(run, shop, bank, pool, queues, has_steps):
    def flow(shop):
        future, polls = bank.submit(pool), 0
        while True:
            try:
                shop.do(future.result(BRIEF_S if polls < 2 else 30))
                break
            except TimeoutError:
                polls += 1
                if has_steps:
                    shop.do(f"remind {polls}")
                if polls == 2:
                    bank.answer()
        counts.append(polls)
        (key,) = queues.step_keys()
        assert queues.call("HEXISTS", key, "timeouts:charge") == has_steps
        current_job().sleep("pause", 60)

    counts = []

    assert run(flow) == ["done"]
    assert shop.effects[-2:] == ["charge", "paid"]
    assert counts == [2, 2] if has_steps else counts[0] == 2


@pytest.mark.parametrize("ending", ["no handler", "finally", "Retry"])
def test_a_retry_gets_the_result_unless_there_was_an_undo(
    run, shop, bank, pool, ending
):
    def flow(shop):
        try:
            timeout = BRIEF_S if current_job().attempt == 1 else 30
            shop.do(bank.submit(pool).result(timeout))
        except TimeoutError:
            if ending == "Retry":
                shop.do("report")
                raise Retry from None
            raise
        finally:
            bank.answer()

    def with_cleanup(shop):
        try:
            flow(shop)
        finally:
            shop.do("unlock")

    def checked(shop):
        current_job().step("load", bool)
        assert "timeouts:charge" not in current_job()._steps.state.memory.fields
        (with_cleanup if ending == "finally" else flow)(shop)

    assert run(checked) == ["retry", "done"]
    assert (shop.effects.count("charge"), shop.effects[-1]) == (1, "paid")


def test_a_handled_timeout_is_final(run, shop, bank, pool, queues, worker):
    def flow(shop):
        try:
            shop.do(bank.submit(pool).result(BRIEF_S))
        except TimeoutError:
            shop.do("release")
            bank.answer()
            raise

    assert run(flow) == ["dead"]
    assert "--from-start" in queues.dead()[0]["reason"]
    queues.redrive()

    assert [one.outcome for one in worker.run_until_empty()] == ["dead"]
    assert "paid" not in shop.effects


def test_the_manuals_stored_decision_holds(run, shop, bank):
    async def flow(shop):
        job, charging = current_job(), await bank.start(bank.acharge())
        await names["decide"](job, charging, shop.effect, "release")
        bank.answer()
        await charging
        await job.asleep("pause", 60)

    page = Page("reference/jobs/workflows.md")
    code = page.blocks("python", "Timeouts around parallel steps")[-1]
    code = code.replace("timeout=5", f"timeout={BRIEF_S}") + "    undone.append(1)"
    names = {"asyncio": asyncio, "undone": []}
    head = "async def decide(job, charging, release, order):\n"
    exec(head + textwrap.indent(code, "    "), names)

    assert (run(flow), shop.effects) == (["done"], ["release", "charge"])
    assert len(names["undone"]) == 2


def test_a_deploy_may_remove_the_timeout(run, shop, bank, pool, monkeypatch):
    def flow(shop):
        future = bank.submit(pool)
        if not shop.effects:
            with suppress(TimeoutError):
                future.result(BRIEF_S)
            shop.do("report")
            bank.answer()
            current_job().sleep("pause", 60)
        shop.do(future.result(30))

    monkeypatch.setattr(timeouts, "_PATIENCE_S", 0)

    assert (run(flow), shop.effects) == (["done"], ["report", "charge", "paid"])
