"""What CLIENT LIST and INFO report about a connection: addresses, buffers, flags."""

from __future__ import annotations

import os
import sys
from collections import deque
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from felixresp.commands.channels import Kind, Subscriptions
from felixresp.commands.error_texts import escaped
from felixresp.commands.ports import is_path

if TYPE_CHECKING:
    from felixresp.server.net.connection import Connection


def query_bytes(connection: Connection, *, running: bool) -> int:
    """Bytes received but not yet fully processed. As in Redis, input that arrived
    together counts until its last request has run."""
    if running or connection.requests:
        return connection.backlog_bytes + connection.fed_bytes
    return connection.backlog_bytes + connection.parser.unread_bytes


def memory_bytes(connection: Connection, request: Sequence[bytes] = ()) -> int:
    """Memory used by the connection, including the running ``request``."""
    return (
        idle_bytes(connection)
        + query_bytes(connection, running=bool(request))
        + argument_bytes(connection, request)
        + connection.output.size_bytes()
    )


def idle_bytes(client: Connection) -> int:
    """What any connection takes with empty buffers."""
    parts = client, client.context, client.output, client.transport, client.parser
    return sum(map(sys.getsizeof, parts)) + sys.getsizeof([]) + sys.getsizeof(deque())


def argument_bytes(connection: Connection, request: Sequence[bytes] = ()) -> int:
    """Return the size of the current request, and of those that MULTI has queued."""
    size = connection.queued_bytes
    for argument in _current_arguments(connection, request):
        size += len(argument)
    return size


def _current_arguments(
    connection: Connection, request: Sequence[bytes]
) -> Sequence[bytes]:
    """Arguments of the request that is blocked, running or partly received."""
    if connection.waiter is not None:
        return connection.waiter.request
    return request or connection.parser.arguments


def describe(
    connection: Connection, now_ms: int, request: Sequence[bytes] = ()
) -> bytes:
    """The connection's line in CLIENT LIST. ``request`` is the one it is running."""
    flags = _flags(connection)
    sock = connection.transport.get_extra_info("socket")
    name = connection.name.decode("latin-1")
    lib_name = connection.lib_name.decode("latin-1")
    lib_version = connection.lib_version.decode("latin-1")
    user = escaped(connection.user.name).decode("latin-1")
    redirected_to = (
        connection.tracking.target if connection.tracking is not None else -1
    )
    subscriptions = connection.subscriptions or Subscriptions()
    sub, psub, ssub = map(subscriptions.count, Kind)

    not_finished = len(connection.requests) + bool(request or connection.waiter)
    size_bytes = memory_bytes(connection, request)
    return (
        f"id={connection.id} addr={connection.address.decode()}"
        f" laddr={connection.local_address.decode()} fd={sock.fileno()} name={name}"
        f" age={(now_ms - connection.created_ms) // 1000}"
        f" idle={max(0, now_ms - connection.active_ms) // 1000}"
        f" flags={flags} db={connection.db} sub={sub} psub={psub} ssub={ssub}"
        f" multi={-1 if connection.queued is None else len(connection.queued)}"
        f" watch={len(connection.watched)}"
        f" qbuf={query_bytes(connection, running=bool(request))} qbuf-free=0"
        f" argv-mem={sum(map(len, _current_arguments(connection, request)))}"
        f" multi-mem={connection.queued_bytes} rbs=0 rbp=0 obl=0 oll=0"
        f" omem={connection.output.size_bytes()} tot-mem={size_bytes} events=r"
        f" cmd={connection.last_calls.name.decode()}"
        f" user={user} redir={redirected_to} resp={connection.resp}"
        f" lib-name={lib_name} lib-ver={lib_version} io-thread=0"
        f" tot-net-in={connection.received_bytes} tot-net-out={connection.sent_bytes}"
        f" tot-cmds={connection.requests_begun - not_finished}"
    ).encode("latin-1")


def _flags(connection: Connection) -> str:
    """The letters of the field ``flags`` in CLIENT LIST."""
    flags = "U" if is_path(connection.address) else ""
    flags += "O" if connection.monitoring else ""
    flags += "P" if connection.subscriptions is not None else ""
    flags += "x" if connection.queued is not None else ""
    flags += "b" if connection.blocked else ""
    flags += connection.tracking.flags if connection.tracking is not None else ""
    flags += "e" if connection.no_evict else ""
    flags += "T" if connection.no_touch else ""
    flags += "r" if connection.reads_anywhere else ""
    return flags or "N"


def endpoints_of(info: Callable[[str], object]) -> tuple[bytes, bytes]:
    """The client's address and the local one. As in Redis, both are the path for a Unix
    socket, whose clients have no address."""
    local, peer = info("sockname"), info("peername")
    return address_of(local if isinstance(local, str) else peer), address_of(local)


def address_of(name: object) -> bytes:
    if isinstance(name, str):
        return escaped(os.fsencode(name)).replace(b" ", b"\\x20") + b":0"
    if isinstance(name, tuple):
        host, port = name[:2]
        return (f"[{host}]:{port}" if ":" in host else f"{host}:{port}").encode()
    return b"?:0"
