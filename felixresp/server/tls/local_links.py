"""The links within a node that has TLS: from its routers and shards to its own shards.

These links use an abstract Unix socket of each shard, so they need no handshake, no CA
and no client certificate. Any process of the machine can reach such a socket, or bind
its name. Therefore both ends must run as the same user, and the shard serves only a
connection that begins with the secret.
"""

from __future__ import annotations

import os
import socket
import struct
from typing import Final

from felixresp.config import Settings
from felixresp.log import log_line
from felixresp.server.net.hosts import own_address

_CREDENTIALS: Final = struct.Struct("iII")  # The IDs of the process, user and group.


def _name(host: str, port: int) -> bytes:
    return f"\0felixresp shard {host}:{port}".encode()


def bind_local(settings: Settings) -> list[socket.socket]:
    """Bind the shard's Unix socket. The list is empty without TLS, or on failure."""
    if not settings.tls_port:
        return []

    sock = socket.socket(socket.AF_UNIX)
    try:
        sock.bind(_name(own_address(settings.bind), settings.redirect_port))
    except OSError as error:
        sock.close()
        reason = error.strerror or str(error)
        log_line(f"the links within this node use TLS, not a Unix socket: {reason}")
        return []
    return [sock]


def connect_local(host: str, port: int, *, can_use_tls: bool) -> socket.socket | None:
    """Connect, without blocking, to the Unix socket of this node's shard at ``port``.

    If that fails, as it does with a standby, return None if the caller ``can_use_tls``,
    and raise OSError if not. A full backlog always raises OSError.
    """
    sock = socket.socket(socket.AF_UNIX)
    try:
        sock.setblocking(False)
        sock.connect(_name(host, port))
        if not has_same_user(sock):
            raise PermissionError
    except OSError as error:
        sock.close()
        if can_use_tls and not isinstance(error, BlockingIOError):
            return None
        raise
    return sock


def has_same_user(sock: socket.socket) -> bool:
    """Whether the other end runs as this process's user."""
    peer = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    user: int = _CREDENTIALS.unpack(peer)[1]
    return user == os.geteuid()
