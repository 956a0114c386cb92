"""What systemd is told, by a socket in its place."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from socket import AF_UNIX, SOCK_DGRAM, socket
from uuid import uuid4

import pytest

from tests.support.server_process import ServerProcess
from tests.support.waiting import Deadline
from tests.support.wire import Wire


@pytest.fixture(params=["a file", "a name"])
def manager(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[socket]:
    with socket(AF_UNIX, SOCK_DGRAM) as receiver:
        name = uuid4().hex
        if request.param == "a file":
            address = shown = str(tmp_path / "n")  # The path has at most 107 bytes.
        else:
            address, shown = f"\0{name}", f"@{name}"
        receiver.bind(address)
        receiver.settimeout(60)
        monkeypatch.setenv("NOTIFY_SOCKET", shown)
        yield receiver


def told(manager: socket, word: str) -> list[str]:
    """The lines that come with it; what comes before is passed over."""
    deadline = Deadline()
    while word not in (lines := manager.recv(4096).decode().split("\n")):
        deadline.check()
    return lines


def waiting(manager: socket) -> int:
    """So many messages came and were not read; they are gone now."""
    manager.setblocking(False)
    count = 0
    while True:
        try:
            manager.recv(4096)
        except BlockingIOError:
            manager.settimeout(60)
            return count
        count += 1


def test_it_tells_when_it_is_ready_and_when_it_stops(
    manager: socket, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("WATCHDOG_USEC", raising=False)
    with ServerProcess.start(tmp_path / "data") as server:
        ready = told(manager, "READY=1")
        server.terminate()

        status, _, ending = server.lines[0].rpartition(". ")
        assert ready == ["READY=1", f"STATUS={status}"]
        assert ending == "Ready to accept connections"
        assert "STATUS=storing the data" in told(manager, "STOPPING=1")


def test_the_watchdog_hears_of_the_loop_and_not_while_it_hangs(
    manager: socket, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WATCHDOG_USEC", "20000")
    with ServerProcess.start(tmp_path / "data") as server, Wire(server.port) as wire:
        assert "WATCHDOG_USEC=20000" in told(manager, "READY=1")
        for _ in range(5):
            told(manager, "WATCHDOG=1")
        wire.call("PING")
        waiting(manager)

        wire.call("DEBUG", "SLEEP", "0.5")

        assert waiting(manager) < 10  # There would be fifty.


def test_another_process_has_the_watchdog(
    manager: socket, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WATCHDOG_USEC", "20000")
    monkeypatch.setenv("WATCHDOG_PID", "1")
    with ServerProcess.start(tmp_path / "data"):
        assert len(told(manager, "READY=1")) == 2


def test_a_manager_that_is_gone_disturbs_nobody(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "gone"))
    with ServerProcess.start(tmp_path / "data") as server:
        assert server.terminate() == 0
