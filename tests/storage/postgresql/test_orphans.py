"""A frozen process keeps no lock for good, even if its sessions name no server."""

import asyncio
from contextlib import asynccontextmanager, closing

import asyncpg
import pytest

from felixresp.storage.postgresql.connection import link as link_module
from felixresp.storage.postgresql.connection.connecting import Address
from felixresp.storage.postgresql.connection.link import Links
from felixresp.storage.postgresql.schema import make_tables
from felixresp.storage.postgresql.shards.shard_table import ShardTable
from tests.storage.postgresql.harness import on_link
from tests.storage.postgresql.test_failover import Server, until
from tests.support.postgresql import ALONE, execute
from tests.support.waiting import WAIT_S

OLD_SERVER, SUPERVISOR, GROW = "felixresp", "felixresp-shards", "felixresp-grow"
TO_FORMAT_1 = """
update felixresp.cluster set format = 1;
alter table felixresp.partition rename stopped_cleanly to clean;
alter table felixresp.node drop keep_from
"""


@pytest.fixture
def url(database, monkeypatch):
    monkeypatch.setattr("felixresp.storage.postgresql.failover._BEAT_S", 0.02)
    monkeypatch.setattr("felixresp.storage.postgresql.failover._ORPHAN_S", 0)
    monkeypatch.setattr(link_module, "IDLE_TRANSACTION_S", 0)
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


@pytest.mark.slow
@pytest.mark.parametrize("in_statement", [False, True])
def test_a_frozen_server_of_format_1_does_not_block_the_upgrade(url, in_statement):
    execute(url, TO_FORMAT_1)

    async def run():
        async with frozen(url, OLD_SERVER, "table node", in_statement=in_statement):
            return await Server(url, "a", 1).owns

    assert asyncio.run(run()).epoch == 1


def test_the_primary_ends_the_checkpoint_of_a_frozen_server_of_format_1(url):
    async def run():
        await Server(url, "a", 1).owns
        checkpoint = frozen(url, OLD_SERVER, "delete from record", in_statement=False)
        async with checkpoint as session:
            await until(session.is_closed)

    asyncio.run(run())


def test_a_frozen_grow_does_not_block_a_takeover(url):
    async def run():
        async with frozen(url, GROW, "select from partition for update"):
            return await Server(url, "a", 1).owns

    assert asyncio.run(run()).epoch == 1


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
        pytest.param((GROW, "table record", False), True, 0, id="snapshot"),
        pytest.param((GROW, "delete from frame", True), True, 0, id="large frame"),
    ],
)
def test_sessions_that_may_be_at_work_are_left_alone(
    url, monkeypatch, client, as_primary, limit_s
):
    name, statement, in_statement = client
    monkeypatch.setattr(link_module, "IDLE_TRANSACTION_S", limit_s)

    async def run():
        links = Links(Address(url), "a")
        async with frozen(url, name, statement, in_statement=in_statement) as session:
            with links.temporary(WAIT_S) as link:
                await links.terminate_orphans(link, limit_s, as_primary=as_primary)
            return await session.fetchval("select 7")

    assert asyncio.run(run()) == 7


def test_a_supervisor_that_lost_a_connection_ends_no_session_of_another(url):
    """Theirs all have one name."""

    async def run():
        own, other = Links(Address(url)), Links(Address(url))
        with own.temporary(WAIT_S) as link, other.temporary(WAIT_S) as others_link:
            await others_link.execute("select 1")
            with pytest.raises(asyncpg.DivisionByZeroError):
                await link.execute("select 1 / 0")
            await own.terminate_orphans(link, 0)
            return await others_link.fetch("select 7")

    assert asyncio.run(run()) == [(7,)]
