"""Which store, shard and slots a shard's schema holds.

The store is known by its secret. The rest is in rows of ``record`` outside partition 0:
they go wherever the data goes. A schema that 0.3.0 made has none until it gets a
primary. map_copies.py keeps more such rows.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from felixresp.engine.keys.keyspace import Keyspace
from felixresp.shard_map import Shard, key_slot
from felixresp.storage.base import Misplaced
from felixresp.storage.postgresql.connection.connecting import schema_of
from felixresp.storage.postgresql.connection.link import Link
from felixresp.storage.postgresql.shards.map_copies import (
    MapUse,
    read_use,
    sign_of_copy,
)

_SAMPLE: Final = 32  # How many keys of each database check_keys() looks at.
_TABLES: Final = ["cluster", "partition", "node", "frame", "record", "setting"]
# The parameter is a text[], a type that asyncpg knows. It would have to look up name[],
# which delays a takeover.
_PRESENT: Final = """
select count(*) from pg_class c join pg_namespace n on n.oid = relnamespace
where nspname = $1 and relname = any($2::text[]::name[])
    and has_schema_privilege(n.oid, 'usage') and has_table_privilege(c.oid, 'select')
"""
_FOUND: Final = """
select (select secret from {0}.cluster), (select epoch from {0}.partition where id = 0),
    (select value from {0}.record where partition = -3 and part = 'shard'),
    (select value from {0}.record where partition = -3 and part = 'map')
"""
_EXPECTED: Final = """
select secret, first_slot, last_slot, epoch, coalesce(place, '') <> '',
    (select pruned from felixresp.report where shard = $1)
