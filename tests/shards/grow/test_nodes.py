"""Growing, backup, restore and move, with nodes that serve the result."""

from __future__ import annotations

from threading import Event, Thread

import pytest
from redis.exceptions import RedisError

from felixresp.cli import main
from tests.shards.grow import data
from tests.shards.nodes import Node, key_in
from tests.support.postgresql import ALONE, new_database, query
from tests.support.server_process import ServerProcess
from tests.support.waiting import until
from tests.support.wire import Wire

ALLOW = f"--store-allow={ALONE[0]}"


def add_until(stop, port, key, answered):
    while not stop.is_set():
        try:
            with Wire(port) as wire:
                while not stop.wait(0.005):
                    answered.append(wire.call("XADD", key, "*", "f", "v" * 2000))
        except RedisError:
            stop.wait(0.05)


@pytest.mark.slow
def test_a_serving_node_grows_onto_a_second_database(postgres, database, tmp_path):
    """Checkpoints come all the time, and would delete frames that the clone lacks."""
    key, stop, answered = key_in(1, 2, "busy"), Event(), []
    flags = ["--checkpoint-bytes=64kb"]
    with (
        new_database(postgres) as second,
        Node(tmp_path, shards=1, store=database, flags=flags) as node,
    ):
        data.fill(node.port)
        before = data.read(node.port)
        with Wire(node.port) as wire:
            wire.call("CONFIG", "SET", "slowlog-max-len", 77)
            wire.call("ACL", "SETUSER", "ann", "on", ">secret", "+ping")
        adder = Thread(target=add_until, args=(stop, node.port, key, answered))
        adder.start()
        try:
            assert main(["shards", "grow", database, "2", "--to", second, ALLOW]) == 0
            so_far = len(answered)
            until(lambda: len(answered) > so_far + 1)
        finally:
            stop.set()
            adder.join()

        ports = [node.shard_port(0), node.shard_port(1)]
        assert data.misplaced(ports) == []
        assert data.read(node.port) == before
        for port in ports:
            assert data.has_scripts(port)
            with Wire(port) as wire:
                assert wire.call("CONFIG", "GET", "slowlog-max-len")[1] == b"77"
                assert wire.call("AUTH", "ann", "secret") == b"OK"
        with Wire(node.port) as wire:
            assert set(answered) <= {
                id_ for id_, _ in wire.call("XRANGE", key, "-", "+")
            }
        assert query(second, "select from felixresp_1.record limit 1")
        assert query(database, "select to_regnamespace('felixresp_1')") == [(None,)]


@pytest.mark.slow
def test_a_directory_grows_and_goes_through_backup_restore_and_move(database, tmp_path):
    old, backup, new = (str(tmp_path / name) for name in ("old", "backup", "new"))
    with ServerProcess.start(old) as server:
        data.fill(server.port)
        before = data.read(server.port)
        assert main(["shards", "grow", old, "2"]) == 1

    assert main(["shards", "grow", old, "2"]) == 0
    with Node(old, shards=2) as node:
        assert main(["shards", "grow", old, "4"]) == 1
        assert main(["move", old, new]) == 1
        assert main(["backup", node.url, "-"]) == 1
        assert main(["backup", f"redis://127.0.0.1:{node.shard_port(1)}", backup]) == 0
        assert main(["backup", node.url, backup]) == 0
    files = sorted(path.name for path in (tmp_path / "backup").iterdir())
    assert files == ["backup.json", "shard-0.2.backup", "shard-1.2.backup"]
    assert main(["restore", backup, database, ALLOW]) == 0
    assert main(["move", database, new, ALLOW]) == 0

    with Node(new, shards=2) as node:
        ports = [node.shard_port(0), node.shard_port(1)]
        assert data.read(node.port) == before
        assert data.misplaced(ports) == []
        assert all(map(data.has_scripts, ports))
