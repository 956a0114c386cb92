"""Workflows that handle a failure, under both values of ``failed_steps``."""

from contextlib import closing

import pytest

from felixresp.tasks import JobFailed
from felixresp.tasks.testing import InlineWorker
from tests.support.server_process import ServerProcess
from tests.tasks.steps.failures import flows

DONE, RETRIED = ["done"], ["retry", "done"]
DEAD, EXHAUSTED = ["dead"], ["retry", "retry", "retry", "dead"]
OUTCOMES = {  # With "final", and with "retry".
    "control": (RETRIED, RETRIED),
    "alert_and_raise": (DEAD, RETRIED),
    "rest_then_raise": (EXHAUSTED, RETRIED),
    "rest_then_retry": (EXHAUSTED, RETRIED),
    "rest_then_first": (DEAD, RETRIED),
    "rest_then_retry_from": (RETRIED, RETRIED),
    "fallback": (EXHAUSTED, RETRIED),
    "three_quick_tries": (RETRIED, RETRIED),
    "finally_plain": (RETRIED, RETRIED),
    "finally_if": (RETRIED, RETRIED),
    "finally_reassigned": (RETRIED, RETRIED),
    "finally_or": (RETRIED, RETRIED),
    "finally_any": (RETRIED, RETRIED),
    "finally_comp": (RETRIED, RETRIED),
    "finally_async": (RETRIED, RETRIED),
    "finally_with": (RETRIED, RETRIED),
    "agather_summary": (EXHAUSTED, RETRIED),
    "pool_ids": (DONE, DONE),
}


@pytest.fixture(scope="module")
def worker(tmp_path_factory):
    directory = tmp_path_factory.mktemp("data")
    with ServerProcess.start(directory) as server, closing(flows.app):
        flows.app.url = server.url
        yield InlineWorker(flows.app)


@pytest.mark.parametrize("policy", ["final", "retry"])
@pytest.mark.parametrize("name", flows.WORKFLOWS)
def test_a_workflow_under_each_policy(worker, name, policy):
    object.__setattr__(flows.WORKFLOWS[name], "failed_steps", policy)
    flows.notes.clear()
    job = flows.WORKFLOWS[name].enqueue()

    outcomes = [attempt.outcome for attempt in worker.run_until_empty()]

    assert outcomes == OUTCOMES[name][policy == "retry"]
    assert len(flows.notes) == len(set(flows.notes))
    if "dead" in outcomes:
        with pytest.raises(JobFailed, match=r'failed_steps="retry".* not for a task'):
            job.result(0)
