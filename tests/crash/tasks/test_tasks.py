"""A worker, its process and the server are killed once each."""

from __future__ import annotations

from tests.crash.tasks import run


def test_every_job_ends_as_done_or_dead() -> None:
    outcome = run.on_one_server(kills=3, workers=1)

    assert outcome.violations == []
    assert outcome.statuses["SUCCESSFUL"]
