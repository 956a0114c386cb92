"""Check a request's keys: CROSSSLOT if in several slots, MOVED if on another shard.

The rules go by slot, not by shard, so that a program that works today also works after
the next split. The only shard of a store refuses nothing that it would serve without
--shards. It only counts and logs the requests that break a rule of this file or of
spread.py, to show what would fail with more shards.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from felixresp.commands.command import Command
from felixresp.commands.context import Client, Context
from felixresp.commands.error_texts import CROSS_SLOT, CommandError, escaped, moved
from felixresp.commands.ports import PortKind, own_host
from felixresp.commands.sharding import spread
from felixresp.engine.numbers import short_number
from felixresp.shard_map import DATABASE_SLOTS, OwnShard, key_slot

NO_SLOT: Final = -1
_SEVERAL: Final = -2
_CLUSTER: Final = PortKind.CLUSTER
# A router splits these commands into one request for each shard. So the keys of such a
# request may be in several slots, as long as this shard has them all.
_SPLIT_BY_ROUTER: Final = frozenset(
    b"xread xreadgroup del unlink exists touch mget ssubscribe".split()
)
_OTHER_SLOT_IN_SCRIPT: Final = (
    b"ERR Script attempted to access keys that do not hash to the same slot"
)
_FOREIGN_KEY_IN_SCRIPT: Final = (
    b"ERR Script attempted to access a non local key in a cluster node"
)
_UNDECLARED: Final = (
    b"a script that declares no key may run on a shard that lacks those it uses"
)
_PARTIAL: Final = b"in a transaction or a script it covers only one shard"
_OTHER_DATABASE: Final = b"the client that REDIRECT names is in another database"
_LOGGED_MAX: Final = 32  # How many different commands count() logs.


def check_slots(
    ctx: Context, shard: OwnShard, command: Command, request: Sequence[bytes]
) -> None:
    """Raise CROSSSLOT or MOVED for a client's request."""
    client = ctx.client
    db = client.db if client.queued is None else _queued_db(client, command, request)

    # The only shard of a store counts what would fail with several shards.
    only_counts = shard.has_all_slots and client.port_kind is not _CLUSTER
    if only_counts and (client.queued is not None or command.keys is None):
        _count_router_refusal(ctx, shard, command, request)

    # Find the slot that all keys share.
    if command.name == b"exec":
        slot = client.exec_slot = _transaction_slot(client)
    elif command.keys is None or (
        command.immediate  # WATCH inside MULTI fails anyway, with its own error.
        and client.queued is not None
        and client.port_kind is not _CLUSTER
    ):
        return
    else:
        slot = _merge_keys(NO_SLOT, db, command, request)
        if only_counts and command.name == b"watch":
            slot = _merge_watched(slot, client)

    if slot == _SEVERAL:
        if client.port_kind is _CLUSTER:
            raise CommandError(CROSS_SLOT)
        if client.queued is not None or command.name not in _SPLIT_BY_ROUTER:
            break_rule(ctx, shard, command.name, CROSS_SLOT)
        elif command.keys is not None:
            for key in command.keys.find(request):
                _check_owner(ctx, shard, command, key_slot(db, key))
    elif slot != NO_SLOT:
        _check_owner(ctx, shard, command, slot)


def _count_router_refusal(
    ctx: Context, shard: OwnShard, command: Command, request: Sequence[bytes]
) -> None:
    """Count the request if a router with several shards would refuse it, or would run
    it on only one shard when it concerns all."""
    client, name = ctx.client, command.name
    in_multi = client.queued is not None
    error = spread.refusal(
        client.db,
        name,
        request,
        in_multi=in_multi,
        tracks=client.tracking is not None,
        monitors=client.id in ctx.server.monitors,
    )

    if not error and in_multi:
        if spread.is_partial(client.db, name):
            error = _PARTIAL
        elif name == b"discard" and _transaction_slot(client) == _SEVERAL:
            error = CROSS_SLOT

    if error:
        count(ctx, shard, name, error)


class ScriptSlots:
    """Checks the hash slots of the commands that one run of a script calls."""

    def __init__(self, ctx: Context, shard: OwnShard, request: Sequence[bytes]) -> None:
        """``request`` is a valid EVAL or FCALL."""
        client = ctx.client
        self._ctx = ctx
        self._shard = shard

        # The slot of the keys that the script has declared or used so far.
        self._slot = NO_SLOT
        if short_number(request[2]) > 0:
            self._slot = key_slot(client.db, request[3])

        # The slot that decides on which shard the script runs. With NO_SLOT, it could
        # have been sent to any shard.
        self._home_slot = self._slot
        if self._home_slot == NO_SLOT and ctx.in_multi:
            self._home_slot = client.exec_slot
        if self._home_slot == NO_SLOT and client.db:
            self._home_slot = DATABASE_SLOTS[client.db]

    def check(self, command: Command, request: Sequence[bytes]) -> None:
        """Raise CommandError if the call leaves the script's slot, or this shard."""
        ctx, shard = self._ctx, self._shard
        if command.keys is None:
            slot = self._keyless_slot(command.name, request)
            if slot == NO_SLOT:
                return
            slot = _merge_slot(self._slot, slot)
        else:
            slot = _merge_keys(self._slot, ctx.client.db, command, request)

        if slot == _SEVERAL:
            break_rule(ctx, shard, b"a script's " + command.name, _OTHER_SLOT_IN_SCRIPT)
            return
        if slot not in (NO_SLOT, self._home_slot):
            if not shard.has(slot):
                raise CommandError(_FOREIGN_KEY_IN_SCRIPT)
            count(ctx, shard, b"a script's " + command.name, _UNDECLARED)
        self._slot = slot

    def _keyless_slot(self, name: bytes, request: Sequence[bytes]) -> int:
        """Check a call without keys. Return the slot that it is limited to, or
        NO_SLOT."""
        ctx, db = self._ctx, self._ctx.client.db
        # On the cluster port, a command without keys covers only one shard anyway.
        if ctx.client.port_kind is _CLUSTER:
            return NO_SLOT

        if name in spread.DATABASE_WIDE:
            slot = DATABASE_SLOTS[db] if db else spread.matched_slot(name, request)
            if slot is not None:
                return slot

        if error := spread.refusal_in_script(db, name):
            break_rule(ctx, self._shard, b"a script's " + name, error)
        elif spread.is_partial(db, name):
            count(ctx, self._shard, b"a script's " + name, _PARTIAL)
        return NO_SLOT


