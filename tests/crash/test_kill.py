"""One server, killed five times."""

from __future__ import annotations

import pytest

from tests.crash import jobs, kill
from tests.crash.load import Client
from tests.server.running import STORES, RunningServer


@pytest.mark.slow
def test_nothing_answered_is_lost_when_the_server_is_killed_under_load() -> None:
    report = kill.run(kills=5)

    assert report.violations == []
    assert report.final.entries
    assert report.history.jobs.received
    assert report.history.reconnects


def test_a_part_of_a_scripts_writes_would_be_noticed(tmp_path) -> None:
    with (
        RunningServer(STORES["memory"](tmp_path)) as running,
        Client(running.port).redis as client,
    ):
        jobs.load_scripts(client)
        for job in (b"a", b"b"):
            jobs.QUEUES[-1].push(client, job)
        assert jobs.QUEUES[-1].take(client) == [b"a"]
        assert list(jobs.half_done_scripts(client)) == []

        client.delete("kill:started", "kill:enqueued")

        assert list(jobs.half_done_scripts(client)) == [
            "a: only a part of a script's writes is there",
            "the scripts' counter differs from their jobs",
        ]
