"""XOVERVIEW FULL: a lack of memory or disk space, and checkpoints that fail."""

from __future__ import annotations

from felixresp.commands.backpressure import protects_jobs
from felixresp.commands.context import Context
from felixresp.commands.early_expiry import is_memory_full
from felixresp.commands.groups.allowed import allowed
from felixresp.protocol.reply import Map, Reply

_ERROR_MAX = 1000
_CONFIGURE = ((b"config", b"CONFIG SET maxmemory 0"),)


def shortages(ctx: Context) -> list[Reply]:
    """Return a row for each cause of refused writes, without looking at any key."""
    causes = [b"maxmemory"] if is_memory_full(ctx.keyspace) else []
    if ctx.space.full:
        causes.append(b"allocation" if ctx.space.lacks_memory else b"disk")
    return [_row(ctx, cause) for cause in causes]


def checkpoint_errors(ctx: Context) -> Map:
    """Map the checkpoint error, if any, to the number of shards that have it: here 1.
    Routers merge such maps by adding the numbers."""
    error = ctx.space.checkpoint_error[:_ERROR_MAX].encode(errors="replace")
    return Map(((error, 1),) if error else ())


def _row(ctx: Context, cause: bytes) -> Map:
    keyspace, settings, shard = ctx.keyspace, ctx.settings, ctx.client.shard
    used = keyspace.data_bytes
    parts = {
        b"results": keyspace.footprint.result_bytes(),
        b"streams": keyspace.ledger.lookahead_bytes
        + sum(each.stream_bytes for each in keyspace.databases),
        b"lists": sum(each.list_bytes for each in keyspace.databases),
    }
    parts[b"other"] = used - sum(parts.values())

    return Map(
        (
            (b"cause", cause),
            (b"shard", None if shard is None else shard.id),
            (b"maxmemory", settings.maxmemory),
            (b"used", used),
            (b"used-by", Map(tuple(parts.items()))),
            (b"expire-results", int(settings.maxmemory_expire_results == "yes")),
            (b"protect-jobs", int(protects_jobs(ctx))),
            (b"may-configure", len(allowed(ctx, b"", b"", _CONFIGURE))),
        )
    )
