"""Names and steps last as long as their job, also after a failover and with shards."""

from __future__ import annotations

from contextlib import closing
from datetime import timedelta

import pytest

from felixresp.tasks import App, current_job
from felixresp.tasks.testing import InlineWorker
from tests.cli.calls import Calls
from tests.shards.nodes import Node
from tests.support.postgresql import store_flags
from tests.support.server_process import ServerProcess, free_port
from tests.support.waiting import until

pytestmark = pytest.mark.slow(everywhere=True)

DAY_MS = 86_400_000


class Shop:
    def __init__(self, app, **options):
        self.app, self.effects, self.is_up = app, [], False
        self.place = app.task(name="place", max_attempts=1, **options)(self._place)

    def _place(self, order: str) -> None:
        current_job().set_progress("begun")
        current_job().step("charge", self.effects.append, order)
        current_job().step("ship", self._ship)

    def _ship(self) -> None:
        if not self.is_up:
            raise ConnectionError

    def run(self):
        return [one.outcome for one in InlineWorker(self.app).run_until_empty()]

    def bury_and_expire(self, orders):
        """Make dead letters, and wait until their names and steps are due."""
        call = self.app.server.call
        for order in orders:
            delay = timedelta(hours=1) if order.endswith("later") else None
            self.place.using(once=order, once_for=0.001, run_after=delay).enqueue(order)
        assert self.run() == ["dead"] * len(orders)
        for key in call("KEYS", "*:steps"):
            call("PEXPIRE", key, 1)
            call("SET", f"{key}:clock", "", "PX", 2)
        until(lambda: not call("KEYS", "*:clock"))

    def check_one_charge_each(self, orders):
        assert all(self.place.using(once=one).enqueue(one).is_repeat for one in orders)
        self.is_up = True
        Calls(self.app.url).lines("dead", "redrive", "default", "--all", "--yes")

        assert self.run() == ["done"] * len(orders)
        assert sorted(self.effects) == sorted(orders)
        assert not any(map(self.place.find, orders))


@pytest.fixture
def shop(tmp_path):
    """A shop on a server of its own, whose clock a test may move."""
    with (
        ServerProcess.start(tmp_path, "--durability", "none") as server,
        closing(App(server.url)) as app,
    ):
        yield Shop(app)


def test_through_a_reload_of_evicted_data(shop):
    orders = [f"{number}-{when}" for number in range(20) for when in ("now", "later")]
    shop.app.server.call("CONFIG", "SET", "stream-node-max-entries", 2)
    shop.bury_and_expire(orders)
    shop.app.server.call("DEBUG", "RELOAD")

    shop.check_one_charge_each(orders)


@pytest.mark.slow
def test_with_shards(tmp_path):
    orders = [f"{number}-{when}" for number in range(4) for when in ("now", "later")]
    with Node(tmp_path, 2) as node, closing(App(node.url)) as app:
        shop = Shop(app, partitions=4)
        shop.bury_and_expire(orders)
        shop.check_one_charge_each(orders)


@pytest.mark.slow
def test_through_a_failover(tmp_path, database):
    orders, flags = ["1-now", "2-later"], store_flags(database)
    with (
        ServerProcess.start(tmp_path, *flags, port=free_port()) as primary,
        ServerProcess.start(tmp_path, *flags, port=free_port()) as standby,
        closing(App(standby.url)) as app,
    ):
        shop = Shop(app)
        shop.bury_and_expire(orders)
        primary.kill()
        until(lambda: f"tcp_port:{standby.port}" in app.server.call("INFO", "server"))

        shop.check_one_charge_each(orders)


@pytest.mark.parametrize("days", [29, 31])
def test_an_old_job_without_steps_runs_only_from_the_start(shop, days):
    call = shop.app.server.call
    redrive = "dead", "redrive", "default", "--all", "--yes"
    job = shop.place.enqueue("a")
    shop.run()
    call("DEL", *call("KEYS", "*:steps"))
    call("DEBUG", "ADVANCE", days * DAY_MS)
    shop.is_up = True

    for _ in range(2 if days > 30 else 0):
        Calls(shop.app.url).lines(*redrive)
        assert shop.run() == ["dead"]
        with pytest.raises(Exception, match=r"StepError: .*--from-start"):
            job.result(0)
    assert shop.effects == ["a"]

    Calls(shop.app.url).lines(*redrive, *(["--from-start"] if days > 30 else []))
    assert (shop.run(), shop.effects) == (["done"], ["a", "a"])


def test_a_restart_needs_no_refusal_first_and_may_wait(shop):
    call = shop.app.server.call
    shop.place.enqueue("a")
    shop.run()
    call("DEL", *call("KEYS", "*:steps"))
    call("DEBUG", "ADVANCE", 31 * DAY_MS)
    shop.is_up = True

    redrive = "dead redrive default --all --yes --from-start"
    Calls(shop.app.url).lines(*redrive.split())
    call("DEBUG", "ADVANCE", DAY_MS)

    assert shop.run() == ["done"]


def test_an_old_job_that_takes_no_step_is_not_refused(shop):
    @shop.app.task(max_attempts=1)
    def export() -> None:
        current_job().set_progress(1)
        if not shop.is_up:
            raise ConnectionError

    export.enqueue()
    shop.run()
    shop.app.server.call("DEBUG", "ADVANCE", 31 * DAY_MS)
    shop.app.server.call("XDLQ", "REDRIVE", "default", "workers", "ALL")
    shop.is_up = True

    assert shop.run() == ["done"]


def test_a_cancel_finds_the_children_in_steps_that_are_past_their_expiry(shop):
    app = shop.app
    child = app.task(name="child", queue="children")(lambda: None)

    @app.task
    def parent() -> None:
        current_job().call("child", child.prepare())

    app.set_up("children")
    app.server.call("XGROUP", "PAUSE", "children", "workers")
    job = parent.enqueue()
    shop.run()
    app.server.call("DEBUG", "ADVANCE", 40 * DAY_MS)

    assert job.cancel(any_state=True)
    assert app.server.call("XLEN", "children") == 0
