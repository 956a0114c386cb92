"""XFIND, XTASKS, XWORKERS and XCRON OVERVIEW over the shards that are up.

Rows are joined and counts are added. The reply says how many shards are missing.
"""

from __future__ import annotations

from collections.abc import Sequence

from felixresp.commands.reports.xfind import FINISHED
from felixresp.protocol.encoder import encode
from felixresp.router.fanout import replies
from felixresp.router.fanout.asking import Merge, ask_answering, ask_one, first_error
from felixresp.router.operation import Call, Caller, Operation

_MERGES: dict[bytes, Merge] = {
    b"now": replies.highest,
    b"since": replies.highest,
    b"pass": replies.lowest,
    b"cursor": min,
}


def report(client: Caller, request: list[bytes]) -> Operation:
    calls = yield from ask_answering(client, request)
    if (refusal := first_error(client, calls)) is not None:
        return refusal
    return replies.map_of(_merged(client, calls), client.resp)


def find(client: Caller, request: list[bytes]) -> Operation:
    """Run XFIND on all shards, with a cursor of the form ``SHARD:CURSOR,...``.

    A shard that the cursor lacks, as after a split, starts from 0. A shard that is down
    keeps its cursor.
    """
    start, cursor, options = request[:2], request[2:3], request[3:]
    parts = [] if cursor in ([], [b"0"]) else cursor[0].split(b",")
    given = dict(part.partition(b":")[::2] for part in parts)
    if not all(given.values()):  # Let a shard give the error for a bad cursor.
        return (yield from ask_one(client, client.home, [*start, b"", *options]))

    cursors = {shard: given.get(b"%d" % shard, b"0") for shard in client.shards.ids}
    calls = yield from ask_answering(
        client, lambda shard: [*start, cursors[shard], *options]
    )
    if (refusal := first_error(client, calls)) is not None:
        return refusal

    for call in calls:
        next_cursor = replies.text(replies.fields(call.reply)[b"cursor"])
        cursors[call.shard] = FINISHED if next_cursor == b"0" else next_cursor
    joined = b",".join(b"%d:%b" % pair for pair in cursors.items())
    is_over = set(cursors.values()) == {FINISHED}

    merged = _merged(client, calls) | {
        b"cursor": encode(b"0" if is_over else joined, 2)
    }
    return replies.map_of(merged, client.resp)


def _merged(client: Caller, calls: Sequence[Call]) -> dict[bytes, bytes]:
    merged = {}
    for name, values in replies.by_name(call.reply for call in calls).items():
        by_kind = replies.joined if values[0].startswith(b"*") else replies.total
        merged[name] = _MERGES.get(name, by_kind)(values)
    return merged | {b"shards-down": b":%d\r\n" % (len(client.shards.ids) - len(calls))}
