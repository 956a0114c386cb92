"""The tables and their format.

The tables of the data begin with a column ``partition``, which is 0 for the data.
Statements name no schema: each connection's search_path has that of its shard.
"""

from __future__ import annotations

from secrets import token_hex

from felixresp.storage.base import Misplaced, Sharded, StoreError
from felixresp.storage.formats import records
from felixresp.storage.formats.frames import refuse_unknown
from felixresp.storage.postgresql.connection.connecting import ALREADY_CREATED, Denied
from felixresp.storage.postgresql.connection.link import Link

FORMAT = 2
SHARDED_FORMAT = 3  # The same tables, in a store of several shards.
_EXISTS = """
select to_regnamespace($1) is not null, to_regclass('cluster') is not null
"""
_OTHER_SHARD = """
select nspname from pg_class c join pg_namespace n on n.oid = relnamespace
where relname = 'partition' and nspname ~ '^felixresp_[0-9]+$' order by 1 limit 1
"""
# No compression, and no TOAST for a row that fits into a page.
_TABLES = """
create table cluster (format int not null, secret text primary key);
create table partition (
    id int primary key, epoch bigint not null, node text, seq bigint not null,
    stopped_cleanly bool not null);
create table node (
    id text primary key, host text not null, port int not null,
    redirect_port int not null, sentinel_port int not null,
    beat bigint not null, seen timestamptz not null,
    leaving bool not null default false, ready bool not null default false,
    keep_from bigint not null default 0);
create table frame (
    partition int, seq bigint, data bytea not null, primary key (partition, seq))
    with (toast_tuple_target = 8160);
create table record (
    partition int, part text, key bytea, value bytea not null,
    primary key (partition, part, key))
    with (toast_tuple_target = 8160);
create table setting (
    number bigint not null, name bytea primary key, started bytea, value bytea);
alter table frame alter data set storage external;
alter table record alter value set storage external;
insert into partition values (0, 0, null, 0, true);
"""
# A restore creates the primary keys last, so they show that all rows are there.
_IDENTITY = """
select format, secret,
    (select substring(value for 1) from record
     where partition = 0 and part = 'state' and key = 'state'),
    (select bool_and(to_regclass(name || '_pkey') is not null)
     from unnest(array['partition', 'node', 'frame', 'record', 'setting']) as name),
    (select pg_has_role(relowner, 'usage') from pg_class
     where oid = to_regclass('partition'))
from cluster
"""
_LACKS_REPLICA_IDENTITY = """
select 1 from pg_class
where oid = to_regclass('cluster') and relreplident = 'd'
    and to_regclass('cluster_pkey') is null and exists(
        select from pg_publication_tables join pg_publication using (pubname)
        where pubupdate and schemaname = current_schema() and tablename = 'cluster')
"""
_IS_OUTDATED = f"select 1 from cluster where format < {FORMAT}"
_RAISE_FORMAT = f"update cluster set format = {FORMAT} where format < {FORMAT}"
# A running standby of format 1 never reads the format again. Its takeover needs the
# column ``clean``, so the rename makes it fail from now on. The lock timeout is long
# enough for an autovacuum to give up its lock.
_UPGRADE = """
set local lock_timeout = '1500ms';
alter table partition rename clean to stopped_cleanly;
alter table node add keep_from bigint not null default 0
"""


class Incomplete(OSError):
    """The tables are not complete yet. It is retried like a failed connection."""


async def make_tables(link: Link) -> None:
    """Create the tables, unless they exist or another server creates them first."""
    ((has_schema, has_tables),) = await link.fetch(_EXISTS, link.address.schema)
    if not has_tables:
        for (other,) in await link.fetch(_OTHER_SHARD):
            if (await link.fetch(_EXISTS, link.address.schema))[0][1]:
                return  # Another node has just made them all.
            msg = (
                f"{link.address.shown} has the schema {other} of a shard, but no tables"
                " in felixresp, where the map is; restore that schema, or name the"
                " store's first PostgreSQL"
            )
            raise Misplaced(msg)

        # Even "if not exists" needs the right to create schemas.
        schema = "" if has_schema else f"create schema {link.address.schema};"
        try:
            await link.execute(schema + tables_sql(FORMAT, token_hex(16)))
        except ALREADY_CREATED:
            if not (await link.fetch(_EXISTS, link.address.schema))[0][1]:
                raise


def tables_sql(format_: int, secret: str) -> str:
    """The statements that create a shard's tables, in the search_path."""
    return f"{_TABLES}insert into cluster values ({format_}, '{secret}');"


async def read_secret(link: Link) -> str:
    """Return the secret that the servers of this store share. Raises StoreError for
    data that this release cannot read, and Incomplete during a restore."""
    for format_, secret, version, complete, is_owner in await link.fetch(_IDENTITY):
        refuse_unknown(format_, SHARDED_FORMAT, "the tables in PostgreSQL")
        if format_ == SHARDED_FORMAT and link.address.shard is None:
            raise Sharded(link.address.shown)
        if version:
            records.require_known(version[0], "the checkpoint in PostgreSQL")

        if complete and format_ < FORMAT and not is_owner:
            msg = (
                "the tables in PostgreSQL need an upgrade, which only their owner may"
                " make: connect as that role, or make this role the owner"
            )
            raise StoreError(msg)
        if complete:
            return str(secret)

    msg = "the tables lack rows or primary keys, as during a restore"
    raise Incomplete(msg)


async def is_outdated(link: Link) -> bool:
    """Whether the tables still have the format of an earlier release."""
    return bool(await link.fetch(_IS_OUTDATED))


async def allow_format_update(link: Link) -> None:
    """Make sure that the table ``cluster`` can be updated. Raises StoreError.

    Before 0.6.0 it got no primary key, and PostgreSQL refuses to update such a table if
    it is in a publication.
    """
    if await link.fetch(_LACKS_REPLICA_IDENTITY):
        alter = f"alter table {link.address.schema}.cluster replica identity full"
        try:
            await link.execute(f"set local lock_timeout = '1500ms'; {alter}")
        except Denied as denial:
            msg = (
                f"a table in {link.address.shown} is in a publication, and has no"
                f" primary key; as its owner, run: {alter}"
            )
            raise StoreError(msg) from denial


async def begin_upgrade(link: Link) -> None:
    """Raise the format in a transaction, which the caller ends."""
    await allow_format_update(link)
    await link.execute("begin")
    # No row is updated if another server has upgraded the tables meanwhile.
    if await link.execute(_RAISE_FORMAT) == "UPDATE 1":
        await link.execute(_UPGRADE)
