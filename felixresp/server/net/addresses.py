"""Bind the configured TCP ports and Unix socket, before any client is served.

The first socket is the advertised one, which other servers and Sentinel clients use to
reach this server. It is the TLS port, if there is one.
"""

from __future__ import annotations

import errno
import os
import socket
import stat
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from felixresp.commands.ports import port_in
from felixresp.config import InvalidSetting, Settings
from felixresp.log import log_line
from felixresp.server.net.epoll import AVAILABLE
from felixresp.server.net.event_loop import backlog, bind

_ROUTER_PORTS: Final = ("tls-port", "port")
_PORTS: Final = (*_ROUTER_PORTS, "redirect-port", "sentinel-port")
_ALL_PERMISSIONS: Final = 0o777


async def bind_shard_port(settings: Settings) -> list[socket.socket]:
    """A shard has only its redirect-port; the other addresses are the routers'."""
    return await _bind_port(settings, "redirect-port", settings.redirect_port)


async def bind_addresses(settings: Settings) -> list[socket.socket]:
    """Bind all addresses, or with shards those of the routers. Raises InvalidSetting
    with advice on what to change."""
    if settings.tls_port and not AVAILABLE:  # asyncio would serve it unencrypted.
        msg = "tls-port needs Linux; elsewhere put a proxy for TLS before the --port"
        raise InvalidSetting(msg)

    with ExitStack() as stack:
        sockets = await _bind_tcp_ports(settings, stack)
        if settings.store and not (sockets or settings.shards):
            msg = "other servers have to reach this one; pass a --port or a --tls-port"
            raise InvalidSetting(msg)
        if settings.unixsocket:
            sockets.append(_bind_unix_socket(settings))
        stack.pop_all()  # Success: keep the sockets open.

    _check_backlog(settings.tcp_backlog)
    return sockets


async def _bind_tcp_ports(settings: Settings, stack: ExitStack) -> list[socket.socket]:
    """Bind the configured ports. ``stack`` gets the sockets, to close on a failure."""
    sockets: list[socket.socket] = []
    for flag in _ROUTER_PORTS if settings.shards else _PORTS:
        port = int(settings.get(flag))
        if port and port in {port_in(sock.getsockname()) for sock in sockets}:
            msg = f"port {port} is named twice; pass another --{flag}"
            raise InvalidSetting(msg)
        if port or (flag == "port" and _wants_free_port(settings)):
            bound = await _bind_port(settings, flag, port)
            sockets += map(stack.enter_context, bound)
    return sockets


def _check_backlog(wanted: int) -> None:
    with suppress(OSError):
        limit = int(Path("/proc/sys/net/core/somaxconn").read_text())
        if limit < wanted:
            log_line(
                f"tcp-backlog is {wanted}, but the kernel allows only {limit}:"
                f" raise it with sysctl net.core.somaxconn={wanted}"
            )


def unlink_unix_socket(settings: Settings, sockets: Sequence[socket.socket]) -> None:
    """Remove the file of the Unix socket among ``sockets``. Call this while still
    listening: afterwards another server may have replaced the file as stale."""
    if any(sock.family == socket.AF_UNIX for sock in sockets):
        with suppress(OSError):
            os.unlink(settings.unixsocket)


def _wants_free_port(settings: Settings) -> bool:
    """Port 0 picks a free port only if clients have no other way to connect."""
    return not (settings.tls_port or settings.unixsocket)


async def _bind_port(settings: Settings, flag: str, port: int) -> list[socket.socket]:
    try:
        return await bind(settings, port)
    except OSError as error:
        msg = _port_problem(f"{settings.bind}:{port}", flag, error)
        raise InvalidSetting(msg) from None


def _port_problem(address: str, flag: str, error: OSError) -> str:
    if error.errno == errno.EADDRINUSE:
        return f"{address} is in use; stop what listens there or pass another --{flag}"
    if error.errno == errno.EACCES:
        return f"{address} needs more rights; pass a --{flag} above 1023"
    reason = error.strerror or str(error)
    return f"cannot listen on {address}: {reason}; pass another --bind or --{flag}"


def _bind_unix_socket(settings: Settings) -> socket.socket:
    """Bind the Unix socket. Makes the setting an absolute path, because that is shown
    as its clients' address."""
    path = settings.unixsocket = os.path.abspath(settings.unixsocket)
    try:
        _remove_stale_socket(path)
        return _bind_path(path, int(settings.unixsocketperm, 8), backlog(settings))
    except OSError as error:
        reason = error.strerror or str(error)
        msg = f"cannot listen on {path}: {reason}; pass another --unixsocket"
        raise InvalidSetting(msg) from None


def _remove_stale_socket(path: str) -> None:
    """Remove the socket that a dead server left, and nothing else."""
    with suppress(FileNotFoundError):
        if not stat.S_ISSOCK(Path(path).lstat().st_mode):
            msg = f"{path} is another file, which stays; pass another --unixsocket"
            raise InvalidSetting(msg)
        if _is_alive(path):
            remedy = "stop what listens there or pass another --unixsocket"
            msg = f"{path} is in use; {remedy}"
            raise InvalidSetting(msg)
        os.unlink(path)


def _is_alive(path: str) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        try:
            probe.connect(path)
        except ConnectionRefusedError:
            return False
        except BlockingIOError:  # The listen backlog is full.
            pass
        return True


def _bind_path(path: str, permissions: int, queue_length: int) -> socket.socket:
    """Bind with ``permissions`` from the start, so that the file is never more open.
    Listen at once, or another server would take the socket for stale."""
    sock = socket.socket(socket.AF_UNIX)
    umask = os.umask(_ALL_PERMISSIONS & ~permissions) if permissions else None
    try:
        sock.bind(path)
        sock.listen(queue_length)
    except OSError:
        sock.close()
        raise
    finally:
        if umask is not None:
            os.umask(umask)
    return sock
