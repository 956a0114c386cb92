"""What the written cases cannot show of sorted sets and SORT."""

import pytest

from felixresp.commands.ports import PortKind
from felixresp.engine.collections.deltas import PUT
from felixresp.engine.collections.sorted_set import SortedSet, pack_score
from felixresp.engine.unconfirmed_pops import put_back
from tests.support.replies import as_dict

SIZE = 3000
NAMES = [f"m{number:04}" for number in range(SIZE)]


@pytest.fixture
def large(driver):
    """Member n has the score n // 2, and they are added out of order."""
    numbers = [number * 7 % SIZE for number in range(SIZE)]
    driver.script("ZADD z " + " ".join(f"{n // 2} {NAMES[n]}" for n in numbers))
    return driver


def test_ranges_span_chunks(large):
    assert large.show("OBJECT ENCODING z") == "skiplist"
    assert large.show("ZRANGEBYSCORE z (99 1200 LIMIT 5 2000") == NAMES[205:2205]
    assert large.show("ZRANGE z (1400 100 BYSCORE REV") == NAMES[2799:199:-1]
    assert large.show("ZREVRANK z m1000") == 1999
    assert large.show("ZREMRANGEBYRANK z 10 -11") == SIZE - 20
    assert large.show("ZRANGE z 0 -1") == NAMES[:10] + NAMES[-10:]


def test_a_scan_returns_every_member_with_its_score(large):
    cursor, words = large.show("ZSCAN z 0")
    assert len(words) < SIZE
    while cursor != "0":
        cursor, more = large.show(f"ZSCAN z {cursor}")
        words += more

    scores = as_dict(words)
    assert scores == {name: str(at // 2) for at, name in enumerate(NAMES)}


def test_a_copy_has_the_same_order(large):
    large.script("COPY z y")

    assert large.show("ZRANGE y 0 -1") == NAMES


def test_packed_sorted_sets_can_be_combined(driver):
    driver.keyspace.ledger.maintenance.unpacked.count_max = 1
    driver.script("ZADD a 2 x 1 y\nZADD b 5 y 4 z\nZUNIONSTORE c 2 a b")

    assert driver.show("ZRANGE c 0 -1") == ["x", "z", "y"]
    assert driver.show("ZRANGE a 0 -1") == ["y", "x"]


def test_a_pop_that_is_undone_leaves_a_newer_score(driver):
    driver.script("ZADD z 1 a 2 b 3 c\nBZMPOP 0 1 z MIN COUNT 2\nZADD z 9 a")

    put_back(driver.keyspace, driver.keyspace.ledger.unconfirmed_pops.values())

    assert driver.show("ZRANGE z 0 -1 WITHSCORES") == ["b", "2", "c", "3", "a", "9"]


@pytest.mark.parametrize("score", [b"", b"1234567", pack_score(float("nan"))])
def test_a_payload_with_a_bad_score_is_not_valid(driver, score):
    value = SortedSet(driver.keyspace.ledger, 1, 0, b"z")

    assert value.is_valid(PUT, [b"a", pack_score(1.0)])
    assert not value.is_valid(PUT, [b"a", score])


def test_sort_loads_a_list_of_many_chunks_within_a_limit(driver):
    driver.script("RPUSH l " + " ".join(reversed(NAMES)))
    assert driver.show("SORT l ALPHA") == NAMES

    driver.settings.proto_max_bulk_len = 1000
    assert "proto-max-bulk-len" in driver.error("SORT l ALPHA STORE d")
    assert driver.show("EXISTS d") == 0


def test_sort_does_not_multiply_values_without_limit(driver):
    driver.settings.proto_max_bulk_len = 1000
    driver.script("SADD s 1\nSET v1 " + "x" * 600)

    assert driver.show("SORT s GET v*") == ["x" * 600]
    assert "proto-max-bulk-len" in driver.error("SORT s GET v* GET v*")


@pytest.mark.parametrize("option", ["BY w*", "GET {b}w*", "BY *{a}", "GET {a*}"])
def test_in_a_cluster_a_pattern_must_stay_in_the_slot(driver, option):
    driver.client.port_kind = PortKind.CLUSTER
    driver.client.choose_path()
    driver.script("RPUSH {a}l 1\nSET w{a}1 x")

    assert driver.show("SORT {a}l GET # GET w{a}*") == ["1", "x"]
    assert "different slots" in driver.error("SORT {a}l " + option)
