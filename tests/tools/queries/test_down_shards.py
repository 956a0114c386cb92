"""Whether the streams that the other shards have are a whole queue."""

import pytest

from felixresp.client.partitions import partition_keys
from felixresp.client.shards import Shard, ShardDown, lies_in
from felixresp.slots import hash_slot
from felixresp.tools.queries.queues.outages import require_whole


def shard_of(key):
    slot = hash_slot(key)
    return [Shard(3, False, slot, slot)]


@pytest.mark.parametrize("key", [b"a", b"{a}b", b"{}a}", b"a{b", b"}a{b}{c}", b"\xff"])
def test_a_key_has_the_slot_that_the_server_gives_it(key):
    assert lies_in(shard_of(key), key)
    assert not lies_in(shard_of(b"other"), key)


@pytest.mark.parametrize("count", [1, 2, 3, 16])
def test_a_queue_is_whole_only_with_all_its_partitions(count):
    keys = [key.encode() for key in partition_keys("mail", count)]
    require_whole(b"mail", keys, shard_of(b"other"))
    with pytest.raises(ShardDown, match="shard 3 is down"):
        require_whole(b"mail", keys[1:], shard_of(keys[0]))


def test_only_a_name_with_a_hash_tag_is_known_to_be_missing():
    require_whole(b"{mail}", [], shard_of(b"other"))
    with pytest.raises(ShardDown):
        require_whole(b"mail", [], shard_of(b"other"))
