"""One server, killed five times."""

from __future__ import annotations

from tests.crash import kill


def test_nothing_answered_is_lost_when_the_server_is_killed_under_load() -> None:
    report = kill.run(kills=5)

    assert report.violations == []
    assert report.final.entries
    assert report.history.jobs.received
    assert report.history.reconnects
