"""A worker refuses a variable that asks for a behaviour that it no longer gives."""

import pytest

from felixresp.tasks.worker.child import load_app
from felixresp.tasks.worker.options import Options

OPTIONS = Options("tests.tasks.steps.failures.flows")


@pytest.mark.parametrize(
    ("name", "value", "step"),
    [
        ("FELIXRESP_FAILED_STEPS", "retry", 'failed_steps="retry"'),
        ("FELIXRESP_FAILED_STEPS", "RETRY", "FAILED_STEPS in Django"),
        ("FELIXRESP_POOL_CALLS", "shared", "task.__wrapped__"),
    ],
)
def test_the_refusal_names_the_step(name, value, step, worker, monkeypatch):
    monkeypatch.setenv(name, value)

    with pytest.raises(SystemExit, match=f"{name}={value} .*{step}"):
        load_app(OPTIONS)
    with pytest.raises(ValueError, match=f"{name}={value} .*{step}"):
        worker.run_until_empty()


@pytest.mark.parametrize("values", [("final", "own"), ("", "")])
def test_a_value_for_todays_behaviour_is_harmless(values, app, worker, monkeypatch):
    monkeypatch.setenv("FELIXRESP_FAILED_STEPS", values[0])
    monkeypatch.setenv("FELIXRESP_POOL_CALLS", values[1])
    job = app.task(lambda: 7).enqueue()

    worker.run_until_empty()

    assert job.result(0) == 7
    assert load_app(OPTIONS).queues
