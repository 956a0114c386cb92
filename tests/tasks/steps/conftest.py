from __future__ import annotations

import pytest

from felixresp.client.round_trips import fields_of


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
