"""A shard's checks of keys: CROSSSLOT for several slots, MOVED for another shard's.

The rules go by slot, not by shard, so that a program that works today also works after
the next split. The only shard of a store refuses nothing that it would serve without
--shards, but counts the requests that break a rule.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from felixresp.commands.args import short_number
from felixresp.commands.command import Command
from felixresp.commands.context import Client, Context
from felixresp.commands.error_texts import CROSS_SLOT, CommandError, escaped, moved
from felixresp.commands.ports import PortKind, own_host
from felixresp.shard_map import DATABASE_SLOTS, OwnShard, key_slot

NO_SLOT: Final = -1
_SEVERAL: Final = -2
_CLUSTER: Final = PortKind.CLUSTER
# A router splits these by shard, so its requests may mix the slots of one.
_SPLIT: Final = frozenset(b"xread xreadgroup del unlink exists touch mget".split())
_OTHER_SLOT_IN_SCRIPT: Final = (
    b"ERR Script attempted to access keys that do not hash to the same slot"
)
_FOREIGN_KEY_IN_SCRIPT: Final = (
    b"ERR Script attempted to access a non local key in a cluster node"
)
_LOGGED_MAX: Final = 32  # Commands that the only shard names in the log.


def check_slots(
    ctx: Context, shard: OwnShard, command: Command, request: Sequence[bytes]
) -> None:
    """Raise CROSSSLOT or MOVED for a client's request."""
    client = ctx.client
    db = client.db if client.queued is None else _queued_db(client, command, request)
    if command.name == b"exec":
        slot = _transaction_slot(client)
    elif command.keys is None or (
        command.immediate  # WATCH inside MULTI has an error of its own.
        and client.queued is not None
        and client.port_kind is not _CLUSTER
    ):
        return
    else:
        slot = _merge(NO_SLOT, db, command, request)
    if slot == _SEVERAL:
        if client.port_kind is _CLUSTER:
            raise CommandError(CROSS_SLOT)
        if client.queued is not None or command.name not in _SPLIT:
            break_rule(ctx, shard, command.name, CROSS_SLOT)
        elif command.keys is not None:
            for key in command.keys.find(request):
                _check_owner(ctx, shard, command, key_slot(db, key))
    elif slot != NO_SLOT:
        _check_owner(ctx, shard, command, slot)


def check_call(
    ctx: Context, shard: OwnShard, slot: int, command: Command, request: Sequence[bytes]
) -> int:
    """Check a script's call against ``slot``, that of its keys so far, and return their
    slot now. Raises CommandError."""
    merged = _merge(slot, ctx.client.db, command, request)
    if merged == _SEVERAL:
        break_rule(ctx, shard, b"a script's " + command.name, _OTHER_SLOT_IN_SCRIPT)
        return slot
    if merged != NO_SLOT and not shard.has(merged):
        raise CommandError(_FOREIGN_KEY_IN_SCRIPT)
    return merged


def declared_slot(ctx: Context, request: Sequence[bytes]) -> int:
    """The slot of the first key that a valid EVAL or FCALL names."""
    has_keys = short_number(request[2]) > 0
    return key_slot(ctx.client.db, request[3]) if has_keys else NO_SLOT


def break_rule(ctx: Context, shard: OwnShard, name: bytes, error: bytes) -> None:
    """Raise the error, unless this is the only shard."""
    if not shard.alone:
        raise CommandError(error)
    shard.cross_slot_requests += 1
    if name not in shard.logged and len(shard.logged) < _LOGGED_MAX:
        shard.logged.add(name)
        ctx.keyspace.ledger.notices.append(
            f"with several shards, {name.decode()} from"
            f" {escaped(ctx.client.address).decode()} would fail: {error.decode()}"
        )


def refuse_other_database(ctx: Context, name: bytes) -> None:
    """Refuse a command that joins two databases, which may lie on different shards."""
    shard = ctx.client.shard
    if shard is not None:
        error = b"ERR %b across databases is not allowed with shards" % name
        break_rule(ctx, shard, name.lower(), error)


def _merge(slot: int, db: int, command: Command, request: Sequence[bytes]) -> int:
    """Return the slot that ``slot`` and the request's keys share, or _SEVERAL."""
    keys = command.keys
    if keys is None or command.name == b"sunsubscribe" or (db and keys.are_channels):
        return slot
    for key in keys.find(request):
        slot = _with(slot, key_slot(db, key))
    return slot


def _with(slot: int, other: int) -> int:
    return other if slot in (NO_SLOT, other) else _SEVERAL


def _queued_db(client: Client, command: Command, request: Sequence[bytes]) -> int:
    """The database in which a request that is being queued will run."""
    if not client.queued:
        client.queued_db = client.db
    client.queued_db = _selected(client, client.queued_db, command, request)
    return client.queued_db


def _selected(
    client: Client, db: int, command: Command, request: Sequence[bytes]
) -> int:
    """The database after this request. A SELECT that will fail changes nothing."""
    if command.name != b"select" or client.port_kind is _CLUSTER:
        return db
    number = short_number(request[1])
    is_valid = 0 <= number < len(DATABASE_SLOTS) and request[1] == b"%d" % number
    return number if is_valid else db


def _transaction_slot(client: Client) -> int:
    """The slot of the queued and the watched keys. A transaction that has failed
    already has none."""
    slot, db = NO_SLOT, client.db
    if client.queued and not client.queue_failed:
        for command, request in client.queued:
            db = _selected(client, db, command, request)
            slot = _merge(slot, db, command, request)
        if client.port_kind is not _CLUSTER:
            for watched_db, key in client.watched:
                slot = _with(slot, key_slot(watched_db, key))
    return slot


def _check_owner(ctx: Context, shard: OwnShard, command: Command, slot: int) -> None:
    client = ctx.client
    if not shard.has(slot):
        for process in shard.map.shard_at(slot).processes:
            if shard.map.slot_ids[slot] != shard.id:  # Or the map lags behind a split.
                host = process.host.encode()
                host = host or own_host(ctx.settings, client.local_address)
                raise moved(slot, host, process.port)
        msg = b"CLUSTERDOWN Hash slot not served"
        raise CommandError(msg)
    if client.redirected and not (
        (client.reads_anywhere and not command.writes)
        or (command.keys is not None and command.keys.are_channels)
    ):
        host = own_host(ctx.settings, client.local_address)
        raise moved(slot, host, ctx.settings.redirect_port)
