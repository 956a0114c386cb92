"""The warning for a run that leaves the path of an earlier run."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from felixresp.tasks import Retry, current_job
from felixresp.tasks.steps import divergence
from tests.tasks.steps.shop import Declined


@pytest.fixture
def warned(caplog, monkeypatch):
    """Return the step that has begun and the missed one, for each warning."""
    monkeypatch.setattr(divergence, "_warned", set())
    return lambda: [one.args[2:] for one in caplog.records if "not reached" in one.msg]


def unlocking(shop):
    shop.do("lock")
    if shop.failures["charge"]:  # A decision outside a step.
        shop.do("unlock")
    shop.do("charge")


def test_a_retry_after_an_unlock_is_warned_of_once(run, shop, warned):
    for _ in range(2):
        shop.failures["charge"] = 1
        assert run(unlocking) == ["retry", "done"]

    assert shop.effects == ["lock", "unlock", "charge"] * 2
    assert warned() == [("charge", "unlock")]


def test_a_wait_counts_as_a_step(run, warned):
    async def flow(shop):
        try:
            shop.effect("charge")
        except Declined:  # A sleep is no undo.
            await current_job().asleep("earlier", 0)
            raise
        await current_job().asleep("later", 60)

    assert (run(flow), warned()) == (["retry", "done"], [("later", "earlier")])


def nested(shop):
    current_job().step("outer", shop.do, "inner")
    shop.do("charge")


def parallel(shop):
    with ThreadPoolExecutor(1) as pool:
        try:
            shop.do("charge")
        finally:
            pool.submit(shop.do, "other").result()


def undone(shop):
    try:
        shop.do("charge")
    except Declined:
        shop.do("undo")


def reported(shop):
    try:
        shop.do("charge")
    except Declined:
        shop.do("report")
        raise Retry from None


@pytest.mark.parametrize("start", [nested, parallel, undone, reported])
def test_a_sound_workflow_gets_no_warning(app, run, shop, warned, start):
    def flow(shop):
        start(shop)
        current_job().sleep("pause", 60)
        shop.do("ship")

    app.on_failure(lambda *_: shop.do("hook"))

    assert (run(flow)[-1], warned()) == ("done", [])


def test_a_retry_in_the_last_attempt_counts_too(run, worker, queues, warned):
    run(reported, max_attempts=1)
    queues.redrive()

    assert (worker.run_until_empty()[-1].outcome, warned()) == ("done", [])


def test_a_retry_excuses_only_the_steps_before_it(run, warned):
    def flow(shop):
        shop.do("first")
        if current_job().attempt == 1:
            raise Retry
        unlocking(shop)

    assert (run(flow)[-1], warned()) == ("done", [("charge", "unlock")])
