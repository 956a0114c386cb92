"""The kinds of listening ports, and helpers for client addresses.

Redis Cluster and Sentinel clients get ports of their own. On a shared port, the replies
to a few commands would make other clients mistake the server for a cluster node or a
Sentinel.
"""

from __future__ import annotations

from contextlib import suppress
from enum import Enum
from functools import lru_cache
from ipaddress import ip_address

from felixresp.config import Settings


class PortKind(Enum):
    PLAIN = "plain"
    CLUSTER = "cluster"
    SENTINEL = "sentinel"


def port_kind_at(settings: Settings, port: int) -> PortKind:
    """Return the kind of a listening port. A setting of 0 disables its port."""
    if port and port == settings.redirect_port:
        return PortKind.CLUSTER
    return (
        PortKind.SENTINEL if port and port == settings.sentinel_port else PortKind.PLAIN
    )


def own_host(settings: Settings, local_address: bytes) -> bytes:
    """Return the host to announce to clients: ``announce-ip`` if it is set, else the
    connection's local address."""
    return settings.announce_ip.encode() or local_address.rpartition(b":")[0].strip(
        b"[]"
    )


def speaks_tls(settings: Settings, port: int) -> bool:
    """Whether a port uses TLS. With a ``tls-port`` all do, except the plain port and
    Unix sockets (port 0)."""
    return settings.tls_port > 0 and port not in (0, settings.port)


def port_in(name: object) -> int:
    """Return the port of a socket address; 0 for a Unix socket."""
    return int(name[1]) if isinstance(name, tuple) else 0


def is_path(address: bytes) -> bool:
    """Whether the address is that of a Unix socket client, which is a path."""
    return address.startswith(b"/")


def is_local(address: bytes) -> bool:
    """Whether the client is on this machine."""
    return is_path(address) or _is_loopback(address.rpartition(b":")[0])


@lru_cache  # Most clients come from a few hosts, and parsing an address is slow.
def _is_loopback(host: bytes) -> bool:
    with suppress(ValueError):
        return ip_address(host.strip(b"[]").decode("latin-1")).is_loopback
    return False