from felixresp.cluster left join felixresp.shard on id = $1
"""
_WRITE: Final = """
insert into {0}.record values (-3, $1, '', $2)
on conflict (partition, part, key) do update set value = excluded.value
"""
# A database is identified by its OID and the system identifier. Both survive a failover
# of PostgreSQL, but not a dump and restore.
_DATABASE: Final = """
select oid::text, has_function_privilege('pg_control_system()', 'execute')
from pg_database where datname = current_database()
"""
_SYSTEM: Final = "select system_identifier::text from pg_control_system()"


class ExpectedShard(NamedTuple):
    """What the map says of a shard."""

    shard: int
    secret: str
    slots: range | None  # None while a split is making the shard.
    epoch: int  # The epoch of its last primary.
    # Identifies the map's database; empty unless the shard is in another.
    database: str
    # From its last Report: its number of slots, or 0 if it may have had others' keys.
    pruned: int
    use: MapUse | None  # None unless the shard is in another database.


class StoredIdentity(NamedTuple):
    """What a schema says of itself."""

    slots: range | None  # None if it has no identity yet.
    # Identifies the map's database and the schema's own. Empty if the shard is in the
    # map's database, or has recorded the two already.
    databases: bytes


async def read_expected(map_link: Link, shard: int) -> ExpectedShard:
    """Read what the map says of a shard. Raises one of PG_ERRORS."""
    rows = await map_link.fetch(_EXPECTED, shard)
    for secret, first, last, epoch, is_away, pruned in rows:
        slots = None if first is None else range(first, last + 1)
        database = await _database(map_link) if is_away else ""
        use = await read_use(map_link, shard) if is_away else None
        return ExpectedShard(
            shard, secret, slots, epoch or 0, database, pruned or 0, use
        )
    msg = "the map's tables lack rows, as during a restore"
    raise OSError(msg)


async def check_schema(
    link: Link, expected: ExpectedShard, *, joined: bool = False
) -> StoredIdentity:
    """Check that the schema is the ``expected`` shard's, and return its identity.

    Raises Misplaced, or one of PG_ERRORS. ``expected`` must be read first. A process
    that has already ``joined`` the shard looks for fewer signs of a copied map, so that
    it follows its map through any failover.
    """
    schema = schema_of(expected.shard)
    where = f"the schema {schema} in {link.address.shown}"
    ((present,),) = await link.fetch(_PRESENT, schema, _TABLES)
    rows = await link.fetch(_FOUND.format(schema)) if present == len(_TABLES) else []
    secret, epoch, identity, noted = rows[0] if rows else [None] * 4

    if secret is None or epoch is None:
        msg = (
            f"{where} is missing or empty, or this role may not read it; check that"
            " this is the right PostgreSQL, or restore the schema from a dump"
        )
        raise Misplaced(msg)
    if secret != expected.secret:
        msg = f"{where} belongs to another store; put this store's schema there"
        raise Misplaced(msg)
    slots = _check_slots(where, identity, epoch, expected) if identity else None
    if expected.use is None:
        return StoredIdentity(slots, b"")

    # The shard is in another database than the map, so the map may be a copy.
    map_db, own = expected.database.encode(), (await _database(link)).encode()
    noted_map_db, _, noted_own = (noted or b"").partition(b" ")
    if noted_own == own and noted_map_db != map_db:
        raise _copy_refused(where, "is used with the map in another database", schema)
    # A schema that was restored from a dump has the original's notes, which say nothing
    # about this map.
    is_dump = noted and noted_own != own
    if not (joined or is_dump) and (
        sign := await sign_of_copy(link, schema, expected.use)
    ):
        raise _copy_refused(where, sign, schema)
    return StoredIdentity(slots, b"" if noted_own == own else map_db + b" " + own)


def _copy_refused(where: str, sign: str, schema: str) -> Misplaced:
    return Misplaced(
        f"{where} {sign}, so this node's first PostgreSQL seems to be a copy; point"
        " felixresp.shard.place at a copy of the second one too, or if the original is"
        " this one or is permanently gone, stop its nodes and run there: delete from"
        f" {schema}.record where partition = -3 and part in ('map', 'used')"
    )


def _check_slots(
    where: str, identity: bytes, epoch: int, expected: ExpectedShard
) -> range:
    shard, first, last = map(int, identity.split())
    found, mapped = range(first, last + 1), expected.slots
    if shard != expected.shard:
        msg = (
            f"{where} has the data of shard {shard}; rename it to {schema_of(shard)},"
            f" and put that of shard {expected.shard} here"
        )
        raise Misplaced(msg)

    if mapped is None or mapped == found:
        return found
    is_narrowed = mapped[0] in found and mapped[-1] in found
    # A split has narrowed the slots in the map. The schema is still current if no
    # primary has had a later epoch than it has.
    if is_narrowed and epoch >= expected.epoch:
        return found

    msg = (
        f"{where} has the slots {first}-{last}, and the map gives it"
        f" {mapped[0]}-{mapped[-1]}: the {'schema' if is_narrowed else 'map'} is from"
        " before a split; put the current one back, or restore the whole store"
    )
    raise Misplaced(msg)


def check_keys(keyspace: Keyspace, expected: ExpectedShard, place: str) -> None:
    """For a schema without an identity: raise Misplaced if a sample of its keys has one
    outside the slots that its primary has last reported."""
    if expected.slots is None or not expected.pruned:
        return
    first = expected.slots[0]  # A split leaves a shard its lower half.
    for db in range(len(keyspace.databases)):
        for key in keyspace.scan(db, 0, _SAMPLE)[1]:
            if not first <= key_slot(db, key) < first + expected.pruned:
                msg = (
                    f"the schema {schema_of(expected.shard)} in {place} has keys of"
                    " other shards, so it is another shard's or a copy from before a"
                    " split; put each shard's current schema in its place"
                )
                raise Misplaced(msg)


async def write_identity(link: Link, shard: Shard, databases: bytes = b"") -> None:
    """Record the shard's number and slots in its schema. Raises one of PG_ERRORS."""
    statement = _WRITE.format(schema_of(shard.id))
    await link.execute(statement, "shard", b"%d %d %d" % shard[:3])
    if databases:
        await link.execute(statement, "map", databases)


async def _database(link: Link) -> str:
    ((oid, may_ask),) = await link.fetch(_DATABASE)
    return f"{(await link.fetch(_SYSTEM))[0][0] if may_ask else ''}/{oid}"
