"""A disk that is full, or that fails, seen by clients."""

from __future__ import annotations

import errno
import socket
from pathlib import Path

import pytest

from felixresp.config import MiB, Settings
from felixresp.storage.local.disk import Disk
from felixresp.storage.local.segments import READY_MIN
from felixresp.storage.local.store import JournalStore
from tests.server.running import Peer, RunningServer
from tests.support.server_process import HOST, DidNotStart, ServerProcess
from tests.support.wire import Lost, Refused, Wire


class Bad(Disk):
    """A call fails while its name is in ``failing``; "segment" is a large write."""

    def __init__(self) -> None:
        self.failing = ""

    def pwrite(self, file: int, data: bytes, offset: int) -> int:
        large = len(data) > MiB // 2 or offset + len(data) > MiB
        if self.failing == "segment" and large:
            raise OSError(errno.ENOSPC, "No space left on device")
        self._fail("write")
        return super().pwrite(file, data, offset)

    def free_bytes(self, directory: Path) -> int:
        return 0 if self.failing == "segment" else super().free_bytes(directory)

    def sync(self, file: int) -> None:
        self._fail("sync")
        super().sync(file)

    def _fail(self, call: str) -> None:
        if self.failing == call:
            raise OSError(errno.EIO, "Input/output error")


def store(directory: Path, disk: Bad) -> JournalStore:
    return JournalStore(directory, Settings(journal_segment_bytes=MiB), disk)


def fill(disk: Bad, running: RunningServer, journal: JournalStore) -> None:
    """There is no room for segments, nor for anything else, and the server knows. As
    long as it does not, it writes on, past those that it has."""
    running.look(lambda _: journal._preallocator.tick(0))
    running.until(lambda _: journal._preallocator.ready >= READY_MIN)
    disk.failing = "segment"
    with running.connect() as client, pytest.raises(Refused, match="MISCONF"):
        add_until_refused(client)


def add_until_refused(client: Wire) -> None:
    while True:
        client.call("XADD", "s", "*", "f", b"v" * 100_000)


def rename_until_refused(client: Wire, names: list[bytes]) -> None:
    """It needs no memory, and writes both names into the journal."""
    while True:
        client.call("RENAME", *names)
        names.reverse()


def test_on_a_full_disk_work_is_finished_and_none_is_taken(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    disk = Bad()
    journal = store(tmp_path, disk)
    with RunningServer(journal) as running, running.connect() as client:
        client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
        ids = [client.call("XADD", "s", "*", "f", "v") for _ in range(3)]
        fill(disk, running, journal)

        client.call("XREADGROUP", "GROUP", "g", "c", "COUNT", "3", "STREAMS", "s", ">")
        assert client.call("XACK", "s", "g", *ids) == 3
        assert client.call("XDEL", "s", ids[0]) == 1
        assert b"aof_last_write_status:err" in client.call("INFO", "persistence")
        client.call("MULTI")
        client.call("XACK", "s", "g", ids[0])
        assert client.call("EXEC") == [0]

        disk.failing = ""
        running.until(lambda server: not server.space.full)
        assert client.call("XADD", "s", "*", "f", "v")
    said = capfd.readouterr().err
    assert "has room for 0 MiB" in said
    assert "commands that add data are refused" in said
    assert "there is room again" in said


def test_on_a_full_disk_a_trim_gets_past_a_dead_letter(tmp_path: Path) -> None:
    disk = Bad()
    journal = store(tmp_path, disk)
    with RunningServer(journal) as running, running.connect() as client:
        client.call("XGROUP", "CREATE", "s", "g", "0", "MKSTREAM")
        client.call("XGROUP", "CONFIG", "SET", "s", "g", "max-attempts", 1)
        ids = client.call_many([("XADD", "s", "*", "f", "v")] * 300)
        client.call("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", "s", ">")
        client.call("XNACK", "s", "g", "FAIL", "IDS", 1, ids[0])
        fill(disk, running, journal)

        client.call("XTRIM", "s", "MAXLEN", 0)

        assert client.call("XLEN", "s") == 1
        disk.failing = ""


def test_a_disk_without_any_room_does_not_end_the_process(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Not even a checkpoint can be written, which would give segments back."""

    def fail(_: object) -> bytes:
        raise OSError(errno.ENOSPC, "No space left on device")

    disk = Bad()
    journal = store(tmp_path, disk)
    with RunningServer(journal) as running, running.connect() as client:
        names = [b"a" * 50_000, b"b" * 50_000]
        client.call("SET", names[0], "v")
        fill(disk, running, journal)
        with monkeypatch.context() as patch:
            patch.setattr("felixresp.storage.formats.records.encode_state", fail)
            with pytest.raises(Refused, match="MISCONF"):
                rename_until_refused(client, names)

            assert client.call("GET", names[0]) == b"v"
            assert not running.deaths
        disk.failing = ""
        running.until(lambda server: not server.space.full)
        assert client.call("RENAME", *names) == b"OK"


def is_answered(client: Peer) -> bool:
    """The end of its connection, which an ended process brings too, is no answer."""
    if not client.has_reply():
        return False
    try:
        client.read()
    except Lost:
        return False
    return True


@pytest.mark.slow
@pytest.mark.parametrize("call", ["write", "sync"])
def test_a_commit_that_fails_ends_the_process_unanswered(
    call: str, tmp_path: Path
) -> None:
    disk = Bad()
    with RunningServer(store(tmp_path, disk)) as running:
        with running.connect() as client, running.connect() as reader:
            assert client.call("XADD", "s", "1-1", "f", "v") == b"1-1"
            reader.send("XREAD", "BLOCK", 0, "STREAMS", "s", "$")
            running.until_blocked(1)
            disk.failing = call

            client.send("XADD", "s", "2-1", "f", "v")

            running.until(lambda _: running.deaths)
            assert not is_answered(client)
            assert not is_answered(reader)
        disk.failing = ""
    assert "Input/output error" in running.deaths[0]


def test_a_start_that_is_refused_leaves_next_to_nothing(tmp_path: Path) -> None:
    with socket.create_server((HOST, 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(DidNotStart, match="is in use"):
            ServerProcess.start(tmp_path / "data", port=port)

    left = sum(path.stat().st_blocks * 512 for path in tmp_path.rglob("*"))

    assert left < 200 * 1024
