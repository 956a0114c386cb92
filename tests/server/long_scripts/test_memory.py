"""The memory that a script takes to move many jobs, as Laravel's does."""

from __future__ import annotations

from pathlib import Path

import pytest

from felixresp.config import MiB, Settings
from tests.server.running import RunningServer
from tests.support.memory_store import MemoryStore
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

JOBS, JOBS_BYTES = 6400, 6400 * 10_000
FILL = """
for n = ARGV[1] + 1, ARGV[1] + 100 do
  redis.call('zadd', 'delayed', 1, string.rep(n + 10000, 2000))
end"""
MOVE = """
local due = redis.call('zrangebyscore', 'delayed', 0, 1)
redis.call('zremrangebyrank', 'delayed', 0, #due - 1)
for at = 1, #due, 100 do redis.call('rpush', 'ready', unpack(due, at, at + 99)) end
"""


@pytest.mark.slow
def test_moved_jobs_are_copied_only_into_lua_and_the_list(tmp_path: Path) -> None:
    flags = "--checkpoint-bytes=1gb", "--journal-max-bytes=4gb"  # So none begins.
    with (
        ServerProcess.start(tmp_path, *flags, fork=False) as server,
        Wire(server.port) as client,
    ):
        for first in range(0, JOBS, 100):
            client.call("EVAL", FILL, 0, first)
        before_bytes = server.memory_bytes("VmHWM")

        client.call("EVAL", MOVE, 0)

        assert client.call("LLEN", "ready") == JOBS
        assert server.memory_bytes("VmHWM") - before_bytes < 2.7 * JOBS_BYTES


def test_a_reply_may_be_as_large_as_the_heap_and_is_freed_there() -> None:
    text = (
        "local t = {} for n = 1, 5000 do t[n] = string.rep(n + 1000, 1000) end return t"
    )
    with RunningServer(MemoryStore(Settings()), script_max_memory=24 * MiB) as running:
        assert len(running.connect().call("EVAL", text, 0)) == 5000
        assert running.server.scripting.used_bytes < MiB
