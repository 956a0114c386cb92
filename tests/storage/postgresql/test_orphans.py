"""A frozen process keeps no lock for good in PostgreSQL."""

import asyncio
from contextlib import asynccontextmanager, closing

import asyncpg
import pytest

from felixresp.storage.postgresql.connection import orphans
from felixresp.storage.postgresql.connection.connecting import Address
from felixresp.storage.postgresql.connection.link import Links
from felixresp.storage.postgresql.schema import make_tables
from felixresp.storage.postgresql.shards.shard_table import ShardTable
from tests.storage.postgresql.harness import on_link
from tests.storage.postgresql.test_failover import Server, until
from tests.support.postgresql import ALONE, execute
from tests.support.waiting import WAIT_S

SERVER, OLD_SERVER = "felixresp b 1", "felixresp"
SUPERVISOR, GROW = "felixresp-shards", "felixresp-grow"
TO_FORMAT_1 = """
update felixresp.cluster set format = 1;
alter table felixresp.partition rename stopped_cleanly to clean;
alter table felixresp.node drop keep_from
"""


@pytest.fixture
def url(database, monkeypatch):
    monkeypatch.setattr("felixresp.storage.postgresql.failover._BEAT_S", 0.02)
    monkeypatch.setattr("felixresp.storage.postgresql.failover._ORPHAN_S", 0)
    monkeypatch.setattr(orphans, "BLOCKING_S", 0)
    on_link(database, make_tables)
    return database


@asynccontextmanager
async def frozen(url, name, statement, *, in_statement=True):
    """A session that has run the statement in a transaction, and sends no more."""
    settings = {"application_name": name, "search_path": "felixresp"}
    connection = await asyncpg.connect(url, server_settings=settings)
    try:
        await connection.execute(f"begin; {statement}")
        if in_statement:
            await connection.prepare("select 1")  # Sends no Sync.
        yield connection
    finally:
        connection.terminate()


async def takes_over(url):
    server = Server(url, "a", 1)
    takeover = await server.owns
    return await server.ownership.is_current(takeover.epoch)


@pytest.mark.slow
@pytest.mark.parametrize("in_statement", [False, True])
def test_a_frozen_server_of_format_1_does_not_block_the_upgrade(url, in_statement):
    execute(url, TO_FORMAT_1)

    async def run():
        async with frozen(url, OLD_SERVER, "table node", in_statement=in_statement):
            return await takes_over(url)

    assert asyncio.run(run())


def test_the_primary_ends_the_checkpoint_of_a_frozen_server_of_format_1(url):
    async def run():
        await Server(url, "a", 1).owns
        checkpoint = frozen(url, OLD_SERVER, "delete from record", in_statement=False)
        async with checkpoint as session:
            await until(session.is_closed)

    asyncio.run(run())


@pytest.mark.parametrize(
    ("name", "statement"),
    [
        (GROW, "select from partition for update"),
        (SUPERVISOR, "lock table node in share row exclusive mode"),
        (SERVER, "lock table partition, node"),  # As the upgrade does.
    ],
)
def test_a_process_that_froze_in_a_statement_blocks_no_takeover(url, name, statement):
    async def run():
        async with frozen(url, name, statement):
            return await takes_over(url)

    assert asyncio.run(run())


def test_a_frozen_grow_loses_its_advisory_locks_in_the_end(url, monkeypatch):
    async def run():
        await Server(url, "a", 1).owns
        async with frozen(url, GROW, "select pg_advisory_lock(1)") as session:
            monkeypatch.setattr(orphans, "SENDING_S", 0)
            await until(session.is_closed)

    asyncio.run(run())


def test_a_frozen_supervisor_does_not_block_the_first_start_of_another(url):
    lock = "lock table node in share row exclusive mode"

    async def run():
        async with frozen(url, SUPERVISOR, lock), asyncio.timeout(WAIT_S):
            with closing(ShardTable(Address(url, ALONE))) as table:
                await table.create(2)
                return await table.survey()

    assert len(asyncio.run(run()).shards) == 2


@pytest.mark.parametrize(
    ("client", "as_primary", "limit_s"),
    [
        pytest.param(("pg_dump", "table node", True), True, 0, id="another program"),
        pytest.param((OLD_SERVER, "table pg_class", True), True, 0, id="other tables"),
        pytest.param((OLD_SERVER, "table record", True), False, 0, id="old primary"),
        pytest.param((OLD_SERVER, "table node", True), True, 3600, id="old standby"),
        pytest.param((SUPERVISOR, "table node", True), True, 3600, id="supervisor"),
        pytest.param((GROW, "table partition", False), True, 0, id="snapshot"),
        pytest.param((GROW, "delete from frame", True), True, 0, id="large frame"),
        pytest.param(
            ("felixresp a 9", "update partition set seq = 1", True),
            True,
            0,
            id="large commit",
        ),
    ],
)
def test_sessions_that_may_be_at_work_are_left_alone(
    url, monkeypatch, client, as_primary, limit_s
):
    name, statement, in_statement = client
    monkeypatch.setattr(orphans, "BLOCKING_S", limit_s)

    async def run():
        links = Links(Address(url), "a")
        async with frozen(url, name, statement, in_statement=in_statement) as session:
            with links.temporary(WAIT_S) as link:
                await links.terminate_orphans(link, limit_s, as_primary=as_primary)
            return await session.fetchval("select 7")

    assert asyncio.run(run()) == 7
