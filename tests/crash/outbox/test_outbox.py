from __future__ import annotations

import pytest

from tests.crash.outbox.run import run

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("failover", [False, True], ids=["restart", "failover"])
def test_each_committed_row_is_one_entry(failover):
    """The server goes while the killed relay's rows are still in the table."""
    plan = ["relay", "server"] if failover else ["relay", "server", "database"]

    counts, violations = run(plan, failover=failover)

    assert violations == []
    assert min(counts.values()) > 0
