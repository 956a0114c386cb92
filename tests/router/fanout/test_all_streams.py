"""The search for a job, the workers and the cron schedules over shards."""

from __future__ import annotations

import json
import os
import signal

import pytest
from redis import ResponseError

from felixresp.job_format import HISTORY_NAME, side_key_bytes
from tests.router.fanout.conftest import SHARDS, keys_of_all
from tests.support.waiting import until
from tests.support.wire import named
from tests.tools.web.reader import Reader

KEYS = keys_of_all("queue")


@pytest.fixture(autouse=True)
def queues(client):
    for key in KEYS:
        client.call("XGROUP", "CREATE", key, "g", 0, "MKSTREAM")
        client.call("XADD", key, "*", "task", "t", "id", "order-17")
        client.call("XPOLL", key, "g", "w")
        client.call("XCRON", "SET", key, "c", "@yearly", "FIELDS", "task", "t")


@pytest.mark.slow
def test_the_tools_cover_all_shards(tool):
    names = sorted(key.decode() for key in KEYS)
    found = json.loads(tool("reports.find", "order-17", "--json")[1])
    worker = json.loads(tool("reports.workers", "--json", "--jobs", 2)[1])
    schedules = tool("reports.cron", "--json")[1].splitlines()

    assert (sorted(one["key"] for one in found["jobs"]), found["complete"]) == (
        names,
        True,
    )
    assert (worker["running"], worker["queues"], len(worker["jobs"])) == (4, names, 2)
    assert [json.loads(line)["key"] for line in schedules] == names
    assert tool("reports.cron", "run", names[-1], "c", "--yes")[0] == 0


@pytest.mark.slow
def test_succeeded_jobs_are_found_on_all_shards(client, tool):
    for key in KEYS:
        entry = client.call("XADD", key, "*", "task", "t", "id", "order-18")
        client.call("XPOLL", key, "g", "w")
        history = side_key_bytes(key, HISTORY_NAME)
        client.call("XJOB", "FINISH", key, "g", history, 10, entry, "7", "")
        client.call("XDEL", key, entry)

    jobs = json.loads(tool("reports.find", "order-18", "--json")[1])["jobs"]

    states = {one["key"].encode(): one["job"]["state"] for one in jobs}
    assert states == dict.fromkeys(KEYS, "succeeded")


@pytest.mark.slow
def test_names_and_text_are_found_on_all_shards(client, tool):
    for key in KEYS:
        client.call("XADD", key, "*", "task", "t", "once", "cart-3")

    for words in (["cart-3"], ["--text", "art-"]):
        found = json.loads(tool("reports.find", *words, "--json")[1].splitlines()[0])
        assert sorted(one["key"].encode() for one in found["jobs"]) == sorted(KEYS)
        assert found["complete"]
    with pytest.raises(ResponseError, match="syntax"):
        client.call("XFIND", "cart-3", "0", "NAMES")


def test_the_other_databases_are_those_of_all_shards(client):
    for db in range(1, 6):
        client.call("SELECT", db)
        client.call("LPUSH", "celery", "job")

    for db, others in ((2, [0] * len(KEYS) + [1, 3, 4, 5]), (0, [1, 2, 3, 4, 5])):
        client.call("SELECT", db)
        rows = named(client.call("XOVERVIEW", "DATABASES"))["queues"]
        assert sorted(row[0] for row in rows) == others


@pytest.mark.parametrize("cursor", ["x", "0:x", "", "1.0.0"])
def test_a_bad_cursor_is_refused(client, cursor):
    with pytest.raises(ResponseError, match="invalid cursor"):
        client.call("XFIND", "order-17", cursor)


@pytest.mark.slow
def test_a_shard_that_is_down_is_left_out_and_searched_later(client, node):
    def down():
        return named(client.call("XWORKERS", "LIST"))["shards-down"]

    pid = node.children()["shard 2"]
    with Reader(node.url) as reader:
        os.kill(pid, signal.SIGSTOP)
        try:
            until(down)
            pages = [reader.get(p) for p in ("/search?q=order-17", "/workers", "/cron")]
            by_text = reader.get("/search?q=der-17")
        finally:
            os.kill(pid, signal.SIGCONT)
        until(lambda: not down())
        rest = reader.get(pages[0].links["Search on"])
        more_text = reader.get(by_text.links["Search on"])

    assert all("1 shard is down" in page.text for page in (*pages, by_text))
    assert [KEYS[2].decode() in page.text for page in (by_text, more_text)] == [0, 1]
    assert all(f"{SHARDS - 1} " in page.heading for page in pages)
    assert (rest.heading, KEYS[2].decode() in rest.text) == ("Found 1 job", True)
