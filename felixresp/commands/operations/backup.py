"""The BACKUP command. server/backups.py makes the snapshot."""

from __future__ import annotations

from felixresp.commands.args import Args
from felixresp.commands.context import (
    Answer,
    Checkpoint,
    Context,
    Outcome,
    PauseForBackup,
)
from felixresp.commands.error_texts import SYNTAX, CommandError, moved
from felixresp.protocol.reply import OK
from felixresp.shard_map import OwnShard, even_shards, parse_shard

_OTHER_SHARDS = b"ERR The store does not have that number of shards: see BACKUP SHARDS"
_NO_PRIMARY = b"TRYAGAIN shard %d has no owner that answers"


def backup(ctx: Context, args: Args) -> Answer:
    arg, own = args.token(), ctx.client.shard
    if arg == b"READ":
        return ctx.server.backups.read(ctx.client.id, ctx.now_ms)
    if arg == b"PREPARE":
        return int(ctx.server.backups.prepare(ctx.client.id, ctx.now_ms))
    # PAUSE takes its snapshot in an effect, which runs only after an enclosing EXEC has
    # ended. So no snapshot holds half a transaction.
    if arg == b"PAUSE":
        ctx.server.backups.check_owner(ctx.client.id)
        return Outcome(OK, (PauseForBackup(),))
    if arg == b"RESUME":
        return int(ctx.server.backups.resume(ctx.client.id, ctx.now_ms))
    if arg == b"SHARDS":
        return _shard_ports(ctx, own)

    # Both START and shard/count begin a backup. The latter checks the shard first.
    if named := parse_shard(arg):
        _check_shard(own, *named)
    elif arg != b"START":
        raise CommandError(SYNTAX)
    ctx.server.backups.begin(ctx.client.id, ctx.now_ms)
    return Outcome(OK, (Checkpoint(),))


def _shard_ports(ctx: Context, own: OwnShard | None) -> Answer:
    if own is None or own.has_all_slots:
        return []
    return [ctx.settings.redirect_port - own.id + id_ for id_ in sorted(own.map.by_id)]


def _check_shard(own: OwnShard | None, id_: int, count: int) -> None:
    """Raise CommandError unless this server is shard ``id_`` of ``count``.

    The shard map may be outdated, so the server's own slot range is compared too: if
    the shard was split meanwhile, its backup would lack keys.
    """
    if own is None or count != len(own.map.by_id):
        raise CommandError(_OTHER_SHARDS)

    wanted = even_shards(count)[id_]
    if id_ != own.id:
        for process in own.map.by_id[id_].processes:
            raise moved(wanted.first_slot, process.host.encode(), process.port)
        raise CommandError(_NO_PRIMARY % id_)
    if (own.first_slot, own.last_slot) != (wanted.first_slot, wanted.last_slot):
        raise CommandError(_OTHER_SHARDS)
