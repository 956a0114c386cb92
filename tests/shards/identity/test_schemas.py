"""A shard's schema says what it is, and a fault of one touches no other."""

from __future__ import annotations

import asyncio
import subprocess
from contextlib import closing, suppress

import pytest
from redis.exceptions import RedisError

from felixresp.shard_map import even_shards
from felixresp.storage.base import Misplaced
from tests.shards.grow.test_split import ShardHarness, grow, on_map
from tests.shards.nodes import Node, key_in
from tests.shards.test_nodes import create, open_store
from tests.storage.postgresql.proxy import Proxy
from tests.support.postgresql import execute, new_database, path_of, query
from tests.support.waiting import until
from tests.support.wire import Wire

SWAP = """
alter schema {0} rename to spare; alter schema {1} rename to {0};
alter schema spare rename to {1}
"""
TABLES = "cluster", "partition", "node", "frame", "record", "setting"
SHARDS = even_shards(4)


def write_key(url, id_, place=""):
    with closing(ShardHarness(url, id_, place)) as harness:
        harness.keyspace.set_string(0, key_in(id_, 4).encode(), b"v")
        harness.commit()
        harness.finish()


def dump(url, schema):
    words = path_of("pg_dump"), f"--schema={schema}", url
    return subprocess.check_output(words)


def load(url, sql):
    words = path_of("psql"), "-Xq", "-v", "ON_ERROR_STOP=1", url
    subprocess.run(words, input=sql, check=True, stdout=subprocess.DEVNULL)


def running(url):
    """The shards of which a supervisor sees a process."""

    async def survey(table):
        await table.survey()
        for place in table._places.values():
            await (place._reading or asyncio.sleep(0))
        return (await table.survey()).running

    return sorted(id_ for id_, found in on_map(url, survey).items() if found)


@pytest.mark.parametrize(
    ("mistake", "refusal"),
    [
        (SWAP.format("felixresp_1", "felixresp_2"), "has the data of shard 2"),
        ("drop schema felixresp_1 cascade", "is missing or empty"),
        ("truncate " + ",".join(f"felixresp_1.{t}" for t in TABLES), "or empty"),
        ("update felixresp_1.cluster set secret = 'theirs'", "another store"),
        (
            "update felixresp.shard set first_slot = 8000 where id = 1",
            "the map is from",
        ),
    ],
)
def test_a_wrong_schema_is_refused_and_stops_no_other(database, mistake, refusal):
    create(database, 4)
    execute(database, mistake)

    with pytest.raises(Misplaced, match=f"felixresp_1 in .*{refusal}"):
        open_store(database, SHARDS[1])

    assert create(database, 4) == [4]
    with closing(ShardHarness(database, 3)):
        assert running(database) == [3]


@pytest.mark.parametrize(
    ("mistake", "refusal"),
    [
        ("drop schema felixresp cascade", "no tables in felixresp"),
        (SWAP.format("felixresp", "felixresp_1"), "lacks their map"),
    ],
)
def test_a_store_without_its_map_is_not_made_anew(database, mistake, refusal):
    create(database, 2)
    execute(database, mistake)

    with pytest.raises(Misplaced, match=refusal):
        create(database, 1)


@pytest.mark.slow
def test_a_schema_from_before_a_split_is_refused_each_time(database):
    create(database, 2)
    write_key(database, 1)
    old = dump(database, "felixresp_1")
    assert grow(database, 4) == 0
    write_key(database, 1)
    execute(database, "drop schema felixresp_1 cascade")
    load(database, old)

    for _ in range(2):
        with pytest.raises(Misplaced, match="the schema is from before a split"):
            open_store(database, SHARDS[1])
    assert grow(database, 8) == 1


@pytest.mark.slow
def test_old_schemas_get_an_identity_only_in_their_places(database):
    create(database, 4)
    for id_ in (1, 3):  # As release 0.3.0 leaves them.
        write_key(database, id_)
        execute(
            database,
            f"delete from felixresp_{id_}.record where partition = -3;"
            f" insert into felixresp.report values ({id_}, 1, 0, 0, '', 4096)",
        )
    identity = "select value from felixresp_1.record where partition = -3"
    execute(database, SWAP.format("felixresp_1", "felixresp_3"))

    with pytest.raises(Misplaced, match="has keys of other shards"):
        open_store(database, SHARDS[1])

    assert query(database, identity) == []
    execute(database, SWAP.format("felixresp_1", "felixresp_3"))
    open_store(database, SHARDS[1])
    assert query(database, identity) == [(b"1 8192 12287",)]


@pytest.mark.slow
def test_a_copy_of_the_map_reaches_no_shard_of_the_original(postgres, database):
    with new_database(postgres) as second, new_database(postgres) as copy:
        create(database, 1)
        assert grow(database, 2, "--to", second) == 0
        away = even_shards(2)[1]._replace(place=second)
        with closing(ShardHarness(database, 1, second)):
            load(copy, dump(database, "felixresp"))

            assert (running(database), running(copy)) == ([1], [])
            with pytest.raises(Misplaced, match="to be a copy") as refusal:
                open_store(copy, away)
        with pytest.raises(Misplaced, match="name the store's first PostgreSQL"):
            open_store(second)

        execute(second, str(refusal.value).partition("run there: ")[2])
        open_store(copy, away)
        with pytest.raises(Misplaced, match="to be a copy"):
            open_store(database, away)


@pytest.mark.slow
def test_a_copy_of_both_databases_is_a_store_of_its_own(postgres, database):
    with (
        new_database(postgres) as second,
        new_database(postgres) as copy,
        new_database(postgres) as second_copy,
    ):
        create(database, 1)
        assert grow(database, 2, "--to", second) == 0
        write_key(database, 1, second)
        load(copy, dump(database, "felixresp"))
        load(second_copy, dump(second, "felixresp_1"))

        with closing(ShardHarness(copy, 1, second_copy)) as harness:
            assert harness.keyspace.size(0) == 1


@pytest.mark.slow
def test_a_node_starts_while_the_second_postgresql_is_silent(
    postgres, database, tmp_path
):
    def write(shard):
        with suppress(RedisError), Wire(node.port) as wire:
            return wire.call("SET", key_in(shard, 2), 1)
        return None

    with new_database(postgres) as second, Proxy(postgres.port) as proxy:
        create(database, 1)
        assert grow(database, 2, "--to", proxy.url(second)) == 0
        proxy.partitioned = True

        with Node(tmp_path, 2, database) as node:
            until(lambda: write(0))
            assert "shard 1: serving" not in node.log

            proxy.partitioned = False
            until(lambda: write(1))
