"""The rule for a queue's state, which the server and the tools share."""

import pytest

from felixresp.engine.partitions import queue_state


@pytest.mark.parametrize(
    ("worst", "retrying", "dead_letters", "finished_rate", "state"),
    [
        ("runs", 9, 0, 0, "runs"),
        ("runs", 10, 0, 0, "failing"),
        ("runs", 10, 0, 10, "runs"),
        ("runs", 10, 500, 0, "failing"),  # The dead letters are old.
        ("dying", 10, 10, 0, "dying"),
        ("dying", 11, 10, 0, "failing"),
        ("paused", 500, 0, 0, "paused"),
        ("unread", 500, 0, 0, "unread"),
    ],
)
def test_many_retries_are_a_state(worst, retrying, dead_letters, finished_rate, state):
    assert queue_state(worst, retrying, dead_letters, finished_rate) == state
