"""A step in a ``finally`` or a ``with`` runs once, when the work has ended."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncExitStack,
    ExitStack,
    asynccontextmanager,
    contextmanager,
    suppress,
)
from itertools import count

import pytest

from felixresp.client.step_format import IGNORE_UNDO, OVERRIDE
from felixresp.tasks import Retry, current_job
from felixresp.tasks.steps.failures import cancelled
from felixresp.worker.failures import Failure
from tests.support.waiting import WAIT_S
from tests.tasks.steps.shop import Declined

FOR_EVER = 99


@pytest.fixture
def ignore_undo(queues, worker):
    """Redrive the dead letter as the flag does, and return the attempts' outcomes."""

    def redrive(*, is_given=True):
        if is_given:
            (key,) = queues.call("KEYS", "*default*:steps")
            queues.call("HSET", key, OVERRIDE, IGNORE_UNDO)
        queues.redrive()
        return [attempt.outcome for attempt in worker.run_until_empty()]

    return redrive


# --- the forms of a cleanup


def plain(shop):
    try:
        shop.do("charge")
    finally:
        shop.do("unlock")


def conditional(shop):
    names = []
    try:
        names.append("unlock")
        shop.do("charge")
    finally:
        if names:
            shop.do(names[0])


def wrapped(shop):
    try:
        shop.do("charge")
    except Declined:
        raise KeyError from None
    finally:
        shop.do("unlock")


def raised_later(shop):
    has_failed = True
    try:
        with suppress(Declined):
            shop.do("charge")
            has_failed = False
        if has_failed:
            raise KeyError
    finally:
        shop.do("unlock")


def after_a_star(shop):
    try:
        shop.do("charge")
    except* KeyError:
        shop.do("undo")
    finally:
        shop.do("unlock")


def in_two_blocks(shop):
    try:
        try:
            shop.do("charge")
        finally:
            current_job().step("inner", lambda: None)
    finally:
        shop.do("unlock")


def with_a_handler_of_its_own(shop):
    try:
        shop.do("charge")
    finally:
        try:
            shop.do("unlock")
        except Exception:
            shop.do("alert")


def in_a_handler_of_its_own(shop):
    try:
        shop.do("charge")
    finally:
        try:
            int("x")
        except ValueError:
            shop.do("unlock")


def retried_without_end(shop):
    try:
        shop.do("charge")
    finally:
        for tries in count():
            assert tries < 5
            with suppress(Exception):
                shop.do("unlock")
                break


@contextmanager
def locked(shop):
    try:
        yield
    finally:
        shop.do("unlock")


def in_a_generator(shop):
    with locked(shop):
        shop.do("charge")


def in_an_exit(shop):
    class Lock(AbstractContextManager):
        def __exit__(self, *_):
            shop.do("unlock")

    with Lock():
        shop.do("charge")


def in_an_exit_stack(shop):
    with ExitStack() as stack:
        stack.callback(shop.do, "unlock")
        stack.callback(current_job().step, "inner", lambda: None)
        shop.do("charge")


def entered_in_an_exit_stack(shop):
    with ExitStack() as stack:
        stack.enter_context(locked(shop))
        stack.callback(current_job().step, "inner", lambda: None)
        shop.do("charge")


def within_a_step(shop):
    current_job().step("outer", current_job().step, "middle", plain, shop)


def around_nested_steps(shop):
    with locked(shop):
        current_job().step("outer", shop.do, "charge")


def within_a_pool(shop):
    with ThreadPoolExecutor(1) as pool:
        pool.submit(plain, shop).result()


def through_a_pool(shop):
    with ThreadPoolExecutor(1) as pool:
        try:
            pool.submit(shop.do, "charge").result()
        finally:
            pool.submit(shop.do, "unlock").result()


async def shielded(shop):
    try:
        await shop.ado("charge")
    finally:
        await asyncio.sleep(0)
        await asyncio.shield(shop.ado("unlock"))


async def in_an_async_exit(shop):
    class Lock(AbstractAsyncContextManager):
        async def __aexit__(self, *_):
            await shop.ado("unlock")

    async with Lock():
        await shop.ado("charge")


async def in_an_async_generator(shop):
    @asynccontextmanager
    async def lock():
        try:
            yield
        finally:
            await shop.ado("unlock")

    async with lock():
        await shop.ado("charge")


