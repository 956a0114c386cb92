"""The tables and their format.

Every table of the data has the partition first. There is one, number 0.
"""

from __future__ import annotations

from secrets import token_hex

from felixresp.storage.formats import records
from felixresp.storage.formats.frames import refuse_unknown
from felixresp.storage.postgresql.link import Link

FORMAT = 1
_EXISTS = """
select to_regnamespace('felixresp') is not null,
    to_regclass('felixresp.cluster') is not null
"""
# No compression, and no TOAST for a row that fits into a page.
_TABLES = """
create table felixresp.cluster (format int not null, secret text not null);
create table felixresp.partition (
    id int primary key, epoch bigint not null, node text, seq bigint not null,
    clean bool not null);
create table felixresp.node (
    id text primary key, host text not null, port int not null,
    redirect_port int not null, sentinel_port int not null,
    beat bigint not null, seen timestamptz not null,
    leaving bool not null default false, ready bool not null default false);
create table felixresp.frame (
    partition int, seq bigint, data bytea not null, primary key (partition, seq))
    with (toast_tuple_target = 8160);
create table felixresp.record (
    partition int, part text, key bytea, value bytea not null,
    primary key (partition, part, key))
    with (toast_tuple_target = 8160);
create table felixresp.setting (
    number bigint not null, name bytea primary key, started bytea, value bytea);
alter table felixresp.frame alter data set storage external;
alter table felixresp.record alter value set storage external;
insert into felixresp.partition values (0, 0, null, 0, true);
"""
# A restore creates the primary keys last, when all rows are there.
_IDENTITY = """
select format, secret,
    (select substring(value for 1) from felixresp.record
     where partition = 0 and part = 'state' and key = 'state'),
    (select bool_and(to_regclass('felixresp.' || name || '_pkey') is not null)
     from unnest(array['partition', 'node', 'frame', 'record', 'setting']) as name)
from felixresp.cluster
"""


class Incomplete(OSError):
    """Retried like a failed connection."""


async def make_tables(link: Link) -> None:
    """Unless they exist. Of servers that start together all but one fail, and retry."""
    ((has_schema, has_tables),) = await link.fetch(_EXISTS)
    if not has_tables:
        # Even "if not exists" needs the right to create schemas.
        schema = "" if has_schema else "create schema felixresp;"
        row = f"insert into felixresp.cluster values ({FORMAT}, '{token_hex(16)}')"
        await link.execute(schema + _TABLES + row)


async def read_secret(link: Link) -> str:
    """What only the servers of this store know. Raises StoreError for data that this
    release cannot read, and Incomplete during a restore."""
    for format_, secret, version, complete in await link.fetch(_IDENTITY):
        refuse_unknown(format_, FORMAT, "the tables in PostgreSQL")
        if version and not records.is_known(version[0]):
            where = "the checkpoint in PostgreSQL"
            refuse_unknown(version[0], records.RECORD_VERSION, where)
        if complete:
            return str(secret)
    msg = "the tables lack rows or primary keys, as during a restore"
    raise Incomplete(msg)
