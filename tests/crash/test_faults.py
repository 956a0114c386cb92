"""A seeded sample of ``python -m tests.crash faults``."""

from __future__ import annotations

import pytest

from tests.crash.faults.cases import FAULTS, every_fault, sample
from tests.crash.faults.phases import PHASES
from tests.crash.faults.run import Runner

SAMPLE = 20


@pytest.mark.usefixtures("postgresql")
def test_a_fault_at_a_message_loses_nothing_and_one_server_serves(tmp_path) -> None:
    with Runner(tmp_path, jobs=SAMPLE // 2) as runner:
        points = runner.discover()
        outcomes = list(runner.run(sample(every_fault(points), SAMPLE, seed=0)))

    assert {point.phase for point in points} == set(PHASES)
    failures = [outcome.failure for outcome in outcomes if outcome.failure]
    assert not failures, "\n".join(failures)
    assert {o.case.fault for o in outcomes if o.reached} == set(FAULTS)
