"""The comparison of task frameworks treats all alike."""

from __future__ import annotations

import pytest

from tests.bench.tasks import compare

RATES = {"felixresp": 7000, "celery": 70, "taskiq": 3500}


def test_turns_alternate_and_last_equally_long(monkeypatch: pytest.MonkeyPatch) -> None:
    backlogs = []

    def turn(name: str, _python: str, jobs: int, _size: compare.Size) -> compare.Turn:
        backlogs.append((name, jobs))
        return compare.Turn(RATES[name], timed_s=3, start_ms=1, enqueued_per_s=1)

    monkeypatch.setattr(compare, "_turn", turn)
    size = compare.Size(processes=2, rounds=2, seconds=3, singles=1)

    *_, verdict = compare.report(compare.take_turns(dict.fromkeys(RATES, ""), size))

    first = [("felixresp", 30_000), ("celery", 300), ("taskiq", 15_000)]
    assert backlogs[len(RATES) :] == [*first, *reversed(first)]
    assert "fastest peer is taskiq, with 3500 jobs/s; felixresp runs 2.00" in verdict
