"""One server, while its PostgreSQL is in trouble."""

from __future__ import annotations

import pytest

from tests.crash.failover import primary


@pytest.mark.usefixtures("postgresql")
@pytest.mark.slow
def test_a_crash_or_a_promotion_in_postgresql_is_a_pause_for_clients() -> None:
    report = primary.run(crashes=2, promotions=1, wrapper=primary.PATIENT)

    print("\n".join(report.lines()))
    assert report.violations == []
    assert report.final.entries
