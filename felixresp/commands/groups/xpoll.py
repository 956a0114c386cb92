"""XPOLL: read from one group, with each entry's receipt, deadline and attempts.

It is a separate command so that clients' XREADGROUP parsers never see an extra element.
"""

from __future__ import annotations

from dataclasses import dataclass

from felixresp.commands.args import Args
from felixresp.commands.context import Answer, Block, Context
from felixresp.commands.error_texts import (
    COUNT_NOT_POSITIVE,
    NOT_LEASED,
    SYNTAX,
    TIMEOUT_NEGATIVE,
    TIMEOUT_NOT_AN_INTEGER,
    CommandError,
    no_group,
)
from felixresp.commands.lookup import member_of, receipt
from felixresp.commands.row import Row, one_key
from felixresp.commands.streams.delivery import fair_share
from felixresp.engine.errors import NotResident
from felixresp.engine.groups.consumers.handouts import Member
from felixresp.engine.groups.consumers.members import reclaim
from felixresp.engine.groups.dlq.isolation import (
    isolates,
    lost_attempts,
    should_run_alone,
)
from felixresp.engine.groups.group import Group
from felixresp.engine.groups.lanes.expiry import expire_relayed
from felixresp.engine.groups.modes import MODES
from felixresp.engine.groups.poll import Polled, poll, poll_expired
from felixresp.engine.ids import MIN_ID, EntryID, format_id
from felixresp.engine.streams.nodes import decode_fields
from felixresp.protocol.reply import Map, Reply

_NAME_BYTES_MAX = 128
_UNLIMITED = 2**63
# A blocked XPOLL EXPIRED polls again this often, because nothing wakes it when an entry
# grows older than max-age-ms.
_AGE_CHECK_MS = 1000

_NAME_LENGTH = b"ERR Group and consumer names must have 1 to 128 bytes"
_VISIBILITY_NOT_POSITIVE = b"ERR VISIBILITY must be > 0"


@dataclass(slots=True)
class _Request:
    count: int = _UNLIMITED
    block_ms: int | None = None
    visibility_ms: int | None = None
    reclaim: bool = False
    expired: bool = False
    cancellable: bool = False
    lost: bool = False


def xpoll(ctx: Context, args: Args) -> Answer:
    key, group_name, name = args.bytes(), args.bytes(), args.bytes()
    for arg in (group_name, name):
        if not 1 <= len(arg) <= _NAME_BYTES_MAX:
            raise CommandError(_NAME_LENGTH)
    request = _parse_options(args)

    group = _find_or_create_group(ctx, key, group_name)
    member = member_of(ctx, group, name)
    group.activity.last_poll_ms = ctx.now_ms
    member.consumer.is_cancellable = request.cancellable
    if request.reclaim:
        reclaim(group, member, ctx.client.id)

    if request.expired and group.settings.group_max_age_ms:
        reply = _poll_with_expired(ctx, request, group, member)
    else:
        reply = _poll(ctx, request, group, member, None)
    return reply or _block_or_empty(ctx, request, key, group)


def _poll(
    ctx: Context,
    request: _Request,
    group: Group,
    member: Member,
    expired: Polled | None,
) -> list[Reply]:
    """Poll the group, and return the items of the reply.

    With XPOLL EXPIRED, ``expired`` has the too-old entries that the reply already
    holds. The poll must then finish no further old entry, since the worker wants to see
    those. Nor may it end further claims or delays: this poll checks no ID against
    max-age-ms, so it would deliver a too-old entry among them as a job to run.
    """
    count, bytes_max = request.count, group.settings.group_max_poll_bytes
    wall_ms = ctx.wall_ms
    if expired is not None:
        count, wall_ms = count - len(expired.ids), 0
        bytes_max -= sum(map(len, expired.entries))
        if not count or bytes_max <= 0:
            return []

    polled = poll(
        group,
        member,
        ctx.now_ms,
        count=fair_share(ctx, group, count, wall_ms),
        client_id=ctx.client.id,
        bytes_max=bytes_max,
        visibility_ms=request.visibility_ms,
        with_receipts=True,
        wall_ms=wall_ms,
        ends_claims=expired is None,
    )

    # An entry may also be too old by the time that it was in an outbox or overdue.
    if expired is not None and group.limits is not None:
        expire_relayed(group.limits, polled.ids, polled.entries, ctx.wall_ms)
    return _reply_for(ctx, request, group, polled)


def _poll_with_expired(
    ctx: Context, request: _Request, group: Group, member: Member
) -> list[Reply]:
    """Deliver the entries older than max-age-ms first, then fill up with others."""
    request.count = min(request.count, group.settings.group_max_poll_entries)
    expired = poll_expired(
        group,
        member,
        ctx.now_ms,
        count=request.count,
        client_id=ctx.client.id,
        visibility_ms=request.visibility_ms,
        wall_ms=ctx.wall_ms,
    )
    reply = _reply_for(ctx, request, group, expired)

    try:
        reply += _poll(ctx, request, group, member, expired)
    except NotResident:
        # Raising restarts the command, which would lose the entries that are claimed
        # already. So if there are any, reply with those alone.
        if not reply:
            raise
    return reply