async def around_a_task_group(shop):
    async with AsyncExitStack() as stack:
        stack.push_async_callback(shop.ado, "unlock")
        async with asyncio.TaskGroup() as group:
            group.create_task(shop.ado("charge"))


async def around_returned_exceptions(shop):
    try:
        if any(await asyncio.gather(shop.ado("charge"), return_exceptions=True)):
            raise KeyError
    finally:
        await shop.ado("unlock")


async def around_a_timeout(shop):
    async def charge() -> None:
        try:
            shop.effect("charge")
        except Declined:
            limit.reschedule(0)
            await asyncio.Event().wait()

    try:
        async with asyncio.timeout(None) as limit:
            await current_job().astep("charge", charge)
    finally:
        await shop.ado("unlock")


# With "retry" only an exception shows that a step has failed.
WITHOUT_THE_EXCEPTION = [raised_later, around_returned_exceptions]
FLOWS = [
    plain,
    conditional,
    wrapped,
    after_a_star,
    in_two_blocks,
    with_a_handler_of_its_own,
    in_a_handler_of_its_own,
    retried_without_end,
    in_a_generator,
    in_an_exit,
    in_an_exit_stack,
    entered_in_an_exit_stack,
    within_a_step,
    around_nested_steps,
    within_a_pool,
    through_a_pool,
    shielded,
    in_an_async_exit,
    in_an_async_generator,
    around_a_task_group,
    around_a_timeout,
]
each_flow = pytest.mark.parametrize(
    ("flow", "policy"),
    [
        *((flow, "final") for flow in FLOWS + WITHOUT_THE_EXCEPTION),
        *((flow, "retry") for flow in FLOWS),
    ],
)


@each_flow
def test_a_lock_is_held_through_the_retries(run, shop, queues, flow, policy):
    shop.failures["charge"] = 2

    assert run(flow, failed_steps=policy) == ["retry", "retry", "done"]
    assert (shop.effects, queues.step_keys()) == (["charge", "unlock"], [])


@each_flow
def test_a_lock_is_released_after_the_last_attempt(
    run, shop, worker, queues, flow, policy
):
    shop.failures["charge"] = 3

    outcomes = run(flow, max_attempts=3, failed_steps=policy)
    assert (outcomes[:2], outcomes[-1]) == (["retry", "retry"], "dead")
    assert (shop.effects, shop.failures["charge"]) == (["unlock"], 0)

    queues.redrive()
    assert worker.run_until_empty()[-1].outcome == "dead"
    assert shop.effects == ["unlock"]


# --- an ``except`` has the error


def caught_by_a_star(shop):
    try:
        shop.do("charge")
    except* KeyError:
        pass
    except* Declined:
        shop.do("undo")


def caught_by_a_bare_except(shop):
    try:
        shop.do("charge")
    except:  # noqa: E722
        with suppress(KeyError):
            shop.do("undo")


def caught_in_a_generator(shop):
    @contextmanager
    def undoing():
        try:
            yield
        except Declined:
            shop.do("undo")

    with undoing():
        shop.do("charge")


def caught_in_a_finally(shop):
    try:
        pass
    finally:
        caught_by_a_star(shop)


def caught_by_a_computed_class(shop):
    try:
        shop.do("charge")
    except Declined if shop else tuple(one for one in [KeyError]):  # noqa: B030
        try:
            pass
        finally:
            shop.do("undo")


@pytest.mark.parametrize(
    "flow",
    [
        caught_by_a_star,
        caught_by_a_bare_except,
        caught_in_a_generator,
        caught_in_a_finally,
        caught_by_a_computed_class,
    ],
)
def test_an_except_acts_at_the_first_failure(run, shop, flow):
    assert (run(flow), shop.effects) == (["done"], ["undo"])


# --- when a failure is final


@pytest.mark.parametrize(("flow", "error"), [(plain, Declined), (wrapped, KeyError)])
def test_give_up_on_ends_the_work(run, shop, flow, error):
    assert (run(flow, give_up_on=error), shop.effects) == (["dead"], ["unlock"])


@pytest.mark.parametrize(
    "flow", [plain, within_a_step, within_a_pool, in_an_exit_stack]
)
@pytest.mark.parametrize("then", [[], ["tell"]])
def test_an_outer_except_that_goes_on_ends_the_work(run, shop, flow, then):
    def lenient(shop):
        try:
            flow(shop)
        except Declined:
            list(map(shop.do, then))

    assert (run(lenient), shop.effects) == (["done"], ["unlock", *then])


