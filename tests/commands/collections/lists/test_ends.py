"""Work near a list's end does not depend on its length."""

import tracemalloc
from contextlib import closing

import pytest

from tests.storage.harness import JournalHarness, small

from .stored import Stored

pytestmark = pytest.mark.slow(everywhere=True)

NEAR = 300  # Beyond the unpacked end, in a chunk.
SCRIPT = "return redis.call('lrem', 'q', 1, ARGV[1])"


def requests(length):
    last = length - 1
    yield ("LREM", "q", 1, 0), 1
    yield ("LREM", "q", -1, last), 1
    yield ("LREM", "q", 1, NEAR), 1
    yield ("LREM", "q", -1, last - NEAR), 1
    yield ("EVAL", SCRIPT, 0, 1), 1
    yield ("LPOS", "q", 2), 0
    yield ("LPOS", "q", last - 1, "RANK", -1), length - 6
    yield ("LINSERT", "q", "BEFORE", NEAR + 1, "new"), length - 4
    yield ("LSET", "q", -NEAR, "new"), None
    yield ("LINDEX", "q", -NEAR), None
    yield ("LTRIM", "q", NEAR, -NEAR), None
    yield ("OBJECT", "ENCODING", "q"), None


@pytest.fixture
def stored(tmp_path):
    with closing(JournalHarness(tmp_path, small(checkpoint_bytes=2**30))) as harness:
        harness.open()
        stored = Stored(harness)
        stored.call("RPUSH", "q", *range(25_600))
        yield stored


@pytest.mark.parametrize("cold", [False, True])
def test_commands_near_the_ends_leave_the_middle_alone(stored, cold):
    if cold:
        stored.chill()
    # A walk over these fails, and a copy of them takes 8 MB.
    stored.chunks(b"q")[30:-30] = [None] * 1_000_000

    tracemalloc.start()
    try:
        for request, expected in requests(25_600):
            reply = stored.call(*request)
            assert not reply.startswith(b"-"), request
            assert expected is None or reply == b":%d\r\n" % expected, request
            size, peak = tracemalloc.get_traced_memory()
            assert peak - size < 4_000_000, request
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("count", [1, -1])
def test_a_cold_queue_that_lrem_works_off_loads_each_chunk_once(stored, count):
    stored.chill()
    for number in range(25_600)[::count][:1000]:
        assert stored.call("LREM", "q", count, number) == b":1\r\n"

    assert sum(len(load.nodes) for load in stored.server.loaded) <= 1000 // 128 + 1