def _reply_for(
    ctx: Context, request: _Request, group: Group, polled: Polled
) -> list[Reply]:
    limits = group.limits
    has_lanes = limits is not None and limits.has_lanes
    expired = limits.expired if limits is not None and request.expired else None
    redriven = group.dead_letters.redriven

    reply: list[Reply] = []
    for id_, raw in zip(polled.ids, polled.entries, strict=True):
        handout, attempts = group.pending[id_], group.tally(id_).attempts
        meta: list[tuple[Reply, Reply]] = [
            (b"attempts", attempts),
            (b"receipt", receipt(id_, handout.nonce)),
            (b"deadline", ctx.to_wall_clock(handout.deadline_ms)),
            (b"skipped-before", 0 if has_lanes else group.skipped_before.get(id_, 0)),
            (b"last-reason", group.reason(id_)),
        ]
        if redriven and id_ in redriven:
            meta.append((b"redriven-age-ms", max(ctx.wall_ms - (id_ >> 64), 0)))
        if expired and id_ in expired:
            meta.append((b"expired", 1))
        elif attempts > 1:
            meta += _poison_fields(request, group, id_, attempts)
        reply.append([format_id(id_), decode_fields(raw), Map(meta)])
    return reply


def _poison_fields(
    request: _Request, group: Group, id_: EntryID, attempt: int
) -> list[tuple[Reply, Reply]]:
    """The fields by which a worker isolates a poison job."""
    fields: list[tuple[Reply, Reply]] = []
    if should_run_alone(group, id_, attempt):
        fields.append((b"isolate", 1))
    if request.lost and isolates(group):
        lasted_ms, reason = lost_attempts(group, id_, attempt)
        fields += (b"lost-ms", lasted_ms), (b"prior-reason", reason)
    return fields


def _block_or_empty(
    ctx: Context, request: _Request, key: bytes, group: Group
) -> Answer:
    """Answer a poll that got nothing: block if it may, or else reply with no entry."""
    if request.block_ms is None or ctx.in_multi:
        return ()

    if ctx.retry is not None:  # The poll was woken in vain: keep its first deadline.
        deadline_ms = ctx.retry.deadline_ms
    else:
        max_ms = group.settings.group_max_wait_ms
        deadline_ms = ctx.now_ms + min(request.block_ms or max_ms, max_ms)

    block = Block((key,), deadline_ms, group=group.name, timeout=())
    block.takes_expired = request.expired
    if request.expired and group.settings.group_max_age_ms:
        block.retry_ms = ctx.now_ms + _AGE_CHECK_MS
    return block


def _find_or_create_group(ctx: Context, key: bytes, name: bytes) -> Group:
    """Look up the group. If only the stream exists and the user has permission, create
    the group at the stream's start."""
    stream = ctx.keyspace.read_stream(ctx.client.db, key)
    group = stream.group(name) if stream else None
    # Do not recreate a group that was destroyed while this poll was blocked.
    if stream is None or (group is None and ctx.retry is not None):
        raise no_group(key, name)

    mode = group.mode if group else MODES[ctx.settings.group_mode]
    if not mode.leases:
        raise CommandError(NOT_LEASED)
    if group is None and not ctx.may_create(key, name):
        raise no_group(key, name)
    return group or ctx.keyspace.create_group(stream, name, MIN_ID, None)


def _parse_options(args: Args) -> _Request:
    request = _Request()
    while args:
        option = args.token()
        if option == b"COUNT" and args:
            request.count = args.int(error=COUNT_NOT_POSITIVE)
            if request.count <= 0:
                raise CommandError(COUNT_NOT_POSITIVE)
        elif option == b"BLOCK" and args:
            request.block_ms = args.int(error=TIMEOUT_NOT_AN_INTEGER)
            if request.block_ms < 0:
                raise CommandError(TIMEOUT_NEGATIVE)
        elif option == b"VISIBILITY" and args:
            request.visibility_ms = args.int()
            if request.visibility_ms <= 0:
                raise CommandError(_VISIBILITY_NOT_POSITIVE)
        elif option == b"RECLAIM":
            request.reclaim = True
        elif option == b"EXPIRED":
            request.expired = True
        elif option == b"CANCELLABLE":
            request.cancellable = True
        elif option == b"LOST":
            request.lost = True
        else:
            raise CommandError(SYNTAX)
    return request


ROWS: tuple[Row, ...] = (
    Row("XPOLL key group consumer [COUNT count] [BLOCK ms] [VISIBILITY ms] [RECLAIM]"
        " [EXPIRED] [CANCELLABLE] [LOST]",
        xpoll, -4, "write blocking @stream @consume", one_key("RO access"),
        "stream", "0.1.0", "O(log N + M) where M is the number of entries delivered",
        "Claims entries, each with its attempt, receipt and deadline; can block."),
)  # fmt: skip
