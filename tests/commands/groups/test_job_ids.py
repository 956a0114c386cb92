"""XJOB SCAN ... ID skips the nodes that an earlier search has ruled out."""

from __future__ import annotations

from random import Random

import pytest

from tests.commands.driver import Driver
from tests.support.replies import as_dict

PARTS = {"all": "", "scheduled": "run_after +1000"}
in_each_part = pytest.mark.parametrize("part", PARTS)


@pytest.fixture(autouse=True)
def _small_nodes(driver: Driver) -> None:
    driver.settings.stream_node_max_entries = 4
    driver.script("XGROUP CREATE s g 0 MKSTREAM\nXCFGSET s DUE-FIELD run_after")


def add(driver, count, part="all"):
    return [driver.show(f"XADD s * id job-{n} {PARTS[part]}") for n in range(count)]


def find(driver, job_id, part="all"):
    words = b"XJOB", b"SCAN", b"s", b"g", part.encode(), b"0", b"ID", job_id.encode()
    cursor, rows = driver.show(words)
    assert cursor == "0"
    return [as_dict(row)["id"] for row in rows]


@in_each_part
def test_a_repeated_search_loads_only_the_jobs_node(driver, part):
    ids = add(driver, 100, part)
    driver.chill(b"s")
    assert find(driver, "unknown", part) == []
    driver.chill(b"s")
    driver.server.loaded.clear()

    assert find(driver, "another", part) == []
    assert driver.server.loaded == []
    assert find(driver, "job-50", part) == [ids[50]]
    assert [len(missing.nodes) for missing in driver.server.loaded] == [1]


@in_each_part
def test_deleted_jobs_are_not_found_but_their_neighbours_are(driver, part):
    ids = add(driver, 12, part)
    find(driver, "unknown", part)
    driver.script(f"XDEL s {ids[4]} {ids[5]} {ids[6]}")
    driver.chill(b"s")

    assert (find(driver, "job-5", part), find(driver, "job-7", part)) == ([], [ids[7]])


def test_a_reopened_node_takes_new_ids(driver):
    ids = add(driver, 6)
    driver.script(f"XDEL s {ids[3]}")
    driver.chill(b"s")
    find(driver, "unknown")
    driver.settings.stream_node_max_entries = 5
    driver.script(f"XDEL s {ids[4]} {ids[5]}")

    late = driver.show("XADD s * id late")
    add(driver, 10)
    driver.chill(b"s")

    assert len(driver.keyspace.stream(0, b"s").nodes) == 3
    assert find(driver, "late") == [late]


def test_any_id_is_found_among_values_that_look_like_one(driver):
    chance = Random(1)
    parts = "id", "\r\n", "$2\r\nid\r\n$1\r\n", "a", "b" * 199
    jobs = {}
    for _ in range(200):
        other, job_id = ("".join(chance.choices(parts, k=k)) for k in (1, 3))
        words = "XADD", "s", "*", "args", other, "id", job_id
        jobs.setdefault(job_id, []).append(driver.show([w.encode() for w in words]))
    driver.chill(b"s")

    assert {job_id: find(driver, job_id) for job_id in jobs} == jobs


def test_the_hashes_count_as_memory(driver):
    add(driver, 400)
    driver.chill(b"s")
    before = driver.keyspace.data_bytes

    find(driver, "unknown")

    nodes = driver.keyspace.stream(0, b"s").nodes
    hashes = sum(len(node.id_hashes or b"") for node in nodes)
    assert driver.keyspace.data_bytes - before > hashes > 1500
