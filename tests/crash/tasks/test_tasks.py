"""A worker, its process and the server are killed once each; so is a primary."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import pytest

from tests.crash.tasks import run, sample


@pytest.mark.slow
def test_every_job_ends_as_done_or_dead_and_none_starts_needlessly() -> None:
    outcome = run.on_one_server(["server", "worker", "process"])

    assert outcome.violations == []
    assert outcome.counts["starts"] >= outcome.statuses["SUCCESSFUL"] > 0


@pytest.mark.usefixtures("postgresql")
@pytest.mark.slow
def test_a_failover_starts_no_job_again() -> None:
    outcome = run.with_failover(["server"])

    assert outcome.violations == []
    assert outcome.counts["starts"] >= outcome.statuses["SUCCESSFUL"] > 0


@pytest.mark.slow
def test_joins_end_once_across_shards() -> None:
    outcome = run.with_shards(["server"])

    assert outcome.violations == []
    assert outcome.counts["joins"] > 0


def test_overlaps_and_needless_starts_are_noticed(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("locks").mkdir()

    with suppress(OSError), sample.watched(1, "a", attempt=1):
        raise OSError
    with sample.watched(1, "a", attempt=2), sample.watched(2, "a", attempt=1):
        pass
    with sample.watched(3, "", attempt=1), sample.watched(3, "", attempt=2):
        pass
    with sample.watched(1, "a", attempt=3):
        pass

    assert Path("overlaps").read_text().split() == ["key-a", "job-3"]
    assert Path("needless").read_text().split() == ["3", "1"]
