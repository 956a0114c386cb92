"""A shard's side of a router's link: the router's control requests."""

from __future__ import annotations

from typing import TYPE_CHECKING

from felixresp.commands.channels import Kind, Subscriptions
from felixresp.commands.clients.transactions import end_multi
from felixresp.commands.command import find
from felixresp.commands.error_texts import CommandError
from felixresp.commands.table import COMMANDS
from felixresp.commands.users.permission import check_permissions
from felixresp.engine.groups.consumers.handouts import HandOut
from felixresp.protocol import router_link
from felixresp.protocol.reply import OK, Error, Reply
from felixresp.protocol.router_link import LIMITS, Report, Session, decode_session

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection
    from felixresp.server.server import Server


def run_control_request(
    server: Server, link: Connection, request: list[bytes]
) -> bytes:
    """Run a router's control request. Returns a line for the router, or nothing."""
    match request[1]:
        case router_link.REPORT:
            return report(server, link)
        case router_link.ADOPT:
            return _adopt(server, link, decode_session(request[2]))
        case router_link.REFUSE:
            link.queue_failed = link.queued is not None
            server.answer(link, Error(request[2]), ())
        case router_link.PERMIT:
            server.answer(link, _permission(link, request[2:]), ())
        case router_link.DISCARD:
            end_multi(link.context)
        case router_link.RESUME:
            link.queued = []
            link.replies_to_skip = link.replies_to_skip or int(request[2])
        case router_link.GIVE_BACK:
            server.answer(link, int(_undo_deliveries(server, link)), ())
        case router_link.ELSEWHERE:
            link.shard_channels_elsewhere = int(request[2])
        case _:
            # WAKE ends a wait as soon as it arrives, so nothing is left to do here.
            pass
    return b""


def report(server: Server, link: Connection) -> bytes:
    user = None if link.user is server.users.guest else link.user.name.decode("latin-1")
    session = Session(
        link.db,
        link.resp,
        link.replies_to_skip,
        user,
        link.gave_password,
        link.name.decode("latin-1"),
        link.lib_name.decode("latin-1"),
        link.lib_version.decode("latin-1"),
        link.no_evict,
        link.no_touch,
    )

    channels, patterns, by_slot = map(
        (link.subscriptions or Subscriptions()).count, Kind
    )

    return Report(
        session,
        authenticated=not link.unauthenticated,
        in_multi=link.queued is not None,
        watches=bool(link.watched),
        subscribes=bool(channels or patterns),
        subscribes_by_slot=bool(by_slot),
        tracks=link.tracking is not None,
        monitors=link.monitoring,
        limits=tuple(getattr(server.settings, name) for name in LIMITS),
        version=link.link_version,
        shard_channels=by_slot,
    ).encode()


def _undo_deliveries(server: Server, link: Connection) -> bool:
    """Undo all deliveries of the last reply, or none; return whether they were undone.

    Only claims of a group whose mode has leases can be undone.
    """
    claims, link.last_claims = link.last_claims, ()
    dataset = server.dataset
    if not claims or not all(
        isinstance(claim, HandOut)
        and claim.group.mode.leases
        # The data was not loaded again since.
        and claim.group.ledger is dataset.keyspace.ledger
        for claim in claims
    ):
        return False

    dataset.keyspace.return_claims(claims, server.now_ms)
    dataset.take_changes(server.now_ms)
    server.unblocker.serve()
    return True


def _permission(link: Connection, request: list[bytes]) -> Reply:
    try:
        check_permissions(link.context, find(COMMANDS, request), request)
    except CommandError as error:
        return Error(error.text)
    return OK


def _adopt(server: Server, link: Connection, session: Session) -> bytes:
    """Give the link the session that the client has on its other links.

    The user is taken over without a password: as on a single connection, a client stays
    authenticated when its password changes.
    """
    users, name = server.users, session.user
    user = users.guest if name is None else users.get(name.encode("latin-1"))
    if user is None:
        link.output.put(router_link.DISMISSED)
        link.end()
        return b""

    link.user, link.gave_password = user, session.gave_password
    link.db, link.resp = session.db, session.resp
    link.replies_to_skip = session.replies_to_skip
    link.name = session.name.encode("latin-1")
    link.lib_name = session.lib_name.encode("latin-1")
    link.lib_version = session.lib_version.encode("latin-1")
    link.no_evict, link.no_touch = session.no_evict, session.no_touch
    link.choose_path()
    return b""
