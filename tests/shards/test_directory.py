"""A node with shards in a directory: its processes, its signals and its refusals."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path

import pytest
from redis.cluster import RedisCluster

from felixresp.cli import main
from felixresp.config import InvalidSetting, Settings
from felixresp.server.config_files.atomic_write import replace_file
from felixresp.shards.start_checks import check_ports
from felixresp.storage.base import StoreError
from felixresp.storage.local.shards.shard_file import ShardFile, read_shards
from felixresp.storage.stores import choose_store
from tests.released.test_data import unpack
from tests.shards.nodes import Node, is_open, shards_list
from tests.support.server_process import HOST, DidNotStart
from tests.support.waiting import until
from tests.support.wire import Wire

KEYS = [f"key{number}" for number in range(20)]


def create(directory, count):
    with closing(ShardFile(directory)) as stored:
        asyncio.run(stored.create(count))
    return len(read_shards(directory))


def _targets(links):
    """Files may be closed meanwhile."""
    with suppress(FileNotFoundError):
        return [link.readlink() for link in links.iterdir()]
    return []


@pytest.mark.slow
def test_a_node_serves_restarts_a_child_and_dies_as_a_whole(tmp_path):
    with Node(tmp_path, shards=2, routers=0, fork=False) as node:
        ports = node.shard_port(0), node.shard_port(1)
        with closing(RedisCluster(HOST, ports[0])) as client:
            for key in KEYS:
                client.set(key, key)
        children = node.children()

        os.kill(children["shard 1"], signal.SIGKILL)
        until(lambda: node.log.count("shard 1: serving") == 2)

        with closing(RedisCluster(HOST, ports[1])) as client:
            assert [client.get(key).decode() for key in KEYS] == KEYS
        assert node.children()["shard 0"] == children["shard 0"]
        assert "shard 1 ended with signal 9, and is started again" in node.log

        def keys():
            return [row["keys"] for row in shards_list(tmp_path)["shards"]]

        until(lambda: sum(filter(None, keys())) == len(KEYS))
        assert all(keys())
        assert shards_list(tmp_path)["warnings"] == []

        node.server.process.kill()  # The supervisor alone.
        until(lambda: not any(map(is_open, ports)))


@pytest.mark.slow
def test_old_data_becomes_one_shard_and_each_half_keeps_its_own_keys(tmp_path):
    whole = tmp_path / "whole"
    whole.mkdir()
    unpack(Path(__file__).parents[1] / "released/0.2.0/clean.tar.gz", whole)
    with Node(whole, shards=4, routers=0) as node, Wire(node.shard_port(0)) as wire:
        wire.call_many([("SET", key, 1) for key in KEYS])
        keys = wire.call("KEYS", "*")
        wire.send("SHUTDOWN")

        assert node.server.process.wait(60) == 0
        assert node.stop() == 0
        assert "keeps its number of shards, 1," in node.log
    assert len(keys) > len(KEYS)
    assert main(["shards", "grow", str(whole), "2"]) == 0

    with Node(whole, shards=2, routers=0) as node:
        with Wire(node.shard_port(0)) as first, Wire(node.shard_port(1)) as second:
            kept = first.call("KEYS", "*"), second.call("KEYS", "*")

        assert node.stop() == 0
        assert node.log.count("stopped in") == 2
    assert all(kept)
    assert sorted(kept[0] + kept[1]) == sorted(keys)


def test_the_supervisor_speaks_to_systemd_and_passes_sighup_on(tmp_path, monkeypatch):
    name, log = f"felixresp-test-{os.getpid()}", tmp_path / "log"
    monkeypatch.setenv("NOTIFY_SOCKET", f"@{name}")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0{name}")
        with Node(tmp_path, shards=1, routers=0, flags=["--logfile=log"]) as node:
            log.unlink()
            os.kill(node.server.pid, signal.SIGHUP)
            files = Path(f"/proc/{node.children()['shard 0']}/fd")
            until(lambda: log.resolve() in _targets(files))
            assert node.stop() == 0

        told = [systemd.recv(4096, socket.MSG_DONTWAIT).split()[0] for _ in range(2)]
        assert told == [b"READY=1", b"STOPPING=1"]
        with pytest.raises(BlockingIOError):
            systemd.recv(4096, socket.MSG_DONTWAIT)
    assert "shard 0: stopped in" in log.read_text()


def test_shards_that_save_one_file_at_once_take_turns(tmp_path):
    path, texts = tmp_path / "users.acl", [b"%d" % n * 1000 for n in range(8)]

    with ThreadPoolExecutor(len(texts)) as pool:
        list(pool.map(lambda text: replace_file(path, text, 0o600), texts))

    assert path.read_bytes() in texts


@pytest.mark.slow(everywhere=True)
def test_a_shard_that_cannot_start_stops_the_node(tmp_path):
    with pytest.raises(DidNotStart) as refusal:
        Node(tmp_path, shards=1, routers=0, flags=["--aclfile=missing.acl"])

    assert "shard 0: cannot read the ACL file" in str(refusal.value)
    assert "shard 0 failed to start" in str(refusal.value)


@pytest.mark.parametrize("text", ["3", "128", "-2", "two"])
def test_the_number_of_shards_is_a_power_of_two(text):
    with pytest.raises(InvalidSetting):
        Settings().set("shards", text)


@pytest.mark.parametrize(
    ("values", "remedy"),
    [
        ({}, "pass the first one as --redirect-port"),
        ({"redirect_port": 7000, "sentinel_port": 26379}, "leave out --sentinel-port"),
        ({"redirect_port": 7000, "port": 7003}, "7000 to 7003; pass another --port"),
        ({"redirect_port": 7000, "tls_port": 7001}, "pass another --tls-port"),
        ({"redirect_port": 65533}, "pass a lower --redirect-port"),
    ],
)
def test_ports_that_cannot_work_are_refused_first(values, remedy):
    with pytest.raises(InvalidSetting, match=remedy):
        check_ports(Settings(**values), 4)


def test_a_server_without_shards_refuses_a_directory_with_several(tmp_path):
    settings = Settings(dir=str(tmp_path))
    assert create(tmp_path, 2) == create(tmp_path, 8) == 2

    with pytest.raises(StoreError, match="has several shards; start with --shards"):
        choose_store(settings)


@pytest.mark.parametrize("lost", ["shards.json", "shard-1"])
def test_a_missing_map_or_shard_is_not_made_anew(tmp_path, lost):
    create(tmp_path, 2)
    (tmp_path / "shard-0" / "lock").touch()
    (tmp_path / lost).rename(tmp_path / "elsewhere")

    with pytest.raises(StoreError, match=f"{lost} is missing"):
        create(tmp_path, 2)


@pytest.mark.parametrize("text", ["", '{"format": 1, "shards": [[0, 0, 99]]}'])
def test_a_damaged_map_is_refused(tmp_path, text):
    (tmp_path / "shards.json").write_text(text)

    with pytest.raises(StoreError, match="put the file back"):
        create(tmp_path, 2)
