"""A backlog of workflows takes little memory."""

from __future__ import annotations

import pytest

from felixresp.client.round_trips import fields_of
from felixresp.tasks import current_job
from felixresp.tasks.steps import join
from felixresp.tasks.steps.memory import Memory


@pytest.mark.parametrize("priority", [-5, 0, 7])
def test_started_workflows_finish_first(app, worker, priority):
    order = []

    @app.task
    def flow(name: str, depth: int) -> None:
        order.append(name)
        if depth:
            current_job().call("child", flow.prepare(name, depth - 1))

    for name in "abc":
        flow.using(priority=priority).enqueue(name, 2)
    worker.run_until_empty()

    assert "".join(order) == "aaaaabbbbbccccc"


def test_a_key_a_priority_or_another_queue_is_respected(app, worker, queues):
    app.configure_queue("other")

    @app.task
    def child() -> None:
        current_job().wait_for("go", None, timeout=600)

    @app.task(priority=3)
    def flow() -> None:
        options = {}, {"key": "k"}, {"priority": -1}, {"queue": "other"}
        current_job().gather("all", [child.using(**one).prepare() for one in options])

    flow.enqueue()
    worker.run_until_empty()

    jobs = queues.jobs("SUSPENDED") + queues.jobs("SUSPENDED", "other")
    priorities = [fields_of(job["fields"]).get("priority") for job in jobs]
    assert priorities == ["3", "4", None, "-1", None]


def test_results_are_never_stored_twice(app, worker, client, monkeypatch):
    copies, write = [], Memory.write

    def counting(memory, *commands):
        replies = write(memory, *commands)
        stored = [client.hvals(key) for key in client.keys("*:steps*")]
        copies.append(str(stored).count("large"))
        return replies

    @app.task(result_ttl=0)
    def child(number: int) -> str:
        return f"large {number}"

    @app.task
    def flow() -> list[str]:
        return current_job().gather("all", map(child.prepare, range(5)))

    monkeypatch.setattr(Memory, "write", counting)
    monkeypatch.setattr(join, "_PAGE", 2)
    job = flow.enqueue()
    worker.run_until_empty()

    assert (max(copies), job.result(0)) == (5, [f"large {n}" for n in range(5)])
