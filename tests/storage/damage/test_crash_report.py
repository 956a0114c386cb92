"""After a crash, a start checks the pages of a large file that it otherwise skips."""

from __future__ import annotations

import resource
import signal

import pytest

from felixresp.storage.base import Corrupt
from felixresp.storage.local.damage import structure
from felixresp.storage.local.lmdb_file import CheckpointFile, database_path
from felixresp.storage.local.lmdb_pages import Pages
from tests.support.server_process import ServerProcess
from tests.support.wire import Wire

pytestmark = pytest.mark.slow(everywhere=True)


@pytest.mark.parametrize("end", [signal.SIGKILL, signal.SIGSEGV])
def test_only_a_crash_makes_the_check_read_all_pages(tmp_path, monkeypatch, end):
    monkeypatch.setattr(structure, "_SMALL", 0)
    with ServerProcess.start(tmp_path, fork=False) as server, Wire(server.port) as wire:
        wire.call_many([("XADD", "jobs", "*", "job", bytes(2100))] * 50)
        wire.call("SAVE")
        resource.prlimit(server.pid, resource.RLIMIT_CORE, (0, 0))
        server.process.send_signal(end)
        server.process.wait(30)
    with database_path(tmp_path).open("r+b") as file:
        pages = Pages(file.fileno())
        tables = pages.tables(max(pages.metas(), key=lambda meta: meta.commit))
        leaf = next(n for n, _, nodes in pages.walk(tables[b"slices"]) if nodes)
        file.seek(leaf * pages.page_bytes)
        file.write(bytes(16))

    if end == signal.SIGKILL:
        CheckpointFile(tmp_path).close()
    else:
        with pytest.raises(Corrupt, match=f"at page {leaf}"):
            CheckpointFile(tmp_path)
