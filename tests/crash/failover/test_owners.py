"""Three servers; the one that serves ends in each way once."""

from __future__ import annotations

import pytest

from tests.crash.failover import owners


@pytest.mark.usefixtures("postgresql")
@pytest.mark.slow
def test_nothing_answered_is_lost_when_the_owner_ends_or_stands_still() -> None:
    report = owners.run(kills=1, pauses=1, stops=1)

    print("\n".join(report.lines()))
    assert report.violations == []
    assert report.final.entries
    assert report.history.reconnects
