"""A disk that needs longer for a commit than a batch may stay open."""

from __future__ import annotations

import threading
import time
from pathlib import Path
from typing import Any

import pytest

from felixresp.config import MiB, Settings
from felixresp.storage.local.disk import Disk
from felixresp.storage.local.lmdb_file import CheckpointFile
from felixresp.storage.local.store import JournalStore
from tests.server.running import Peer, RunningServer
from tests.support.waiting import until
from tests.support.wire import Refused

CLIENTS = 30
COMMIT_S = 0.006


class SlowDisk(Disk):
    sync_s = COMMIT_S

    def sync(self, file: int) -> None:
        super().sync(file)
        time.sleep(self.sync_s)


def test_clients_of_one_turn_do_not_wait_for_a_commit_each(tmp_path: Path) -> None:
    settings = Settings(journal_segment_bytes=1 << 20)
    store = JournalStore(tmp_path, settings, SlowDisk())

    with RunningServer(store) as running:
        clients = [running.connect() for _ in range(CLIENTS)]
        committer = running.server.dataset.committer
        before = committer.durable
        with running.stopped():
            clients[0].send("XADD", "s", "*", "f", "v")
            clients[0].send("DEBUG", "SLEEP", str(COMMIT_S))  # a turn that takes long
            for client in clients[1:]:
                client.send("XADD", "s", "*", "f", "v")
                client.send("XADD", "s", "*", "f", "v")
        for client in clients:
            client.read()

        assert committer.durable - before < CLIENTS / 2


def test_a_slow_commit_does_not_put_off_the_end_of_a_wait(tmp_path: Path) -> None:
    disk, settings = SlowDisk(), Settings(journal_segment_bytes=1 << 20)
    with RunningServer(JournalStore(tmp_path, settings, disk)) as running:
        waits, writes = running.connect(), running.connect()

        def ends_on_time() -> bool:
            writes.call("SET", "k", "v")
            running.until(lambda s: s.dataset.tick_due_ms > s.clock.now_ms() + 600)
            began_s = time.monotonic()
            waits.send("XREAD", "BLOCK", 500, "STREAMS", "s", "$")
            running.until(lambda s: s.waiters.count or waits.has_reply())
            disk.sync_s = 0.4

            writes.call("SET", "k", "v")

            disk.sync_s = 0.0
            assert waits.read() is None
            return time.monotonic() - began_s < 0.5 + 0.4 / 2

        until(ends_on_time)  # A busy machine is late at times, the fault always.


def add_without_end(client: Peer, added: list[bytes]) -> None:
    while True:
        added.append(client.call("XADD", "s", "*", "f", b"v" * 50_000))


@pytest.mark.slow
def test_everyone_is_answered_while_a_checkpoint_hangs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = Settings(
        journal_segment_bytes=MiB, journal_max_bytes=2 * MiB, checkpoint_bytes=64 * 1024
    )
    disk_goes_on, write = threading.Event(), CheckpointFile.write

    def stand_still(*args: Any) -> bool:
        assert disk_goes_on.wait(60)
        return write(*args)

    with RunningServer(JournalStore(tmp_path, settings)) as running:
        client = running.connect()
        monkeypatch.setattr(CheckpointFile, "write", stand_still)
        added: list[bytes] = []
        with pytest.raises(Refused, match="MISCONF"):
            add_without_end(client, added)
        assert client.call("XTRIM", "s", "MAXLEN", 10) == len(added) - 10

        disk_goes_on.set()
        running.until(lambda server: not server.space.full)
        client.call("XADD", "s", "*", "f", "v")
        assert client.call("XLEN", "s") == 11
