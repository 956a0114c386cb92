"""A cancelled job keeps its claim and its key, if its worker has asked for that."""

from __future__ import annotations

import pytest

from tests.storage.harness import JournalHarness, small
from tests.support.replies import as_dict

from .jobs import Jobs

CANCELS = "XJOB REVOKE s g 1", "XDELEX s DELREF IDS 1 1"


@pytest.fixture
def jobs(tmp_path):
    harness = JournalHarness(tmp_path, small(checkpoint_bytes=2**20))
    harness.open()
    jobs = Jobs("key-field k durable-claims yes", harness)
    key = "a" * 2000
    jobs.script(f"XADD s 1 k {key} task send id own")
    jobs.script(f"XADD s 2 k {key}")
    yield jobs
    harness.close()


def claim(jobs, option="CANCELLABLE"):
    ((_, _, info),) = jobs.show(f"XPOLL s g first VISIBILITY 30000 {option}")
    return as_dict(info)["receipt"]


def heartbeat(jobs, receipt):
    return jobs.show(f"XEXTEND s g 30000 IDS 1 {receipt} HEARTBEAT")[0]


@pytest.mark.parametrize("cancel", CANCELS)
@pytest.mark.parametrize(
    "end",
    [
        "XACK s g 1",
        "XNACK s g SILENT IDS 1 {}",
        "XNACK s g SILENT IDS 1 {} DELAY 50000 SUSPEND",
        "XNACK s g FAIL IDS 1 {} DELAY 50000",
        "XNACK s g FATAL IDS 1 {}",
        "XGROUP DELCONSUMER s g first",
    ],
)
def test_the_key_is_held_until_the_claim_ends(jobs, cancel, end):
    receipt = claim(jobs)
    jobs.script(cancel)
    jobs.script(cancel)
    for _ in range(5):
        jobs.wait(20_000)
        assert (heartbeat(jobs, receipt), jobs.poll()) == (-1, [])
    assert jobs.show(f"XEXTEND s g 30000 IDS 1 {receipt}") == [0]

    jobs.script(end.format(receipt))

    assert jobs.poll() == [2]
    assert (jobs.info()["pending"], jobs.show("XDLQ LEN s g")) == (1, 0)
    assert jobs.show("XJOB GET s g 1") is None


def test_the_job_of_a_dead_worker_is_not_redelivered(jobs):
    claim(jobs)
    jobs.script(CANCELS[0])
    jobs.wait(29_000)
    assert jobs.poll() == []
    jobs.wait(1001)

    assert jobs.poll() == [2]


@pytest.mark.parametrize("crash", [True, False])
def test_the_key_and_the_kill_survive_restarts(jobs, crash):
    receipt = claim(jobs)
    for command, code in (CANCELS[0], -1), ("XJOB KILL s g 1", -2):
        jobs.restart(crash=crash)
        assert jobs.show(command) == 1
        jobs.restart(crash=crash)
        jobs.wait()

        assert (jobs.poll(), heartbeat(jobs, receipt)) == ([], code)
    jobs.ack(1)
    assert jobs.poll() == [2]


@pytest.mark.parametrize("cancel", CANCELS)
def test_any_other_worker_loses_its_claim(jobs, cancel):
    receipt = claim(jobs, option="")
    jobs.script(cancel)

    assert (heartbeat(jobs, receipt), jobs.show("XJOB KILL s g 1")) == (0, 0)
    assert jobs.poll() == [2]


def test_reports_name_the_cancelling_job(jobs):
    claim(jobs)
    assert jobs.show("XJOB KILL s g 1") == 0
    jobs.script(CANCELS[0])
    jobs.script("XJOB KILL s g 1")

    row = jobs.show("XJOB GET s g 1")
    job = as_dict(row)
    assert (job["state"], job["consumer"], job["reason"]) == ("cancelling", "first", "")
    assert job["fields"] == ["task", "send", "id", "own"]
    assert jobs.show("XJOB SCAN s g CANCELLING 0 TASK send") == ["0", [row]]
    assert jobs.show("XJOB SCAN s g CANCELLING 0 TASK other") == ["0", []]
    assert jobs.show("XJOB SCAN s g RUNNING 0") == ["0", []]
    history = map(as_dict, jobs.explain(1)["history"])
    ends = [(one["ended"], one["reason"]) for one in history]
    assert ends == [("cancel", ""), ("kill", ""), ("standing", "")]


def test_a_heartbeat_writes_only_when_the_claim_needs_it(jobs):
    receipt = claim(jobs)
    jobs.wait(8000)
    assert (heartbeat(jobs, receipt), list(jobs.changes)) == (22_000, [])
    jobs.wait(1000)
    assert heartbeat(jobs, receipt) == 30_000
