"""What clients see of rewrites, of the size on disk, and of a lack of memory."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest
from redis import Redis

from felixresp.config import MiB, Settings
from felixresp.router.fanout.info import merge_info
from felixresp.storage.local.store import JournalStore
from tests.server.running import RunningServer
from tests.storage.local.test_disk_space import SmallDisk
from tests.support.postgresql import execute, store_flags
from tests.support.server_process import ServerProcess
from tests.support.waiting import until
from tests.support.wire import Refused


def drain_backlog(client: Redis) -> int:
    """Return the size on disk with the backlog."""
    for _ in range(12):
        client.rpush("jobs", *[bytes(10_000)] * 100)
    client.save()
    until(lambda: client.info()["used_disk"] > 10 * MiB)
    full: int = client.info()["used_disk"]
    client.ltrim("jobs", 0, 0)
    client.bgrewriteaof()
    until(lambda: client.incr("ticks") and not client.info()["aof_rewrite_in_progress"])
    return full


@pytest.mark.slow
def test_bgrewriteaof_shrinks_the_directory(tmp_path: Path) -> None:
    store = JournalStore(tmp_path, Settings(journal_segment_bytes=MiB))
    with RunningServer(store) as running, Redis(port=running.port) as client:
        drain_backlog(client)

        until(lambda: client.info()["used_disk"] == SmallDisk(tmp_path, 0).used_bytes())
        until(lambda: client.info()["used_disk"] < 4 * MiB)
        info = client.info()
        assert (info["aof_rewrites"], info["aof_last_bgrewrite_status"]) == (1, "ok")
        assert info["aof_last_rewrite_time_sec"] >= 0
        assert info["aof_current_rewrite_time_sec"] == -1
        assert client.lrange("jobs", 0, -1) == [bytes(10_000)]


@pytest.mark.slow
def test_vacuum_full_shrinks_the_tables_under_a_running_server(
    tmp_path: Path, database: str
) -> None:
    with (
        ServerProcess.start(tmp_path, *store_flags(database)) as server,
        Redis(port=server.port) as client,
    ):
        full = drain_backlog(client)
        execute(database, "vacuum full felixresp.record, felixresp.frame")

        until(lambda: client.info()["used_disk"] < full / 4)
        assert client.info()["aof_rewrites"] == 1
        assert client.rpush("jobs", "next") == 2


def test_the_sizes_of_shards_are_added_up() -> None:
    text = "# Persistence\r\nused_disk:1024\r\nused_disk_human:1.00K\r\n"

    assert "used_disk:2048\r\nused_disk_human:2.00K" in merge_info([text, text], 2)


def test_checkpoints_without_memory_refuse_writes_for_that_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    store = JournalStore(tmp_path, Settings(journal_segment_bytes=MiB))
    with RunningServer(store) as running, running.connect() as client:
        with monkeypatch.context() as patch:
            write = Mock(side_effect=MemoryError)
            patch.setattr("felixresp.storage.checkpoint.image.write", write)
            client.call("BGSAVE")
            running.until(lambda server: server.space.full)

            with pytest.raises(Refused, match="The server is out of memory"):
                client.call("SET", "key", "value")
        running.until(lambda server: not server.space.full)

        assert client.call("SET", "key", "value")
    assert "out of memory; raise the memory limit" in capfd.readouterr().err
