"""Nodes on a copy of the first PostgreSQL stay out of the shards in the second."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack, suppress

import pytest
from redis.exceptions import RedisError

from felixresp.shard_map import even_shards
from felixresp.shards.placement import map_of
from felixresp.storage.base import Misplaced
from felixresp.storage.postgresql.connection.connecting import Address
from felixresp.storage.postgresql.shards import map_copies, shard_table
from felixresp.storage.postgresql.shards.map_copies import note_use
from tests.shards.grow.test_split import grow, on_map
from tests.shards.nodes import Node, key_in, owners
from tests.shards.test_nodes import create, open_store
from tests.support.postgresql import Postgres, execute, new_database, query
from tests.support.waiting import until
from tests.support.wire import Wire

pytestmark = pytest.mark.slow
SECOND = "select count(*), max(epoch) from felixresp_1.node, felixresp_1.partition"
USED = "where part = 'used by'"
MACHINE = """
insert into felixresp.machine (host, port, seen)
values ('127.0.0.2', 7000, now() + interval '{}')
"""
PROCESS = """
insert into {0}.node
values ('live', '127.0.0.2', {1}, {1}, 0, 1, now() + interval '{2}')
"""


def ask(node, *words):
    def once():
        with suppress(RedisError), Wire(node.port) as wire:
            return [wire.call(*words)]
        return None

    return until(once)[0]


def test_a_promoted_standby_goes_on_and_a_copy_is_refused(database, tmp_path):
    """Both are physical copies on a new timeline."""
    key = key_in(1, 2)
    with ExitStack() as stack:
        first = stack.enter_context(Postgres())
        standby, copy = (stack.enter_context(first.standby(name)) for name in "ab")
        hosts = f"127.0.0.1:{first.port},127.0.0.1:{standby.port}"
        url = f"postgresql://postgres@{hosts}/postgres?target_session_attrs=read-write"
        create(url, 1)
        assert grow(url, 2, "--to", database) == 0
        live = stack.enter_context(Node(tmp_path, 2, url))
        ask(live, "SET", key, "live")
        before = query(database, SECOND)
        sent = query(first.url, "select pg_current_wal_lsn()::text")[0][0]
        until(
            lambda: query(
                copy.url, f"select where pg_last_wal_replay_lsn() >= '{sent}'"
            )
        )
        copy.promote()

        with Node(tmp_path, 2, copy.url) as staging:
            assert query(database, SECOND) == before
            assert "run there: delete from" in staging.log

        live.kill()  # With the machine of the first PostgreSQL.
        first.stop()
        standby.promote()
        live.start()
        assert ask(live, "GET", key) == b"live"


def test_each_sign_of_a_copy_is_enough(postgres, database, monkeypatch):
    monkeypatch.setattr(map_copies, "_RECONNECT_S", 0)

    def note():
        address = Address(database)
        asyncio.run(note_use(address.of_shard(0), address.of_shard(1, second)))

    def as_if_restarted():
        other_server = "update felixresp_1.record set value = value || 'x'"
        execute(second, f"{other_server} where part = 'used'")

    def refusal(url=database):
        with pytest.raises(Misplaced, match="seems to be a copy") as refused:
            open_store(url, away)
        return str(refused.value)

    def renamed(url):
        return url.replace("127.0.0.1", f"127.0.0.1:{postgres.port},127.0.0.1")

    with new_database(postgres) as second:
        create(database, 1)
        assert grow(database, 2, "--to", second) == 0
        away = even_shards(2)[1]._replace(place=second)
        open_store(renamed(database), away)  # The same server under another name.
        as_if_restarted()
        assert "is used with the map in postgresql://127.0.0.1:" in refusal(
            renamed(database)
        )

        execute(
            database, f"create table older as select * from felixresp.record {USED}"
        )
        note()
        as_if_restarted()
        open_store(database, away)
        execute(
            database,
            f"update felixresp.record set value = (select value from older) {USED}",
        )
        assert "a newer map" in refusal()
        open_store(
            database, away._replace(place=renamed(second))
        )  # As for a copy of both.

        execute(second, refusal().partition("run there: ")[2])
        execute(second, PROCESS.format("felixresp_1", 7001, "+1 min"))  # Of 0.3.0.
        assert "in use at 127.0.0.2:7001" in refusal()

        async def reconnects_late(*arguments):
            monkeypatch.setattr(map_copies, "_foreign_process", stranger)
            found = await stranger(*arguments)
            await asyncio.to_thread(execute, database, MACHINE.format("+1 min"))
            return found

        stranger = (
            map_copies._foreign_process
        )  # As after a restart of the first PostgreSQL.
        monkeypatch.setattr(map_copies, "_foreign_process", reconnects_late)
        open_store(database, away)

        # A tool has one survey, so it waits for the second PostgreSQL.
        execute(second, "update felixresp_1.partition set node = 'live'")
        monkeypatch.setattr(shard_table, "_OTHER_PLACE_S", 0)
        assert owners(database) == [0, 7001]


def test_a_node_on_a_fresh_copy_sends_no_client_to_the_original(database):
    async def first_map(table):
        here = await table.renew("127.0.0.3", 7000, alive=True)
        return map_of(await table.survey(), here)

    create(database, 2)
    execute(
        database,
        f"{MACHINE.format('-2 s')}; {PROCESS.format('felixresp', 7000, '-2 s')};"
        " update felixresp.partition set node = 'live'",
    )

    shards = on_map(database, first_map).shards

    assert {process.host for row in shards for process in row.processes} == {
        "127.0.0.3"
    }
