"""The state and options of sockets and pipes, on each system."""

from __future__ import annotations

import select
import socket
import sys
from contextlib import suppress
from typing import Final

from felixresp.system.support import IS_LINUX, IS_POSIX

if IS_POSIX:
    import fcntl

_SIOCOUTQ: Final = 0x5411
_SIOCOUTQNSD: Final = 0x894B
_INT_MAX: Final = 2**31 - 1


def is_writable(file: int) -> bool:
    """False if a write would block. Windows cannot tell, nor macOS for a terminal."""
    if not hasattr(select, "poll"):
        return True
    poller = select.poll()
    poller.register(file, select.POLLOUT)
    return bool(poller.poll(0))


def unsent_bytes(file: int) -> int:
    """A socket's output that waits in the kernel; only Linux tells. Raises OSError."""
    if not IS_LINUX:
        return 0
    try:
        count = fcntl.ioctl(file, _SIOCOUTQNSD, bytes(4))
    except OSError:  # A Unix socket only tells what its peer has not read.
        count = fcntl.ioctl(file, _SIOCOUTQ, bytes(4))
    return int.from_bytes(count, sys.byteorder)


def keep_alive(sock: socket.socket, seconds: int) -> None:
    """Probe the peer after so many idle seconds; never with 0."""
    if not seconds:
        return
    with suppress(OSError):  # macOS refuses options once the peer has reset.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in (
            ("TCP_KEEPIDLE", seconds),
            ("TCP_KEEPALIVE", seconds),  # The name of TCP_KEEPIDLE on macOS.
            ("TCP_KEEPINTVL", max(1, seconds // 3)),
            ("TCP_KEEPCNT", 3),
        ):
            if hasattr(socket, name):
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def watch_link(sock: socket.socket, seconds: int) -> None:
    """Like ``keep_alive``, for a connection to another server.

    TCP sends no probes while data is unacknowledged, so that time is limited too. Do
    not use this for clients: it would disconnect one that is only slow to read.
    """
    keep_alive(sock, seconds)
    if IS_LINUX:
        timeout_ms = min(2000 * seconds, _INT_MAX)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, timeout_ms)
