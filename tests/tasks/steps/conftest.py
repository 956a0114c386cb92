from __future__ import annotations

import inspect

import pytest

from felixresp.client.round_trips import fields_of
from tests.tasks.steps.shop import Shop


class Queues:
    """What an operator sees and does."""

    def __init__(self, app):
        self.call = app.server.call

    def jobs(self, state, queue="default"):
        scan = "XJOB", "SCAN", queue, "workers", state, 0, "COUNT", 1000
        return [fields_of(job) for job in self.call(*scan)[1]]

    def reasons(self, state="SUSPENDED", queue="default"):
        return [job["reason"] for job in self.jobs(state, queue)]

    def dead(self, queue="default"):
        return [fields_of(one) for one in self.call("XDLQ", "LIST", queue, "workers")]

    def redrive(self, queue="default", *ids):
        return self.call("XDLQ", "REDRIVE", queue, "workers", *(ids or ["ALL"]))

    def added(self, queue="default"):
        return fields_of(self.call("XINFO", "STREAM", queue))["entries-added"]

    def step_keys(self):
        return self.call("KEYS", "*:steps*")


@pytest.fixture
def queues(app):
    return Queues(app)


@pytest.fixture
def shop():
    return Shop()


@pytest.fixture
def run(app, worker, shop):
    """Run ``flow(shop)`` as a job, and return the outcomes of its attempts."""

    def run(flow, **options):
        def plain() -> None:
            flow(shop)

        async def awaiting() -> None:
            await flow(shop)

        body = awaiting if inspect.iscoroutinefunction(flow) else plain
        app.task(name="flow", **options)(body).enqueue()
        return [one.outcome for one in worker.run_until_empty() if one.task == "flow"]

    return run
