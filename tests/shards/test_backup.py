"""``felixresp backup`` of shards on two nodes and in two databases."""

from __future__ import annotations

from contextlib import ExitStack, contextmanager
from itertools import permutations
from threading import Event, Thread
from types import SimpleNamespace

import pytest

from felixresp.cli import backup_download, main
from felixresp.cli.shards.snapshots import shard_ports
from felixresp.client.errors import ReplyError
from felixresp.commands.error_texts import CommandError
from felixresp.commands.operations.backup import _check_shard
from felixresp.shard_map import OwnShard, ShardMap, even_shards
from tests.shards.grow import data
from tests.shards.grow.test_split import grow
from tests.shards.nodes import Node, key_in, owners
from tests.shards.test_nodes import answer, create
from tests.support.postgresql import new_database
from tests.support.waiting import until
from tests.support.wire import Wire

KEYS = [f"{{{key_in(shard, 2)}}}" for shard in (0, 1)]


@contextmanager
def writing(port):
    """Yield by shard how many transactions were acknowledged."""
    stop, counts = Event(), [0, 0]

    def write():
        with Wire(port) as wire:
            while not stop.wait(0.002):
                for shard, key in enumerate(KEYS):
                    changes = ("INCR", key), ("XADD", f"{key}jobs", "*", "f", "v" * 999)
                    wire.call_many([("MULTI",), *changes, ("EXEC",)])
                    counts[shard] += 1

    writer = Thread(target=write)
    writer.start()
    try:
        until(lambda: min(counts) > 5)
        yield counts
    finally:
        stop.set()
        writer.join()


def contents(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir()}


@pytest.mark.slow
def test_a_backup_under_load_is_whole_or_fails(
    postgres, database, tmp_path, monkeypatch, capsys
):
    folder, flags = tmp_path / "backup", ["--checkpoint-bytes=64kb"]
    with ExitStack() as stack:
        create(database, 1)
        assert (
            grow(database, 2, "--to", stack.enter_context(new_database(postgres))) == 0
        )
        nodes = [
            stack.enter_context(Node(tmp_path, 2, database, flags=flags))
            for _ in range(2)
        ]
        spread = [
            [node.shard_port(0), other.shard_port(1)]
            for node, other in permutations(nodes)
        ]
        ports = until(lambda: (found := owners(database)) in spread and found)
        nodes.sort(key=lambda node: node.shard_port(0) != ports[0])
        for key in KEYS:
            answer(lambda key=key: Wire(nodes[0].port).call("GET", key))
        data.fill(nodes[0].port, durable_claims=True)
        before = data.read(nodes[0].port)
        with writing(nodes[0].port) as counts:
            assert main(["backup", f"redis://127.0.0.1:{ports[0]}", str(folder)]) == 0
            acknowledged = [*counts]
            assert main(["backup", nodes[0].url, str(folder)]) == 0
        whole, ask = contents(folder), backup_download.ask_together

        def read_until_failover(sources, word):
            replies = ask(sources, word)
            if replies[sources[-1]]:
                nodes[1].kill()
            return replies

        monkeypatch.setattr(backup_download, "ask_together", read_until_failover)
        assert main(["backup", nodes[0].url, str(folder)]) == 1
    assert "the backup was not completed: shard 1" in capsys.readouterr().err
    assert contents(folder) == whole

    assert main(["restore", str(folder), str(tmp_path / "new")]) == 0
    with Node(tmp_path / "new") as node, Wire(node.port) as wire:
        assert data.read(node.port) == before
        assert all(data.has_scripts(node.shard_port(shard)) for shard in (0, 1))
        first, second = (int(wire.call("GET", key)) for key in KEYS)
        assert first - second in (0, 1)  # They are written in turn.
        for key, least in zip(KEYS, acknowledged, strict=True):
            assert (
                least <= int(wire.call("GET", key)) == wire.call("XLEN", f"{key}jobs")
            )


@pytest.mark.slow
def test_a_failed_backup_keeps_older_files_whose_index_is_unreadable(
    tmp_path, monkeypatch
):
    folder = tmp_path / "backup"

    def fail(*_):
        msg = "ERR no backup"
        raise ReplyError(msg)

    with Node(tmp_path / "data", shards=2) as node:
        assert main(["backup", node.url, str(folder)]) == 0
        (folder / "backup.json").write_text("{")
        before = contents(folder)

        with monkeypatch.context() as patch:
            patch.setattr(backup_download, "ask_together", fail)
            assert main(["backup", node.url, str(folder)]) == 1
        assert contents(folder) == before

        assert main(["backup", node.url, str(folder)]) == 0
    files = sorted(contents(folder))
    assert files == ["backup.json", "shard-0.2.backup", "shard-1.2.backup"]


def test_the_first_request_waits_for_a_primary_too():
    replies = [[7000, 7001], ReplyError("TRYAGAIN shard 0 has no owner that answers")]
    server = SimpleNamespace(ask_all=lambda _: [replies.pop()])

    assert shard_ports(server) == [7000, 7001]


def test_a_shard_that_was_split_is_not_taken_for_the_whole():
    own = OwnShard(0, "", ShardMap(even_shards(2)))  # The map lags.
    own.take_slots(*even_shards(2)[0][1:3])
    _check_shard(own, 0, 2)

    own.take_slots(*even_shards(3)[0][1:3])

    for count in (2, 3):
        with pytest.raises(CommandError, match="number of shards"):
            _check_shard(own, 0, count)
