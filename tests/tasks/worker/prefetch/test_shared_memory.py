"""A job is taken by its process or by the supervisor, but never by both."""

import os

import pytest

from felixresp.system.memory_file import file_in_memory
from felixresp.tasks.worker.ipc import Activity, Assignment


@pytest.fixture
def activity():
    descriptor = file_in_memory()
    os.ftruncate(descriptor, Activity.size(1))
    yield Activity(descriptor, 1)
    os.close(descriptor)


def test_a_job_that_is_revoked_during_the_take_is_not_taken(activity):
    class RevokedAfterFirstRead(list):
        def __getitem__(self, _):
            return self.pop(0)

    job = Assignment(None, place=3, ticket=7)
    activity.offered = RevokedAfterFirstRead([7, 0])

    assert not activity.take(job)
    assert not activity.is_taken(job)


def test_a_revoked_job_does_not_disturb_the_next_in_its_place(activity):
    old, new = (Assignment(None, place=3, ticket=ticket) for ticket in (7, 8))
    activity.offered[3] = 8

    assert activity.take(new)
    assert not activity.take(old)
    assert activity.is_taken(new)
