"""The command line and the dashboard at the plain port, over all shards."""

from __future__ import annotations

import json

import pytest

from felixresp.config import Settings
from tests.router.fanout.conftest import SHARDS, keys_of_all
from tests.server.running import RunningServer
from tests.support.memory_store import MemoryStore
from tests.support.server_process import HOST
from tests.support.waiting import WAIT_S, until
from tests.support.wire import Wire
from tests.tools.web.reader import Reader

KEYS = [key.decode() for key in keys_of_all("jobs")]


def fill(client):
    """A queue on each shard, with a dead letter and a job that waits."""
    for key in KEYS:
        client.call_many(
            [
                ("XGROUP", "CREATE", key, "g", 0, "MKSTREAM"),
                ("XADD", key, "1-1", "f", "v"),
                ("XREADGROUP", "GROUP", "g", "w", "STREAMS", key, ">"),
                ("XNACK", key, "g", "FATAL", "IDS", 1, "1-1"),
                ("XADD", key, "2-1", "f", "v"),
            ]
        )


@pytest.mark.slow
def test_the_commands_see_the_queues_of_all_shards(node, client, tool):
    fill(client)

    status, out = tool("admin.queues", "--json")

    assert status == 3  # They need attention.
    assert all(f'"{key}"' in out for key in KEYS)
    assert tool("ping", node.url, "--timeout", WAIT_S) == (0, "ready\n")
    for key in KEYS:
        assert "dead" in tool("admin.explain", key, "g", "1-1")[1]
        assert "1-1" in tool("admin.dead.command", "list", key, "g")[1]
        assert tool("admin.dead.command", "redrive", key, "g", "1-1", "--yes")[0] == 0
        assert client.call("XDLQ", "LEN", key, "g") == 0


@pytest.mark.slow
def test_the_dashboard_and_its_metrics_cover_all_shards(node, client):
    fill(client)

    with Reader(node.url) as reader:
        overview, metrics = reader.get("/"), reader.get("/metrics").html
        pages = [reader.get(overview.links[key]) for key in KEYS]

    assert [page.status for page in pages] == [200] * SHARDS
    assert "felixresp_up 1" in metrics
    assert f"\nfelixresp_dead_letters {SHARDS}.0" in metrics


@pytest.mark.slow
def test_copy_goes_into_shards_and_out_of_them(node, client, tool, tmp_path):
    def server():
        return RunningServer(MemoryStore(Settings()))

    def copy(source, target):
        urls = (f"redis://{HOST}:{port}" for port in (source, target))
        return tool("copy.command", *urls, "--notes", tmp_path / f"{source}")

    with server() as source, server() as target:
        before, after = source.connect(), target.connect()
        fill(before)
        before.call("SCRIPT", "LOAD", "return 3")
        for number in range(12):
            before.call("SET", f"s{number}", number)
            before.call("RPUSH", f"l{number}", "a", "b")
            before.call("HSET", f"h{number}", "f", number)
        assert copy(source.port, node.port)[0] == 0
        before.call("DEL", "s1", "l2", "h3")

        assert copy(source.port, node.port)[0] == copy(node.port, target.port)[0] == 0

        keys = sorted(before.call("KEYS", "*"))
        assert (
            sorted(client.call("KEYS", "*")) == sorted(after.call("KEYS", "*")) == keys
        )
        assert after.call("MGET", *keys) == before.call("MGET", *keys)
        assert [after.call("XDLQ", "LEN", key, "g") for key in KEYS] == [1] * SHARDS
        status, out = copy(node.shard_port(1), target.port)
        assert (status, "is one shard of several" in out) == (1, True)


def test_the_list_warns_of_a_shard_with_other_users_until_the_next_change(
    node, client, tool
):
    def warnings():
        directory = node.command[node.command.index("--dir") + 1]
        out = tool("shards.command", "list", directory, "--json")[1]
        return [line for line in json.loads(out)["warnings"] if "differ" in line]

    with Wire(node.shard_port(2)) as shard:
        shard.call("ACL", "SETUSER", "only-here")
        until(lambda: any("shard 2" in line for line in warnings()))

        client.call("ACL", "DELUSER", "nobody")

        assert shard.call("ACL", "USERS") == [b"default"]
