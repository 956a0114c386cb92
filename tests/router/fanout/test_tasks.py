"""A task's statistics are added up over the shards of its partitions."""

import json

from tests.router.fanout.conftest import SHARDS


def test_partitions_on_several_shards_are_one_row(client, tool):
    for number in range(4 * SHARDS):
        key = f"mail:{{{number}}}"
        client.call("XGROUP", "CREATE", key, "workers", 0, "MKSTREAM")
        id_ = client.call("XADD", key, "*", "task", "send")
        client.call("XPOLL", key, "workers", "ann")
        client.call("XNACK", key, "workers", "FATAL", "IDS", 1, id_, "REASON", "no")

    status, text = tool("admin.tasks", "mail", "--json")

    found = json.loads(text)
    (row,) = found["rows"]
    assert (status, row["failed"], row["dead"], row["reason"]) == (3, 16, 16, "no")
    assert (found["shards_down"], found["since"] <= found["now"]) == (0, True)
