"""The database, the group, the member or the claim that a request names.

A receipt, ``ID:nonce``, names one very claim; it may stand where a plain ID does.
"""

from __future__ import annotations

from collections.abc import Sequence

from felixresp.commands.args import entry_id
from felixresp.commands.context import Context
from felixresp.commands.error_texts import (
    DB_NOT_A_C_INT,
    DB_OUT_OF_RANGE,
    INVALID_ID,
    XGROUP_NO_KEY,
    CommandError,
    no_group,
    no_group_for_key,
    not_in_cluster,
)
from felixresp.commands.ports import PortKind
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.handouts import Member
from felixresp.engine.groups.members import member_named
from felixresp.engine.groups.settle import by_receipt
from felixresp.engine.ids import MIN_ID, EntryID, format_id
from felixresp.engine.streams.stream import Stream

_NONCE_DIGITS = 16
_HEX = frozenset(b"0123456789abcdef")
Mark = tuple[EntryID, int]  # A plain ID has the nonce 0.


def database(ctx: Context, index: int) -> int:
    """The index, which must be one of a database."""
    if not -(2**31) <= index < 2**31:
        raise CommandError(DB_NOT_A_C_INT)
    count = 1 if ctx.client.port_kind is PortKind.CLUSTER else ctx.settings.databases
    if not 0 <= index < count:
        raise CommandError(DB_OUT_OF_RANGE)
    return index


def refuse_in_cluster(ctx: Context, name: bytes) -> None:
    """Redis Cluster has one database."""
    if ctx.client.port_kind is PortKind.CLUSTER:
        raise not_in_cluster(name)


def find_group(ctx: Context, key: bytes, name: bytes) -> Group | None:
    stream = ctx.keyspace.read_stream(ctx.client.db, key)
    return stream.group(name) if stream else None


def existing_group(ctx: Context, key: bytes, name: bytes) -> Group:
    """Raises NOGROUP as the commands that claim and settle do."""
    group = find_group(ctx, key, name)
    if group is None:
        raise no_group(key, name)
    return group


def managed_stream(ctx: Context, key: bytes) -> Stream:
    """Raises XGROUP's error where the key is not there."""
    stream = ctx.keyspace.stream(ctx.client.db, key)
    if stream is None:
        raise CommandError(XGROUP_NO_KEY)
    return stream


def managed_group(ctx: Context, key: bytes, name: bytes) -> Group:
    """Raises XGROUP's errors."""
    group = managed_stream(ctx, key).group(name)
    if group is None:
        raise no_group_for_key(key, name)
    return group


def member_of(ctx: Context, group: Group, name: bytes) -> Member:
    """The consumer with the client's user; the connection counts for it."""
    client = ctx.client
    last, user = client.attachment, client.user.name
    if last is not None and (member := last.member_for(group, name, user)):
        member.consumer.seen_ms = ctx.now_ms
        group.activity.last_poll_ms = ctx.now_ms
        return member
    member = member_named(group, name, ctx.now_ms, client.id, user)
    client.attachment = member.connections.get(client.id)
    return member


def receipt(id_: EntryID, nonce: int) -> bytes:
    return b"%b:%016x" % (format_id(id_), nonce)


def settled_mark(word: bytes) -> Mark:
    """An ID or a receipt. Raises CommandError."""
    id_, colon, digits = word.partition(b":")
    if not colon:
        return entry_id(word), 0
    if len(digits) != _NONCE_DIGITS or not _HEX.issuperset(digits):
        raise CommandError(INVALID_ID)
    # No receipt is given with the nonce 0, so one that has it stands for no claim.
    return entry_id(id_), int(digits, 16) or -1


def standing_ids(group: Group, marks: Sequence[Mark], now_ms: int) -> Sequence[EntryID]:
    """The plain IDs, and those whose receipt is good, in the order given."""
    receipts = [mark for mark in marks if mark[1]]
    if not receipts:
        return [id_ for id_, _ in marks]
    good = set(by_receipt(group, receipts, now_ms))
    return [id_ for id_, nonce in marks if not nonce or id_ in good]


def placed_ids(group: Group, marks: Sequence[Mark], now_ms: int) -> Sequence[EntryID]:
    """As standing_ids(), but a stale receipt's place has 0-0, which no entry has."""
    good = set(standing_ids(group, [mark for mark in marks if mark[1]], now_ms))
    return [id_ if not nonce or id_ in good else MIN_ID for id_, nonce in marks]
