"""Users and settings hold on all shards although processes die."""

from __future__ import annotations

import os
import signal
from contextlib import ExitStack, suppress

import pytest
from redis import Redis

from tests.shards.nodes import Node, owners, shards_list
from tests.support.server_process import HOST
from tests.support.waiting import WAIT_S, until
from tests.support.wire import Lost, Refused, Wire


def ask(port, *request, password=None):
    """The first reply that the port gives."""

    def once():
        options = {"socket_timeout": WAIT_S, "protocol": 2, "retry": None}
        with suppress(*Lost), Redis(HOST, port, password=password, **options) as redis:
            return [redis.execute_command(*request)]

    return until(once)[0]


def users_at(node, shard, password=None):
    return ask(node.shard_port(shard), "ACL USERS", password=password)


@pytest.mark.slow
def test_changes_outlast_a_router_and_each_shard_of_a_directory(tmp_path):
    with Node(tmp_path, 2) as node, Wire(node.port) as admin:
        admin.call("CONFIG", "SET", "slowlog-max-len", 77, "requirepass", "old")
        admin.call("ACL", "SETUSER", "default", "resetpass", ">pw")
        pids = node.children()

        os.kill(pids["shard 1"], signal.SIGSTOP)
        admin.send("ACL", "SETUSER", "ann")
        until(lambda: "ann" in users_at(node, 0, "pw"))
        os.kill(pids["router 0"], signal.SIGKILL)
        os.kill(pids["shard 1"], signal.SIGCONT)
        until(lambda: "ann" in users_at(node, 1, "pw"))

        for shard in (0, 1):
            name, port = f"shard {shard}", node.shard_port(shard)
            os.kill(pids[name], signal.SIGKILL)
            until(lambda name=name: node.children().get(name) not in (None, pids[name]))

            found = ask(port, "CONFIG GET", "slowlog-max-len", password="pw")
            assert found == {"slowlog-max-len": "77"}
            assert "ann" in users_at(node, shard, "pw")
        assert "Traceback" not in node.log


@pytest.mark.slow
def test_users_reach_the_shards_of_another_node_and_their_standbys(tmp_path, database):
    with ExitStack() as stack:
        nodes = [stack.enter_context(Node(tmp_path, 2, database)) for _ in range(2)]
        nodes.sort(key=lambda node: node.redirect_port)
        placed = [node.shard_port(shard) for shard, node in enumerate(nodes)]
        until(lambda: owners(database) == placed)
        until(lambda: not shards_list(database)["warnings"])

        def change():
            with suppress(Refused):  # An overloaded shard confirms too late.
                return ask(nodes[1].port, "ACL SETUSER", "ann")

        until(change)
        for node in nodes:  # So that no shard can learn it from another.
            node.kill()
        nodes[0].start()

        assert ["ann" in users_at(nodes[0], shard) for shard in (0, 1)] == [True, True]