@pytest.mark.parametrize("policy", ["final", "retry"])
def test_a_step_that_swallows_the_failure_ends_its_work(run, shop, policy):
    def lenient() -> None:
        with suppress(Declined):
            plain(shop)

    def flow(shop):
        current_job().step("outer", lenient)
        shop.do("ship")

    assert run(flow, failed_steps=policy) == ["done"]
    assert shop.effects == ["unlock", "ship"]


@pytest.mark.parametrize("policy", ["final", "retry"])
def test_a_step_that_fails_for_good_ends_the_work_within_it(run, shop, policy):
    def careless() -> None:
        with ThreadPoolExecutor(1) as pool:
            pool.submit(plain, shop)
        raise KeyError

    def flow(shop):
        with suppress(KeyError):
            current_job().step("outer", careless)
        shop.do("tell")

    assert run(flow, failed_steps=policy) == ["done"]
    assert sorted(shop.effects) == ["tell", "unlock"]


@pytest.mark.parametrize("flow", [plain, shielded])
def test_a_hook_that_swallows_the_failure_ends_the_work(app, run, shop, flow):
    @app.around_run
    @contextmanager
    def swallow(_):
        with suppress(Declined):
            yield

    assert (run(flow), shop.effects) == (["done"], ["unlock"])


@pytest.mark.parametrize(
    ("raises", "effects"),
    [
        (True, ["send b", "unlock b", "send a", "unlock a"]),
        (False, ["send b", "unlock b", "unlock a"]),
    ],
)
def test_with_retry_going_on_does_not_end_the_work(run, shop, raises, effects):
    def flow(shop):
        errors = []
        for item in "ab":
            try:
                try:
                    shop.do(f"send {item}")
                finally:
                    shop.do(f"unlock {item}")
            except Declined as error:
                errors.append(error)
        if errors and raises:
            raise errors[0]

    shop.failures["send a"] = 1

    assert (run(flow, failed_steps="retry")[-1], shop.effects) == ("done", effects)


@pytest.mark.parametrize("is_own_error", [False, True])
@pytest.mark.parametrize("failures", [1, FOR_EVER])
def test_with_retry_a_lock_outlasts_many_failures(run, shop, failures, is_own_error):
    def flow(shop):
        errors = []
        with locked(shop):
            for name in names:
                try:
                    shop.do(name)
                except Declined as error:
                    errors.append(error)
            if errors:
                raise KeyError if is_own_error else errors[0]

    names = list(map(str, range(120)))
    shop.failures.update(dict.fromkeys(names, failures))

    outcomes = run(flow, failed_steps="retry", max_attempts=2)

    assert outcomes[-1] == ("done" if failures == 1 else "dead")
    assert shop.effects == [*(names if failures == 1 else []), "unlock"]


def test_a_step_that_is_called_again_keeps_its_lock(run, shop):
    def flow(shop):
        with suppress(Declined):
            return plain(shop)
        return plain(shop)

    assert (run(flow), shop.effects) == (["done"], ["charge", "unlock"])


def test_a_failed_child_is_final_at_once(app, run, shop):
    child = app.task(name="child", queue="bank", max_attempts=1)(shop.effect)

    def flow(shop):
        if current_job().attempt == 1:
            raise KeyError
        with locked(shop):
            current_job().call("charge", child.prepare("charge"))

    shop.failures["unlock"] = 1

    assert run(flow, max_attempts=2) == ["retry", "retry", "dead"]
    assert shop.effects == ["unlock"]


def test_the_last_attempt_repeats_no_parallel_step(run, shop):
    async def flow(shop):
        try:
            steps = map(shop.ado, ["charge", "book", "pack"])
            error, *_ = await asyncio.gather(*steps, return_exceptions=True)
            raise error
        finally:
            await shop.ado("unlock")

    shop.failures["book"] = 1

    assert (run(flow, max_attempts=1), shop.effects) == (["dead"], ["pack", "unlock"])


# --- what is not final


def reporting(shop):
    with locked(shop):
        try:
            shop.do("charge")
        except Declined:
            shop.do("report")
            raise Retry from None


def test_a_retry_keeps_the_lock(run, shop):
    assert run(reporting) == ["retry", "done"]
    assert shop.effects == ["report", "charge", "unlock"]


