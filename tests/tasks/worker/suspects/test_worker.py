"""Real workers that are killed with their jobs."""

from __future__ import annotations

import pytest

from tests.support.replies import as_dict
from tests.support.waiting import WAIT_S, until
from tests.tasks.worker.conftest import dead_letters
from tests.tasks.worker.suspects import killers

pytestmark = pytest.mark.slow
APP = f"{killers.__name__}:app"
SHORT_SLOT = "import felixresp.tasks.worker.suspect_slot as s; s._HELD_S = 0.2"


@pytest.fixture(autouse=True)
def _app(server, client):  # noqa: ARG001
    killers.app.url = server.url
    yield
    killers.app.close()


@pytest.fixture
def lines(tmp_path):
    def lines(name):
        path = tmp_path / name
        return path.read_text().splitlines() if path.exists() else []

    return lines


def lose_all(client, count, times):
    """Claim that many jobs, and let the claims expire."""
    poll = "XPOLL default workers gone VISIBILITY 1"
    for _ in range(times):
        until(lambda: describe(client)["claimed"] == 0)
        assert len(client.execute_command(poll)) == count


def describe(client):
    reply = client.execute_command("XGROUP DESCRIBE default workers")
    return reply if isinstance(reply, dict) else as_dict(reply)


def given_back(client):
    """Count the unfinished jobs that a worker has given back more than once."""
    count = 0
    for entry_id, _ in client.xrange("default"):
        story = client.execute_command("XEXPLAIN default workers", entry_id)
        count += str(story).count("silent") > 1
    return count


def test_the_job_that_kills_its_worker_dies_alone(start, client, tmp_path, lines):
    healthy = [killers.hold.enqueue("go") for _ in range(3)]
    killers.kill.enqueue()

    for _ in range(3):
        start(app=APP).process.wait(WAIT_S)
    (tmp_path / "go").touch()
    start(app=APP).process.wait(WAIT_S)
    start(app=APP)

    (letter,) = dead_letters(client, 1)
    assert all(job.result(WAIT_S) for job in healthy)
    assert "container's memory limit" in letter["reason"]
    (failure,) = lines("failures")
    assert failure.startswith("kill False WorkerLost")
    assert len(lines("kills")) == 4
    until(lambda: not client.keys("*:steps"))


def test_suspects_run_one_at_a_time_beside_other_jobs(start, client, tmp_path, lines):
    jobs = {name: killers.hold.enqueue(name) for name in "abc"}
    lose_all(client, 3, times=3)

    worker = start(app=APP)
    (first,) = until(lambda: lines("began"))
    until(lambda: given_back(client) == 2)
    shared = killers.process_id.enqueue().result(WAIT_S)
    assert lines("began") == [first]
    for name in jobs:
        (tmp_path / name).touch()

    assert [job.result(WAIT_S) for job in jobs.values()] == [shared] * 3
    assert "a worker now runs one such job at a time" in worker.log
    assert lines("failures") == []


def test_a_long_suspect_lets_the_next_one_begin(start, client, lines):
    for name in "ab":
        killers.hold.enqueue(name)
    lose_all(client, 2, times=3)

    start(app=APP, before=SHORT_SLOT)

    assert until(lambda: sorted(lines("began")) == ["a", "b"])


def test_the_setting_releases_the_suspects(start, client, lines):
    for name in "ab":
        killers.hold.enqueue(name)
    lose_all(client, 2, times=3)
    start(app=APP)
    until(lambda: given_back(client) == 1)

    client.execute_command("XGROUP CONFIG SET default workers poison-isolation no")

    assert until(lambda: sorted(lines("began")) == ["a", "b"])
