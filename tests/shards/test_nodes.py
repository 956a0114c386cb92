"""Nodes with shards over one PostgreSQL: placement, failover, migration, refusals."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack, closing

import pytest
from redis.cluster import RedisCluster
from redis.exceptions import RedisClusterException, RedisError

from felixresp.config import Settings
from felixresp.engine.keys.keyspace import Keyspace
from felixresp.shard_map import even_shards
from felixresp.storage.base import StoreError
from felixresp.storage.stores import choose_store, open_map
from tests.shards.nodes import Node, key_in, owners, shards_list
from tests.support.postgresql import ALONE, execute, query, store_flags
from tests.support.server_process import HOST, ServerProcess
from tests.support.waiting import until
from tests.support.wire import Wire


def settings_for(url):
    return Settings(store=url, store_allow=ALONE[0])


def create(url, *counts):
    """Start so many nodes at once; the number of shards that each finds."""

    async def one(count):
        with closing(open_map(settings_for(url))) as stored:
            await stored.create(count)
            return len((await stored.survey()).shards)

    async def together():
        return await asyncio.gather(*map(one, counts))

    return asyncio.run(together())


def open_store(url, shard=None):
    """Open and close it; the slots that it had."""

    async def run():
        settings = settings_for(url)
        store = choose_store(settings, shard)
        store.open(Keyspace(settings))
        store.close()
        return store.slots

    return asyncio.run(run())


def answer(call, *words):
    """Ask again during a failover, as the manual says."""

    def once():
        try:
            return [call(*words)]
        except RedisError, RedisClusterException:
            return None

    return until(once)[0]


@pytest.mark.slow
def test_shards_spread_over_two_nodes_and_fail_over(tmp_path, database):
    keys = [key_in(shard, 2) for shard in (0, 1)]
    with ExitStack() as stack:
        first = stack.enter_context(Node(tmp_path, 2, database, routers=0))
        with closing(RedisCluster(HOST, first.shard_port(0))) as client:
            for key in keys:
                answer(client.set, key, "kept")
        lonely = ["there is no standby for shards 0, 1"]
        until(lambda: shards_list(database)["warnings"] == lonely)

        second = stack.enter_context(Node(tmp_path, 2, database, routers=0))
        nodes = sorted((first, second), key=lambda node: node.redirect_port)
        until(
            lambda: owners(database) == [n.shard_port(k) for k, n in enumerate(nodes)]
        )
        until(lambda: not shards_list(database)["warnings"])

        # The client learns of the other node only from the replicas in the map.
        client = answer(
            lambda: RedisCluster(HOST, first.shard_port(0), dynamic_startup_nodes=False)
        )
        stack.callback(client.close)
        until(
            lambda: (
                answer(client.nodes_manager.initialize)
                or len(client.get_replicas()) == 2
            )
        )
        first.kill()

        assert [answer(client.get, key) for key in keys] == [b"kept", b"kept"]
        assert second.stop() == 0


@pytest.mark.slow
def test_a_server_is_replaced_by_a_node_with_one_shard(tmp_path, database):
    with ServerProcess.start(tmp_path, *store_flags(database)) as old:
        with Wire(old.port) as wire:
            wire.call("SET", "a", "old")
        with Node(tmp_path, 4, database, routers=0) as node:
            warning = f"{HOST}:{old.port} runs without --shards"
            until(lambda: warning in shards_list(database)["warnings"])
            assert old.terminate() == 0
            until(lambda: "serving the slots 0 to 16383" in node.log)
            with Wire(node.shard_port(0)) as wire:
                script = "return redis.call('GET', 'a')"
                assert wire.call("EVAL", script, 1, "b") == b"old"
                assert b"cross_slot_requests:1\r\n" in wire.call("INFO", "cluster")

            until(lambda: "would fail" in "".join(shards_list(database)["warnings"]))
            assert node.stop() == 0

    assert query(database, "select format from felixresp.cluster") == [(2,)]
    assert open_store(database) is None


def test_nodes_that_start_together_agree_on_the_map(database, caplog):
    counts = create(database, 2, 4, 8)

    assert len(set(counts)) == 1
    assert "does not answer" not in caplog.text
    secrets = " union ".join(
        f"select secret from felixresp{suffix}.cluster" for suffix in ("", "_1")
    )
    assert len(query(database, secrets)) == 1
    with pytest.raises(StoreError, match="has several shards; start with --shards"):
        open_store(database)


def test_a_shard_reads_its_slots_from_the_store_after_its_epoch(database):
    create(database, 2)
    execute(database, "update felixresp.shard set last_slot = 9999 where id = 1")

    assert open_store(database, even_shards(2)[1]) == (8192, 9999, False)
    epochs = "select s.epoch, p.epoch from felixresp.shard s, felixresp_1.partition p"
    assert query(database, f"{epochs} where s.id = 1") == [(1, 1)]


@pytest.mark.slow
def test_a_shard_that_a_restore_took_out_of_the_map_stops(tmp_path, database):
    with Node(tmp_path, 2, database, routers=0) as node:
        until(lambda: all(owners(database)))
        execute(
            database,
            "delete from felixresp.shard where id = 1;"
            " update felixresp.shard set last_slot = 16383",
        )

        until(lambda: list(node.children()) == ["shard 0"])


def test_too_few_connections_are_refused_before_a_map_is_made(database):
    with pytest.raises(
        StoreError, match=r"64 shards need 644: .* raise max_connections"
    ):
        create(database, 64)

    assert create(database, 2) == [2]
