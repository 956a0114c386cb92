"""A task's statistics are added up over the shards of its partitions."""

import json

import hiredis

from felixresp.client.task_stats import read_tasks
from felixresp.display.task_stats import tasks_period
from tests.router.fanout.conftest import SHARDS, keys_of_all
from tests.router.fanout.test_merges import Caller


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


def test_a_shard_that_is_down_is_left_out_and_reported():
    caller, reader = Caller(), hiredis.Reader()
    for key in keys_of_all("q"):
        caller.write(key, "XADD KEY * task send\nXPOLL KEY workers ann")
    caller.down = {2}

    reader.feed(caller.run("XTASKS"))

    found = read_tasks(reader.gets())
    assert len(found.rows) == SHARDS - 1
    assert "1 shard is down" in tasks_period(found)
