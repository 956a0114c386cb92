"""Data directories to damage."""

from __future__ import annotations

import shutil

import pytest

from tests.storage.damage import contents
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire


@pytest.fixture(scope="package")
def originals(tmp_path_factory):
    """The directory and contents of a "stopped" server, and of a "killed" one."""
    stopped, killed = (tmp_path_factory.mktemp("damage") / "data" for _ in range(2))
    with (
        ServerProcess.start(stopped, *contents.FLAGS) as server,
        Wire(server.port) as wire,
    ):
        contents.fill(wire, "old")
        contents.fill(wire, "gone", 120)
        wire.call_many([("SAVE",), ("DEL", *sorted(wire.call("KEYS", "gone-*")))])
        found = {"stopped": (stopped, contents.read(server.port))}
        server.terminate()
    shutil.copytree(stopped, killed)
    with (
        ServerProcess.start(killed, *contents.FLAGS) as server,
        Wire(server.port) as wire,
    ):
        contents.fill(wire, "recent", 36)
        wire.call(
            "XREADGROUP", "GROUP", "g", "bob", "COUNT", 9, "STREAMS", "old-large", ">"
        )
        wire.call("XACK", "old-large", "g", "3-0", "205-0")
        wire.call("RPUSH", "old-list", "last")
        found["killed"] = killed, contents.read(server.port)
    return found


@pytest.fixture
def directory(originals, tmp_path):
    return shutil.copytree(originals["stopped"][0], tmp_path / "my data")
