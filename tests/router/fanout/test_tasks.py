"""A task's statistics are added up over the shards of its partitions."""

import asyncio
import json
import os
from types import SimpleNamespace

import hiredis

from felixresp.tools.display.task_stats import tasks_period
from felixresp.tools.queries.reports.task_stats import read_tasks
from felixresp.tools.web.pages.tasks import failed_tasks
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


def test_the_overview_counts_the_done_jobs_of_shards_without_a_failure():
    caller, reader = Caller(), hiredis.Reader()
    for number in range(4 * SHARDS):
        end = "XACK KEY g 1-0" if number else "XNACK KEY g FATAL IDS 1 1-0"
        caller.write(
            b"q:{%d}" % number, f"XADD KEY 1-0 task send\nXPOLL KEY g a\n{end}"
        )

    async def ask(*words):
        reader.feed(caller.run(" ".join(map(os.fsdecode, words))))
        return reader.gets()

    (row,) = asyncio.run(failed_tasks(SimpleNamespace(ask=ask))).rows

    assert (row.done, row.failed, row.is_failing) == (4 * SHARDS - 1, 1, False)
