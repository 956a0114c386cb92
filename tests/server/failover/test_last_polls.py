"""After a graceful stop, a consumer is idle only since its last poll."""

from contextlib import ExitStack

import pytest

from felixresp.engine.groups.stored import recovery
from felixresp.slots import hash_slot
from tests.server.running import RunningServer, journal_store
from tests.shards.nodes import Node
from tests.storage.following.test_servers import call
from tests.support import fork_server
from tests.support.postgresql import ALONE, store_flags
from tests.support.server_process import ServerProcess
from tests.support.waiting import until
from tests.support.wire import Wire

READ = "XREADGROUP GROUP g {} COUNT 1 STREAMS jobs >"
BEFORE = (
    "XGROUP CREATE jobs g 0 MKSTREAM", "XADD jobs 1-1 f v", "XADD jobs 2-1 f v",
    READ.format("polls"), READ.format("dead"), "XGROUP CREATECONSUMER jobs g claims",
    "SAVE",
)  # fmt: skip


def run(server, *lines):
    """The last reply."""
    with Wire(server.port) as wire:
        return wire.call_many([line.split() for line in lines])[-1]


def times(server):
    """Each consumer's seen-time and active-time."""
    (group,) = call(server, "XINFO", "STREAM", "jobs", "FULL")[-1]
    return {consumer[1]: (consumer[3], consumer[5]) for consumer in group[-1]}


def poll_after_a_checkpoint(server):
    def is_later():
        run(server, READ.format("polls"))
        return times(server)[b"polls"][0] > stored_ms

    run(server, *BEFORE)
    stored_ms = times(server)[b"claims"][0]
    until(is_later)
    run(server, "XCLAIM jobs g claims 0 2-1")
    return times(server)


def test_a_directory_keeps_the_last_polls(tmp_path):
    with RunningServer(journal_store(tmp_path)) as server:
        expected = poll_after_a_checkpoint(server)
    with RunningServer(journal_store(tmp_path)) as server:
        assert times(server) == expected


def test_of_too_many_the_latest_are_kept(tmp_path, monkeypatch):
    monkeypatch.setattr(recovery, "_POLLS_MAX", 1)
    with RunningServer(journal_store(tmp_path)) as server:
        before = poll_after_a_checkpoint(server)
    with RunningServer(journal_store(tmp_path)) as server:
        assert times(server)[b"claims"] == before[b"claims"]
        assert times(server)[b"polls"] < before[b"polls"]


def test_a_split_gives_them_to_the_new_shard(database, tmp_path):
    assert hash_slot(b"jobs") >= 8192
    with Node(tmp_path, shards=1, store=database) as node:
        expected = poll_after_a_checkpoint(node)
        allow = f"--store-allow={ALONE[0]}"
        assert fork_server.run("shards", "grow", database, "2", allow).returncode == 0
        assert times(node) == expected


@pytest.mark.parametrize("has_standby", [False, True])
def test_postgresql_keeps_them_through_two_restarts(database, tmp_path, has_standby):
    flags = *store_flags(database), "--primary-lease-ms=30000"
    with ExitStack() as stack:
        primary = stack.enter_context(ServerProcess.start(tmp_path, *flags))
        expected = poll_after_a_checkpoint(primary)
        for _ in range(2):
            if not has_standby:
                primary.terminate()
            successor = stack.enter_context(ServerProcess.start(tmp_path, *flags))
            if has_standby:
                until_it_has_a_standby(primary)
                primary.terminate()
            primary = successor
            assert times(primary) == expected


def until_it_has_a_standby(primary):
    until(lambda: b"servers_standing_by:1" in call(primary, "INFO"))