@pytest.mark.parametrize("policy", ["final", "retry"])
@pytest.mark.parametrize("flow", [plain, shielded])
def test_a_steps_own_retry_keeps_the_lock(run, shop, flow, policy):
    shop.error = Retry

    assert run(flow, failed_steps=policy) == ["retry", "done"]
    assert shop.effects == ["charge", "unlock"]


def test_an_uncounted_retry_is_not_the_last_attempt(run, shop):
    def flow(shop):
        try:
            plain(shop)
        except Declined:
            raise Retry(1, counts=False) from None

    assert run(flow, max_attempts=1, give_up_on=Declined) == ["done"]
    assert shop.effects == ["charge", "unlock"]


def test_after_a_last_retry_a_redrive_has_the_lock(run, shop, worker, queues):
    shop.failures["charge"] = 2

    assert run(reporting, max_attempts=2) == ["retry", "dead"]
    queues.redrive()
    worker.run_until_empty()
    assert shop.effects == ["report", "charge", "unlock"]


def test_a_retry_forgets_no_failure_that_was_cleaned_up(run, shop):
    def flow(shop):
        try:
            plain(shop)
        except Declined as error:
            failure = error
        shop.do("tell")
        raise Retry from failure

    assert (run(flow), shop.effects) == (["dead"], ["unlock", "tell"])


def test_what_a_library_starts_in_its_exit_is_no_step(run, shop):
    class Session(AbstractAsyncContextManager):
        async def __aexit__(self, *_):
            await asyncio.shield(asyncio.sleep(0))

    async def flow(shop):
        try:
            async with Session():
                await shop.ado("charge")
        except Declined:
            await current_job().asleep("pause", 60)
            raise Retry from None

    assert (run(flow), shop.effects) == (["retry", "done"], ["charge"])


def test_a_task_that_the_worker_stops_keeps_the_lock(run, shop):
    async def charge() -> None:
        if shop.failures.pop("charge", 0):
            current_job()._steps.is_stopped = True
            asyncio.current_task().cancel()
            await asyncio.Event().wait()
        shop.effect("charge")

    async def flow(shop):
        try:
            await current_job().astep("charge", charge)
        finally:
            await shop.ado("unlock")

    assert (run(flow), shop.effects) == (["retry", "done"], ["charge", "unlock"])


@pytest.mark.parametrize("flow", [plain, in_two_blocks, in_an_exit, shielded])
def test_a_traceback_does_not_blame_the_cleanup(app, run, shop, flow):
    reasons = []
    app.on_failure(lambda _, error, __: reasons.append(Failure(error).reason))
    shop.failures["charge"] = 2
    run(flow, max_attempts=2)

    assert b'do("charge")' in reasons[0]
    assert not any(b'"unlock"' in reason for reason in reasons)


# --- the cleanup's own attempts


@pytest.mark.parametrize(("failures", "effects"), [(2, ["unlock"]), (3, [])])
def test_a_cleanup_has_attempts_of_its_own(run, shop, failures, effects):
    shop.failures.update(charge=FOR_EVER, unlock=failures)

    assert run(plain, max_attempts=3) == ["retry"] * 4 + ["dead"]
    assert (shop.effects, shop.failures["charge"]) == (effects, FOR_EVER + 1 - 3)


def unlocking_two(shop):
    with ExitStack() as stack:
        stack.callback(shop.do, "close")
        stack.callback(shop.do, "unlock")
        shop.do("charge")


async def unlocking_two_in_a_loop(shop):
    async with AsyncExitStack() as stack:
        stack.push_async_callback(shop.ado, "close")
        stack.push_async_callback(shop.ado, "unlock")
        await shop.ado("charge")


@pytest.mark.parametrize("flow", [unlocking_two, unlocking_two_in_a_loop])
@pytest.mark.parametrize("work", [["charge"], []])
def test_a_callback_of_an_exit_stack_is_retried(run, shop, flow, work):
    shop.failures.update(charge=-1 if work else FOR_EVER, unlock=1)

    assert run(flow, max_attempts=2)[-1] == ("done" if work else "dead")
    assert shop.effects == [*work, "unlock", "close"]


def test_an_outer_cleanup_follows_one_that_has_failed_for_good(run, shop):
    def flow(shop):
        try:
            plain(shop)
        finally:
            shop.do("close")

    shop.failures.update(charge=FOR_EVER, unlock=FOR_EVER)

    assert run(flow, max_attempts=2) == ["retry", "retry", "dead"]
    assert shop.effects == ["close"]