def break_rule(ctx: Context, shard: OwnShard, name: bytes, error: bytes) -> None:
    """Raise the error, or only count the request if this is the only shard."""
    if not shard.has_all_slots:
        raise CommandError(error)
    count(ctx, shard, name, error)


def count(ctx: Context, shard: OwnShard, name: bytes, reason: bytes) -> None:
    """If this is the only shard, count a request that would fail or act differently
    with several. The first one of each command is logged."""
    if not shard.has_all_slots:
        return
    shard.cross_slot_requests += 1
    if name not in shard.logged and len(shard.logged) < _LOGGED_MAX:
        shard.logged.add(name)
        ctx.keyspace.ledger.notices.append(
            f"with several shards, {name.decode()} from"
            f" {escaped(ctx.client.address).decode()} would fail: {reason.decode()}"
        )


def refuse_other_database(ctx: Context, name: bytes) -> None:
    """Refuse a command that joins two databases, which may lie on different shards."""
    shard = ctx.client.shard
    if shard is not None:
        error = b"ERR %b across databases is not allowed with shards" % name
        break_rule(ctx, shard, name.lower(), error)


def check_redirect(ctx: Context, target: int) -> None:
    """Count a CLIENT TRACKING whose REDIRECT target is in another database, and so
    could be on another shard."""
    shard, db = ctx.client.shard, ctx.client.db
    if shard is None or not db:  # Database 0 refuses tracking with shards anyway.
        return
    if any(each.id == target and each.db != db for each in ctx.server.clients()):
        count(ctx, shard, b"client|tracking", _OTHER_DATABASE)


def _merge_keys(slot: int, db: int, command: Command, request: Sequence[bytes]) -> int:
    """Return the slot that ``slot`` and the request's keys share, or _SEVERAL."""
    keys = command.keys
    if keys is None or command.name == b"sunsubscribe" or (db and keys.are_channels):
        return slot
    for key in keys.find(request):
        slot = _merge_slot(slot, key_slot(db, key))
    return slot


def _merge_slot(slot: int, other: int) -> int:
    """Return ``other`` if ``slot`` is the same or NO_SLOT, otherwise _SEVERAL."""
    return other if slot in (NO_SLOT, other) else _SEVERAL


def _queued_db(client: Client, command: Command, request: Sequence[bytes]) -> int:
    """The database in which a request that is being queued will run."""
    if not client.queued:
        client.queued_db = client.db
    client.queued_db = _db_after(client, client.queued_db, command, request)
    return client.queued_db


def _db_after(
    client: Client, db: int, command: Command, request: Sequence[bytes]
) -> int:
    """The database after this request."""
    if command.name != b"select" or client.port_kind is _CLUSTER:
        return db
    return spread.selected(db, request)


def _transaction_slot(client: Client) -> int:
    """Return the slot that the queued and the watched keys share, or _SEVERAL.

    A transaction that has failed already gets NO_SLOT.
    """
    slot, db = NO_SLOT, client.db
    if client.queued and not client.queue_failed:
        for command, request in client.queued:
            db = _db_after(client, db, command, request)
            slot = _merge_keys(slot, db, command, request)
        if client.port_kind is not _CLUSTER:
            slot = _merge_watched(slot, client)
        # In databases 1 to 15 a transaction runs on its database's shard even if it has
        # no keys, so the watched keys must be there too.
        if db and client.watched:
            slot = _merge_slot(slot, DATABASE_SLOTS[db])
    return slot


def _merge_watched(slot: int, client: Client) -> int:
    for db, key in client.watched:
        slot = _merge_slot(slot, key_slot(db, key))
    return slot


def _check_owner(ctx: Context, shard: OwnShard, command: Command, slot: int) -> None:
    """Raise MOVED or CLUSTERDOWN unless this server may serve the slot."""
    client = ctx.client
    if not shard.has(slot):
        for process in shard.map.shard_at(slot).processes:
            # A map that lags behind a split still names this shard: no MOVED then.
            if shard.map.slot_ids[slot] != shard.id:
                host = process.host.encode()
                host = host or own_host(ctx.settings, client.local_address)
                raise moved(slot, host, process.port)
        msg = b"CLUSTERDOWN Hash slot not served"
        raise CommandError(msg)

    # Send a cluster client that has come through a standby to the primary.
    if client.redirected and not (
        (client.reads_anywhere and not command.writes)
        or (command.keys is not None and command.keys.are_channels)
    ):
        host = own_host(ctx.settings, client.local_address)
        raise moved(slot, host, ctx.settings.redirect_port)
