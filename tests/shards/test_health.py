"""CLUSTER INFO, NODES and SHARDS show the slots that nobody serves."""

from __future__ import annotations

import os
import signal

import pytest
from redis.cluster import RedisCluster

from tests.shards.grow.test_split import grow
from tests.shards.nodes import Node, key_in
from tests.shards.test_nodes import create
from tests.storage.postgresql.proxy import Proxy
from tests.support.postgresql import new_database
from tests.support.server_process import HOST
from tests.support.waiting import until
from tests.support.wire import Wire


def slots(wire):
    fields = dict(line.split(b":") for line in wire.call("CLUSTER", "INFO").split())
    return [fields[b"cluster_" + name] for name in b"state slots_ok slots_fail".split()]


@pytest.mark.slow
@pytest.mark.parametrize("store", ["directory", "postgresql"])
def test_a_silent_shard_has_failed_until_it_answers(store, request, tmp_path):
    url = request.getfixturevalue("database") if store == "postgresql" else None
    with Node(tmp_path, 2, url, routers=0) as node, Wire(node.shard_port(0)) as wire:
        until(lambda: slots(wire) == [b"ok", b"16384", b"0"])
        pid = node.children()["shard 1"]

        os.kill(pid, signal.SIGSTOP)

        until(lambda: slots(wire) == [b"ok", b"8192", b"8192"])
        up, down = wire.call("CLUSTER", "NODES").splitlines()
        assert up.endswith(b" myself,master - 0 0 0 connected 0-8191")
        assert down.endswith(b" master,fail - 0 0 0 disconnected 8192-16383")
        shards = wire.call("CLUSTER", "SHARDS")
        assert [shard[3][0][-1] for shard in shards] == [b"online", b"fail"]
        with RedisCluster(HOST, node.shard_port(0), socket_timeout=60) as client:
            assert client.incr(key_in(0, 2)) == 1

        os.kill(pid, signal.SIGKILL)

        until(lambda: slots(wire) == [b"ok", b"16384", b"0"])


@pytest.mark.slow
def test_a_shard_has_failed_while_its_postgresql_is_away(postgres, database, tmp_path):
    with new_database(postgres) as second, Proxy(postgres.port) as proxy:
        create(database, 1)
        assert grow(database, 2, "--to", proxy.url(second)) == 0
        with (
            Node(tmp_path, 2, database, routers=0) as node,
            Wire(node.shard_port(0)) as wire,
        ):
            until(lambda: "shard 1: serving" in node.log and slots(wire)[2] == b"0")

            proxy.partitioned = True
            proxy.silence_all()
            until(lambda: slots(wire)[2] == b"8192")

            proxy.partitioned = False
            until(lambda: slots(wire)[2] == b"0")