# --- a cancelled branch


async def film(shop):
    began = asyncio.Event()

    async def render() -> None:
        began.set()
        if shop.failures.pop("render", 0):
            await asyncio.Event().wait()
        shop.effect("render")

    async def on_a_machine():
        try:
            await current_job().astep("render", render)
        finally:
            await shop.ado("delete")

    async with asyncio.TaskGroup() as group:
        group.create_task(on_a_machine())
        if "render" in shop.failures:
            await asyncio.wait_for(began.wait(), WAIT_S)
        await shop.ado("charge")


def test_no_work_follows_the_cleanup_of_a_cancelled_branch(
    run, shop, queues, monkeypatch
):
    monkeypatch.setattr(cancelled, "_MARGIN_S", 0)
    shop.failures["render"] = 1

    assert run(film) == ["retry", "dead"]
    assert "render" not in shop.effects
    assert "'delete', which may be an undo" in queues.dead()[0]["reason"]


def test_a_branch_that_is_cancelled_in_every_run_stops_nothing(run, shop):
    async def flow(shop):
        try:
            await film(shop)
        except* Declined:
            await shop.ado("undo")

    shop.failures.update(render=1, undo=1)

    assert (run(flow), shop.effects) == (["retry", "done"], ["delete", "undo"])


# --- --ignore-undo


def alerting(shop, ship=None):
    shop.do("pack")
    try:
        (ship or shop.do)("charge")
    except Declined:
        shop.do("alert")
        raise


@pytest.mark.parametrize(
    "flow",
    [
        alerting,
        lambda shop: alerting(
            shop, lambda name: current_job().step("o", shop.do, name)
        ),
    ],
)
def test_ignore_undo_calls_a_reported_step_again(
    run, shop, queues, ignore_undo, caplog, flow
):
    assert run(flow) == ["dead"]
    assert "--ignore-undo" in queues.dead()[0]["reason"]
    assert ignore_undo(is_given=False) == ["dead"]

    assert (ignore_undo(), shop.effects) == (["done"], ["pack", "alert", "charge"])
    assert "has not reached" not in caplog.text


def test_ignore_undo_keeps_a_failure_that_was_handled(run, shop, ignore_undo):
    def flow(shop):
        try:
            shop.do("first")
        except Declined:
            shop.do("undo")
        alerting(shop)

    shop.failures["first"] = 1
    run(flow)

    assert ignore_undo() == ["done"]
    assert shop.effects == ["undo", "pack", "alert", "charge"]


def test_ignore_undo_keeps_a_failure_that_newer_code_has_handled(
    run, shop, worker, queues, ignore_undo
):
    def flow(shop):
        try:
            alerting(shop)
        except Declined:
            if not deployed:
                raise
            shop.do("undo")
        shop.do("ship")

    deployed = False
    run(flow, max_attempts=1)
    deployed, shop.failures["ship"] = True, 1
    queues.redrive()
    worker.run_until_empty()

    assert (ignore_undo(), shop.effects) == (
        ["done"],
        ["pack", "alert", "undo", "ship"],
    )


def test_ignore_undo_keeps_the_failure_of_a_child(app, run, shop, queues, ignore_undo):
    child = app.task(name="child", queue="bank", max_attempts=1)(shop.effect)

    def flow(shop):
        with locked(shop):
            current_job().call("charge", child.prepare("charge"))

    assert run(flow) == ["dead"]
    assert (ignore_undo(), shop.effects) == (["dead"], ["unlock"])
    assert "--ignore-undo" not in queues.dead()[0]["reason"]


def test_ignore_undo_calls_a_step_again_that_has_timed_out(run, shop, ignore_undo):
    async def charge() -> None:
        if shop.failures.pop("charge", 0):
            limits[-1].reschedule(0)
            await asyncio.Event().wait()
        shop.effect("charge")

    async def flow(shop):
        async with asyncio.timeout(20) as limit:
            limits.append(limit)
            try:
                await current_job().astep("charge", charge)
            finally:
                await shop.ado("log")

    limits = []

    assert run(flow, max_attempts=1) == ["dead"]
    assert (ignore_undo(), shop.effects) == (["done"], ["log", "charge"])
