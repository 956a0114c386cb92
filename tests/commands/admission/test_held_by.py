"""XEXPLAIN and XOVERVIEW name what keeps a stream from shrinking."""

from __future__ import annotations

import pytest

from felixresp.engine.groups.stored.eviction import evict
from tests.support.replies import as_dict


@pytest.fixture(autouse=True)
def _stream(driver):
    """Group g has 1 dead, 2 pending and 4 new; h has 3 pending."""
    driver.script("""
        CONFIG SET stream-retention acked stream-node-max-entries 2
        XADD s 1-0 f v
        XADD s 2-0 f v
        XADD s 3-0 f v
        XADD s 4-0 f v
        XGROUP CREATE s g 0
        XGROUP CREATE s h 2-0
        XREADGROUP GROUP g c COUNT 3 STREAMS s >
        XREADGROUP GROUP h c STREAMS s >
        XNACK s g FATAL IDS 1 1-0
        XACK s g 3-0
        XACK s h 4-0
    """)


def held_by(driver):
    explained = as_dict(driver.show("XEXPLAIN s h"))
    row = as_dict(as_dict(driver.show("XOVERVIEW"))["rows"][0])
    assert row["retention"] == explained["retention"] == "acked"
    assert row["held-by"] == explained["held-by"]
    return row["held-by"] and " ".join(row["held-by"])


def test_each_hold_shows_once_the_one_before_is_gone(driver):
    for line, hold in (
        ("XLEN s", "group g id 1-0 state dead"),
        ("XDLQ DISCARD s g ALL", "group g id 2-0 state pending"),
        ("XDEL s 2-0", "group h id 3-0 state pending"),
        ("XACK s h 3-0", "group g id 4-0 state new"),
        ("XREADGROUP GROUP g c NOACK STREAMS s >", None),
    ):
        driver.script(line)
        assert held_by(driver) == hold


def test_an_evicted_group_and_node_are_not_loaded(driver):
    driver.run("XNACK s g SILENT IDS 1 2-0")
    group = driver.keyspace.stream(0, b"s").groups[b"g"]
    evict(group)
    driver.chill(b"s")

    assert held_by(driver) == "group g id 1-0 state dead"
    assert driver.server.loaded == []


def test_a_group_that_the_user_may_not_see_is_not_named(driver):
    driver.script("ACL SETUSER w on nopass ~s +@consume group:s/h\nAUTH w x")

    assert held_by(driver) == "group h id 3-0 state pending"
