"""The ports that clients come to, and what is spoken at each.

Clients of Redis Cluster and of Redis Sentinel have ports of their own: others would
take a plain server for one of these, by its answers to a few commands.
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
    """A setting of 0 is no port."""
    if port and port == settings.redirect_port:
        return PortKind.CLUSTER
    return (
        PortKind.SENTINEL if port and port == settings.sentinel_port else PortKind.PLAIN
    )


def own_host(settings: Settings, reached: bytes) -> bytes:
    """Where clients find this server: its own end of a connection tells, unless it is
    set."""
    return settings.announce_ip.encode() or reached.rpartition(b":")[0].strip(b"[]")


def speaks_tls(settings: Settings, port: int) -> bool:
    """With a ``tls-port`` all do but the plain one, and Unix sockets (port 0)."""
    return settings.tls_port > 0 and port not in (0, settings.port)


def port_in(name: object) -> int:
    """Of a socket's name."""
    return int(name[1]) if isinstance(name, tuple) else 0


def is_path(address: bytes) -> bool:
    """Who comes by a Unix socket has its path for an address."""
    return address.startswith(b"/")


def is_local(address: bytes) -> bool:
    """The client is on this machine."""
    return is_path(address) or _is_loopback(address.rpartition(b":")[0])


@lru_cache  # Most clients come from few machines, and to read an address takes long.
def _is_loopback(host: bytes) -> bool:
    with suppress(ValueError):
        return ip_address(host.strip(b"[]").decode("latin-1")).is_loopback
    return False
