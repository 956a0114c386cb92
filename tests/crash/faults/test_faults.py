"""A seeded sample of ``python -m tests.crash faults``."""

from __future__ import annotations

import os

import pytest

from tests.crash.faults.cases import FAULTS, every_fault, sample
from tests.crash.faults.phases import PHASES
from tests.crash.faults.run import Runner

SAMPLE = 10  # Each phase once, and each fault twice.
SEED = int(os.environ.get("FELIXRESP_FAULTS_SEED", "0"))


@pytest.mark.usefixtures("postgresql")
@pytest.mark.long
def test_a_fault_at_a_message_loses_nothing_and_one_server_serves(tmp_path) -> None:
    with Runner(tmp_path, SEED, jobs=SAMPLE) as runner:
        points = runner.discover()
        cases = sample(every_fault(points), 3 * SAMPLE, SEED)
        outcomes = list(runner.run(cases[:SAMPLE]))
        # Timing can keep a message from being sent: that fault gets more cases.
        reached = {o.case.fault for o in outcomes if o.reached}
        outcomes += runner.run(c for c in cases[SAMPLE:] if c.fault not in reached)

    assert {point.phase for point in points} == set(PHASES)
    failures = [outcome.failure for outcome in outcomes if outcome.failure]
    assert not failures, "\n".join(failures)
    assert {o.case.fault for o in outcomes if o.reached} == set(FAULTS)
