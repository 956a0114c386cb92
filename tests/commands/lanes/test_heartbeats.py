"""XEXTEND with CONSUMER and HEARTBEAT, in a group whose claims follow connections."""

from __future__ import annotations

import pytest

from tests.support.replies import as_dict

from .jobs import Jobs


@pytest.fixture
def jobs():
    follow = "claims-follow connection disconnect-grace-ms 5000"
    jobs = Jobs(f"priority-field p {follow} visibility-timeout-ms 5000")
    jobs.add("a", "b")
    assert jobs.poll() == [1, 2]
    return jobs


def heartbeat(jobs, consumer="w", **given):
    command = f"XEXTEND s g 30000 IDS 1 1 CONSUMER {consumer} HEARTBEAT"
    return jobs.show(command, **given)[0]


def states(jobs):
    return [as_dict(jobs.show(f"XJOB GET s g {id_}"))["state"] for id_ in (1, 2)]


def expire(jobs):
    jobs.keyspace.detach(jobs.client.id, jobs.now_ms)
    jobs.wait(5000)
    assert states(jobs) == ["waiting"] * 2


def test_claims_last_while_heartbeats_name_them_on_any_connection(jobs):
    other = jobs.connect()
    heartbeat(jobs, client=other)
    jobs.keyspace.detach(jobs.client.id, jobs.now_ms)
    jobs.wait(29_999)
    assert states(jobs) == ["running"] * 2

    heartbeat(jobs, client=other)
    jobs.wait(29_999)
    assert states(jobs) == ["running", "waiting"]
    jobs.wait(1)
    assert states(jobs) == ["waiting"] * 2


def test_without_the_option_claims_still_follow_the_connection(jobs):
    jobs.script("XEXTEND s g 30000 IDS 1 1 CONSUMER w")
    heartbeat(jobs, "another")
    jobs.wait(600_000)

    assert states(jobs) == ["running"] * 2


def test_an_expired_claim_is_restored_for_its_holder_and_costs_no_attempt(jobs):
    heartbeat(jobs)
    expire(jobs)

    assert (heartbeat(jobs, "another"), heartbeat(jobs)) == (0, 30_000)
    assert as_dict(jobs.show("XJOB GET s g 1"))["attempts"] == 1
    assert jobs.poll() == [2]


@pytest.mark.parametrize(
    "since",
    [
        "XACK s g 1",
        "XNACK s g FATAL IDS 1 1",
        "XPOLL s g another",
        "XPOLL s g w\nXNACK s g SILENT IDS 1 1",
        "XJOB REVOKE s g 1",
    ],
)
def test_a_claim_is_not_restored_once_the_entry_has_moved_on(jobs, since):
    expire(jobs)
    jobs.script(since)

    assert heartbeat(jobs) == 0


def test_the_consumer_does_not_become_cancellable(jobs):
    heartbeat(jobs)
    jobs.script("XJOB REVOKE s g 1")

    assert heartbeat(jobs) == 0
