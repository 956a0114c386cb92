"""Sequences that few seeds of the simulation have."""

import pytest

from tests.simulation.scheduling.node import Node
from tests.support.replies import as_dict

NAME = "a key of over thirty-two bytes, so hashed"


@pytest.fixture
def node(tmp_path):
    """Two jobs of one key are running."""
    node = Node(tmp_path, 500)
    do(node, "XGROUP CREATE s g 0 MKSTREAM")
    do(node, "XGROUP CONFIG SET s g key-field k key-max-in-flight 2")
    for id_ in ("1-0", "2-0"):
        do(node, f"XADD s {id_} k", NAME)
    do(node, "XPOLL s g c COUNT 2")
    yield node
    node.harness.close()


def do(node, command, *more):
    return node.call(*command.split(), *more)


def wait(node, ms):
    node.now_ms += ms
    node.wall_ms += ms
    node.fire_timers()


def test_a_long_key_is_listed_although_a_running_job_was_deleted(node):
    do(node, "XDEL s 2-0")

    rows = as_dict(do(node, "XGROUP KEYS s g"))["rows"]
    assert [as_dict(row)["key"] for row in rows] == [NAME]


def test_a_clock_that_is_set_past_the_end_of_a_pause_wakes_readers(node):
    do(node, "XGROUP PAUSEKEY s g a FOR 60000")
    do(node, "XADD s 3-0 k a")
    wait(node, 100)
    assert do(node, "XPOLL s g c") == []
    node.waiting.add("g")

    node.jump_clock(60_000)
    wait(node, 100)

    assert not node.waiting


def test_a_replayed_copy_keeps_its_delays_after_the_clock_was_set(node):
    node.jump_clock(60_000)
    do(node, "XNACK s g FAIL IDS 2 1-0 2-0 DELAY 400")
    do(node, "COPY s t")

    node.crash()
    wait(node, 400)

    assert len(do(node, "XPOLL t g c COUNT 2")) == 2


def test_a_delay_stays_over_after_the_clock_was_set_back(node):
    do(node, "XNACK s g FAIL IDS 2 1-0 2-0 DELAY 400")
    wait(node, 400)

    node.jump_clock(-60_000)
    node.crash()

    assert len(do(node, "XPOLL s g c COUNT 2")) == 2
