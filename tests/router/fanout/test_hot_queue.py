"""One XREAD or XREADGROUP over the keys of several shards, through a real router."""

from __future__ import annotations

import pytest
from redis import Redis

from tests.router.fanout.conftest import SHARDS, keys_of_all
from tests.support.server_process import HOST
from tests.support.waiting import until
from tests.support.wire import Refused, Wire

KEYS = keys_of_all("jobs")[::-1]
READ = ("XREADGROUP", "GROUP", "g", "w")
NEW = ("STREAMS", *KEYS, *">" * SHARDS)


@pytest.fixture
def client(client):
    client.call_many([("XGROUP", "CREATE", key, "g", 0, "MKSTREAM") for key in KEYS])
    return client


def add_to_all(client):
    ids = client.call_many([("XADD", key, "*", "f", "v") for key in KEYS])
    return set(zip(KEYS, ids, strict=True))


def entries(reply):
    return {(key, entry[0]) for key, found in reply or () for entry in found}


def pending(client):
    rows = client.call_many([("XPENDING", key, "g", "-", "+", 1000) for key in KEYS])
    return entries(zip(KEYS, rows, strict=True))


def until_waits(client, count):
    until(lambda: b"blocked_clients:%d\r" % count in client.call("INFO", "clients"))


def test_a_read_takes_from_one_shard_and_leaves_none_out(client):
    added = add_to_all(client)

    replies = [client.call(*READ, *NEW) for _ in KEYS]

    assert [len(reply) for reply in replies] == [1] * SHARDS
    assert set().union(*map(entries, replies)) == added
    assert client.call(*READ, *NEW) is client.call(*READ, "BLOCK", 1, *NEW) is None


@pytest.mark.parametrize("protocol", [2, 3])
def test_other_reads_answer_for_all_streams_in_their_order(node, client, protocol):
    add_to_all(client)
    client.call(*READ, *NEW)

    with Redis(HOST, node.port, protocol=protocol) as redis:
        everything = dict(redis.xread(dict.fromkeys(KEYS, 0)))
        history = dict(redis.xreadgroup("g", "w", dict.fromkeys(KEYS, 0)))

    assert list(everything) == list(history) == KEYS
    assert str(history).count("b'f'") == 1


def test_entries_that_arrive_at_all_shards_at_once_are_all_delivered(node, client):
    delivered, added = set(), set()
    shards = [Wire(node.shard_port(shard)) for shard in range(SHARDS)][::-1]
    with Wire(node.port) as reader:
        for _ in range(10):
            reader.send(*READ, "BLOCK", 0, *NEW)
            until_waits(client, SHARDS)
            for key, shard in zip(KEYS, shards, strict=True):
                shard.send("XADD", key, "*", "f", "v")
            added |= {(k, shard.read()) for k, shard in zip(KEYS, shards, strict=True)}
            delivered |= entries(reader.read())
            assert pending(client) == delivered
            while reply := reader.call(*READ, *NEW):
                delivered |= entries(reply)
    for shard in shards:
        shard.close()

    assert delivered == added


def test_nothing_is_claimed_for_a_reader_that_has_gone(node, client):
    with Wire(node.port) as reader:
        reader.send(*READ, "BLOCK", 0, *NEW)
        until_waits(client, SHARDS)
    until_waits(client, 0)

    add_to_all(client)

    assert pending(client) == set()


def test_maxcount_holds_for_a_wait_too(node, client):
    with Wire(node.port) as reader:
        assert reader.call(*READ, "MAXCOUNT", 1, "BLOCK", 30, *NEW) is None
        reader.send(*READ, "MAXCOUNT", 1, "BLOCK", 0, *NEW)
        until_waits(client, 1)

        add_to_all(client)

        assert entries(reader.read()) == pending(client)
        assert len(pending(client)) == 1


def test_xread_waits_for_what_comes_after_the_dollar(node, client):
    add_to_all(client)
    with Wire(node.port) as reader:
        reader.send("XREAD", "BLOCK", 0, "STREAMS", *KEYS, *"$" * SHARDS)
        until_waits(client, SHARDS)

        id_ = client.call("XADD", KEYS[1], "*", "f", "v")

        assert entries(reader.read()) == {(KEYS[1], id_)}


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        ((*READ, *NEW[:-1], "x"), "Invalid stream ID"),
        ((*READ, *NEW[:-1], "$"), "meaningless"),
        ((*READ, "BLOCK", -1, *NEW), "negative"),
        (("XREADGROUP", "GROUP", "none", "w", *NEW[:1], "a", "b", *">>"), "NOGROUP"),
    ],
)
def test_a_bad_request_claims_nothing(client, request_, error):
    add_to_all(client)

    with pytest.raises(Refused, match=error):
        client.call(*request_)

    assert pending(client) == set()


def test_a_read_that_a_pause_holds_ends_with_its_reader(node, client):
    add_to_all(client)
    client.call("CLIENT", "PAUSE", 600_000, "WRITE")
    with Wire(node.port) as reader:
        reader.send(*READ, *NEW)
        until_waits(client, 1)
    until_waits(client, 0)

    client.call("CLIENT", "UNPAUSE")

    assert pending(client) == set()
