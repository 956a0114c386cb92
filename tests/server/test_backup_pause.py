"""BACKUP PREPARE, PAUSE and RESUME at one server."""

from __future__ import annotations

import socket
from threading import Event

import pytest

from felixresp.server import backup_pause, backups
from felixresp.storage.checkpoint.image import WriteFailed
from felixresp.storage.local.lmdb_file import CheckpointFile
from tests.server.running import RunningServer, journal_store, read_to_end
from tests.support.waiting import WAIT_S, Deadline, until
from tests.support.wire import Refused

LONG_MS = 3_600_000


@pytest.fixture
def running(tmp_path, monkeypatch):
    monkeypatch.setattr(backup_pause, "_PAUSE_MS", LONG_MS)
    with RunningServer(journal_store(tmp_path)) as running:
        yield running


@pytest.fixture
def tool(running):
    tool = running.connect()
    tool.call("SET", "key", "before the pause")
    tool.call("BACKUP", "START")
    until(lambda: tool.call("BACKUP", "PREPARE"))
    return tool


def until_held(running):
    running.until(lambda server: any(each.blocked for each in server.connections()))


def held_write(running):
    writer = running.connect()
    writer.send("SET", "key", "after the pause")
    until_held(running)
    return writer


def download(tool):
    data, deadline = b"", Deadline()
    while (chunk := tool.call("BACKUP", "READ")) != b"":
        deadline.check()
        data += chunk or b""
    return data


def test_later_checkpoints_leave_the_snapshot(running, tool):
    tool.call("BACKUP", "PAUSE")
    writer = held_write(running)
    assert running.connect().call("GET", "key") == b"before the pause"
    assert tool.call("BACKUP", "RESUME") == 1
    writer.read()
    writer.call("SAVE")

    assert b"before the pause" in download(tool)


def test_no_pause_waits_for_a_checkpoint(running, tool, monkeypatch):
    may_write, write = Event(), CheckpointFile.write
    monkeypatch.setattr(
        CheckpointFile, "write", lambda *args: may_write.wait(WAIT_S) and write(*args)
    )
    tool.call("BACKUP", "START")
    assert tool.call("BACKUP", "PREPARE") == 0
    tool.call("BACKUP", "PAUSE")
    assert running.look(lambda server: server.pause) is None
    assert tool.call("BACKUP", "RESUME") == 0
    may_write.set()
    until(lambda: tool.call("BACKUP", "PREPARE"))
    may_write.clear()

    tool.call("BGSAVE")  # It is held back.
    tool.call("BACKUP", "PAUSE")
    assert tool.call("BACKUP", "RESUME") == 1
    tool.call("SET", "key", "after the pause")

    assert tool.call("BACKUP", "READ") is None
    may_write.set()
    assert b"before the pause" in download(tool)


def test_a_failed_checkpoint_is_not_replaced_by_its_retry(tool, monkeypatch):
    def fail(*_):
        msg = "the disk is broken"
        raise WriteFailed(msg)

    monkeypatch.setattr(CheckpointFile, "write", fail)
    tool.call_many([("MULTI",), ("BACKUP", "PAUSE"), ("EXEC",)])

    with pytest.raises(Refused, match="could not be written"):
        until(lambda: tool.call("BACKUP", "RESUME") < 0)


@pytest.mark.parametrize("reason", ["time", "unpause"])
def test_a_pause_that_has_lapsed_gives_no_backup(running, tool, monkeypatch, reason):
    if reason == "time":
        monkeypatch.setattr(backup_pause, "_PAUSE_MS", 1)
    tool.call("BACKUP", "PAUSE")
    if reason == "unpause":
        tool.call("CLIENT", "UNPAUSE")
    running.connect().call("SET", "key", "after the pause")

    assert tool.call("BACKUP", "RESUME") == 0
    with pytest.raises(Refused, match="no snapshot"):
        tool.call("BACKUP", "READ")


def test_a_disconnect_ends_the_pause_and_allows_no_new_one(running, tool):
    tool.call("BACKUP", "PAUSE")
    writer = held_write(running)
    tool.close()
    assert writer.read() == b"OK"

    writer.call_many([("BACKUP", "START"), ("SAVE",)])
    assert writer.call("BACKUP", "PREPARE") == 0
    writer.call("BACKUP", "PAUSE")
    assert running.look(lambda server: server.pause) is None


@pytest.mark.parametrize("step", ["PREPARE", "PAUSE", "RESUME"])
@pytest.mark.usefixtures("tool")
def test_only_the_client_with_the_backup_takes_its_steps(running, step):
    with pytest.raises(Refused, match="no backup"):
        running.connect().call("BACKUP", step)


@pytest.mark.parametrize("order", [1, -1])
def test_an_operators_pause_stays(running, tool, order):
    pauses = [("CLIENT", "PAUSE", LONG_MS // 2, "WRITE"), ("BACKUP", "PAUSE")]
    tool.call_many(pauses[::order])
    assert tool.call("BACKUP", "RESUME") == 1
    download(tool)

    held_write(running)
    assert running.look(lambda s: s.pause.until_ms - s.now_ms) <= LONG_MS // 2


def test_checkpoints_do_not_wait_for_a_silent_client(running, tool, monkeypatch):
    tool.call("BGSAVE")
    monkeypatch.setattr(backups, "_HOLD_MS", 0)

    running.until(lambda server: not server.dataset.store.saving)


def test_a_client_that_hangs_up_still_writes_but_does_not_block(running, tool):
    tool.call("BACKUP", "PAUSE")
    raw = running.connect_raw()
    raw.sendall(b"SET key sent\r\nBLPOP jobs 0\r\n")
    until_held(running)
    raw.shutdown(socket.SHUT_WR)
    tool.call("PING")
    tool.call("BACKUP", "RESUME")

    read_to_end(raw)
    assert tool.call("GET", "key") == b"sent"
    running.until_blocked(0)
