from __future__ import annotations

import pytest

from tests.crash.outbox.run import run
from tests.support.sweeps import long_after

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "failover", long_after(1, [False, True]), ids=["restart", "failover"]
)
def test_each_committed_row_is_one_entry(failover):
    """The server goes while the killed relay's rows are still in the table."""
    plan = ["relay", "server"] if failover else ["relay", "server", "database"]

    counts, violations = run(plan, failover=failover)

    assert violations == []
    assert min(counts.values()) > 0
