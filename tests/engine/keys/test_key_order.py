"""What a scan meets, and a keyspace whose indexes have many pages."""

from __future__ import annotations

import random
from functools import partial

import pytest

from felixresp.config import Settings
from felixresp.engine.keys.keyspace import Keyspace


def keyspace_of(count):
    keyspace = Keyspace(Settings(), partial(random.Random(1).getrandbits, 64))
    for key in names(count):
        keyspace.set_string(0, key, b"v")
    keyspace.take()
    return keyspace


def names(count):
    return [b"k%d" % number for number in range(count)]


def scan_all(keyspace, count, cursor=0):
    met = []
    while True:
        cursor, found = keyspace.scan(0, cursor, count)
        met += found
        if not cursor:
            return met


@pytest.mark.parametrize("count", [0, 1, 256, 257, 11_000])
def test_every_key_is_found_and_met_once(count):
    keyspace = keyspace_of(count)

    assert scan_all(keyspace, 7) == names(count)[::-1]
    assert sorted(keyspace.keys(0)) == sorted(names(count))
    assert all(keyspace.get(0, key).key == key for key in names(count))
    assert keyspace.size(0) == count


def test_keys_that_are_gone_leave_nothing_behind():
    keyspace = keyspace_of(3000)
    for key in names(3000):
        if key != b"k1000":
            keyspace.drop(keyspace.get(0, key))
            keyspace.take()

    assert keyspace.scan(0, 0, 1) == (0, [b"k1000"])
    assert {keyspace.random_key(0) for _ in range(20)} == {b"k1000"}
    assert len(keyspace.databases[0].order._pages) <= 2


def test_a_key_whose_value_is_replaced_is_met_by_a_running_scan():
    keyspace = Keyspace(Settings())
    for key in (b"s", b"t", b"last"):
        keyspace.create_stream(0, key)
    cursor, first = keyspace.scan(0, 0, 1)

    keyspace.set_string(0, b"s", b"v")
    keyspace.rename(keyspace.create_stream(0, b"other"), 0, b"t")

    assert first == [b"last"]
    assert scan_all(keyspace, 1, cursor) == [b"t", b"s"]


@pytest.mark.parametrize("how", ["flush", "delete"])
def test_a_running_scan_meets_keys_that_one_transaction_removes_and_makes(how):
    keyspace, keys = keyspace_of(1000), names(1000)
    cursor, met = keyspace.scan(0, 0, 10)

    for key in keys[:100] if how == "flush" else keys:
        keyspace.drop(keyspace.get(0, key))
    if how == "flush":
        keyspace.flush(0)
    for key in (b"new", *random.Random(1).sample(keys, len(keys))):
        keyspace.set_string(0, key, b"v")
    keyspace.take()

    assert sorted(met + scan_all(keyspace, 10, cursor)) == sorted(keys)
    assert not keyspace.databases[0].order.flushed


@pytest.mark.parametrize("seed", range(5))
def test_a_key_that_is_there_all_the_time_is_met_and_none_is_met_twice(seed):
    draw, keyspace, keys = random.Random(seed), keyspace_of(1500), names(1500)
    constant = set(keys)
    cursor, met = keyspace.scan(0, 0, 5)

    while cursor:
        start = draw.randrange(len(keys))
        run = keys[start : start + draw.choice((1, 1, 5, 300))]
        for key in run * draw.choice((1, 2)):
            if (value := keyspace.get(0, key)) is None:
                keyspace.set_string(0, key, b"v")
            else:
                keyspace.drop(value)
        keyspace.take()
        constant -= {key for key in run if keyspace.get(0, key) is None}
        cursor, found = keyspace.scan(0, cursor, 50)
        met += found

    assert constant <= set(met)
    assert len(met) == len(set(met))
    assert sorted(scan_all(keyspace, 100)) == sorted(keyspace.keys(0))


def test_dirty_values_with_distant_numbers_all_reach_the_snapshot():
    keyspace = Keyspace(Settings())
    ledger = keyspace.ledger
    for key in names(10):
        ledger.know_number(ledger.next_number + 10_000)
        keyspace.set_string(0, key, b"v")
    keyspace.drop(keyspace.get(0, b"k9"))
    assert len(ledger.unsaved) == 9

    ledger.begin_snapshot()
    keyspace.set_string(0, b"k3", b"later")

    read = [(value.key, value.data) for value in iter(ledger.next_snapshot, None)]
    assert sorted(read) == [(key, b"v") for key in names(9)]
