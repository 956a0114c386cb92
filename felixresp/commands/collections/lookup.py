"""Find or create the collection that a request names, in the client's database."""

from __future__ import annotations

from felixresp.commands.context import Context
from felixresp.engine.changes import OVERWRITTEN
from felixresp.engine.collections.collection import Collection
from felixresp.engine.errors import WrongType


def to_write[C: Collection](ctx: Context, key: bytes, cls: type[C]) -> C | None:
    """Return the collection and update its access time. Raises WrongType."""
    value = ctx.keyspace.use(ctx.client.db, key)
    if value is not None and type(value) is not cls:
        raise WrongType
    return value


def to_read[C: Collection](ctx: Context, key: bytes, cls: type[C]) -> C | None:
    """Like to_write(), and count a hit or a miss."""
    keyspace = ctx.keyspace
    value = keyspace.count_read(keyspace.use(ctx.client.db, key))
    if value is not None and type(value) is not cls:
        raise WrongType
    return value


def create[C: Collection](ctx: Context, key: bytes, cls: type[C]) -> C:
    """Create an empty collection under a key that does not exist. The caller must fill
    it at once, by an edit."""
    keyspace = ctx.keyspace
    ledger = keyspace.ledger
    value = cls(ledger, ledger.number(), ctx.client.db, key)
    keyspace.add(value)
    return value


def store(
    ctx: Context,
    key: bytes,
    cls: type[Collection],
    op: int,
    words: list[bytes],
    event: bytes,
) -> int:
    """Replace the key's value by a new collection that one edit fills, and return its
    length. If ``words`` is empty, only delete the key."""
    keyspace = ctx.keyspace
    old = keyspace.get(ctx.client.db, key)
    if old is not None:
        keyspace.drop(old, OVERWRITTEN if words else b"del")
    if not words:
        return 0
    value = create(ctx, key, cls)
    keyspace.edit(value, op, words, event)
    return value.length()
