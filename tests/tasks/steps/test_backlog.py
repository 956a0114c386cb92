"""A backlog of workflows takes little memory."""

from __future__ import annotations

import pytest

from felixresp.client.round_trips import fields_of
from felixresp.tasks import current_job
from felixresp.tasks.steps import children, join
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


@pytest.fixture
def nested(app, monkeypatch):
    """Return a task whose jobs have children, in each of these queues in turn."""

    @app.task
    def nested(queues: list[str], count: int = 1) -> None:
        if queues:
            child = nested.using(queue=queues[0]).prepare(queues[1:])
            current_job().gather("down", [child] * count)

    app.configure_queue("default", max_backlog=2)
    app.configure_queue("other")
    monkeypatch.setattr(children, "_quiet_until", {})
    return nested


@pytest.mark.parametrize("path", [["default"], ["other", "default"]])
def test_parents_that_fill_the_queue_say_so(nested, worker, caplog, monkeypatch, path):
    if "other" in path:
        monkeypatch.setattr(children, "_STALLED_S", 0)
    nested.enqueue(path)
    nested.enqueue(path)
    with pytest.raises(RuntimeError, match="jobs are left"):
        worker.run_until_empty(limit=10)

    assert caplog.text.count("cannot enqueue a child in step 'down': default is") == 1
    assert "raise the limit" in caplog.text


def test_a_fan_out_that_gets_on_is_no_stall(nested, worker, caplog):
    job = nested.enqueue(["default"], 5)
    worker.run_until_empty()

    assert (job.result(0), "max_backlog" in caplog.text) == (None, False)
