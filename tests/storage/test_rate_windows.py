"""Real servers: a daily quota stays used, whichever way the data takes."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from tests.shards.nodes import Node, key_in
from tests.storage.following.test_servers import CAUGHT_UP, call
from tests.support import fork_server, quotas
from tests.support.postgresql import query, store_flags
from tests.support.server_process import ServerProcess
from tests.support.waiting import until

KEYS = [key_in(shard, 2) for shard in range(2)]


def tool(*words: object) -> None:
    done = fork_server.run(*map(str, words))
    assert done.returncode == 0, done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("end", [ServerProcess.terminate, ServerProcess.kill])
def test_a_standby_has_the_windows(database, tmp_path, end) -> None:
    flags = store_flags(database)
    with ExitStack() as stack:
        primary = stack.enter_context(ServerProcess.start(tmp_path, *flags))
        call(primary, "SET", "is", "primary")
        standby = stack.enter_context(ServerProcess.start(tmp_path, *flags))
        quotas.create(primary.port)
        # A standby learns of this rate only when it takes over.
        call(primary, "XGROUP", "DESTROY", "calls", "rate")
        call(primary, "XGROUP", "CREATE", "calls", "rate", 0)
        call(primary, "CONFIG", "SET", "group-rate", quotas.DAILY)
        call(primary, "XGROUP", "CONFIG", "SET", "calls", "key-rate", "rate", "none")
        quotas.work(primary.port, 1)
        until(lambda: call(primary, "SAVE") and query(database, CAUGHT_UP))
        quotas.work(primary.port, 2)
        end(primary)
        until(lambda: standby.logged("ready on"))

        assert quotas.work(standby.port) == [2, 2]
        standby.terminate()
    with ServerProcess.start(tmp_path, *flags) as fresh:
        assert quotas.work(fresh.port) == [0, 0]


@pytest.mark.slow
def test_a_backup_and_a_split_directory_have_the_windows(tmp_path) -> None:
    with ServerProcess.start(tmp_path / "old") as server:
        for key in KEYS:
            quotas.create(server.port, key)
            quotas.work(server.port, 3, key)
        tool("backup", server.url, tmp_path / "backup")
    tool("restore", tmp_path / "backup", tmp_path / "new")
    tool("shards", "grow", tmp_path / "new", 2, "--force")

    with Node(tmp_path / "new") as node:
        assert [quotas.work(node.port, key=key) for key in KEYS] == [[2, 2]] * 2


@pytest.mark.slow
def test_a_repair_keeps_the_windows(tmp_path) -> None:
    with ServerProcess.start(tmp_path) as server:
        quotas.create(server.port)
        quotas.work(server.port, 2)
        server.terminate()
    with ServerProcess.start(tmp_path) as server:
        quotas.work(server.port, 1)
    with (tmp_path / "lmdb/data.mdb").open("r+b") as file:
        file.write(bytes(8192))  # Without these pages, records are told by their shape.
    tool("repair", tmp_path, "--yes")

    with ServerProcess.start(tmp_path) as server:
        assert quotas.work(server.port) == [2, 2]


@pytest.mark.slow
def test_both_halves_of_a_split_in_postgresql_have_them(database, tmp_path) -> None:
    keys = key_in(0, 4), key_in(2, 4)
    with Node(tmp_path, store=database) as node:
        for key in keys:
            quotas.create(node.port, key)
            quotas.work(node.port, 3, key)
        allowed = "--store-allow=synchronous_standby_names"
        tool("shards", "grow", database, 4, "--force", allowed)

        assert [quotas.work(node.port, key=key) for key in keys] == [[2, 2]] * 2
