"""Rate limit on failed sign-ins, per client address."""

from __future__ import annotations

from collections.abc import Callable
from ipaddress import IPv4Address, IPv6Address, ip_address

from felixresp.clock import seconds
from felixresp.tools.web.access.lru import LRUCache

TRIES = 10  # Wrong passwords allowed per address within TRIES_S.
TRIES_S = 600
_ADDRESSES_MAX = 10_000
_PREFIX_BITS = 64  # An IPv6 client controls its whole /64.


class LoginRateLimiter:
    def __init__(self, clock: Callable[[], float] = seconds) -> None:
        self._clock = clock
        self._failures: LRUCache[list[float]] = LRUCache(_ADDRESSES_MAX)

    def wait_s(self, address: str) -> float:
        """Return the seconds until the address may try again."""
        times = self._recent(_network(address))
        return times[0] + TRIES_S - self._clock() if len(times) >= TRIES else 0

    def begin(self, address: str) -> Callable[[], None]:
        """Count an attempt as failed, and return a function that undoes that. Counting
        first keeps concurrent attempts from bypassing the limit."""
        network, now = _network(address), self._clock()
        times = self._recent(network)
        times.append(now)
        self._failures.keep(network, times)
        return lambda: times.remove(now)

    def _recent(self, network: str) -> list[float]:
        times, since = self._failures.get(network, []), self._clock() - TRIES_S
        times[:] = [time for time in times if time > since]
        return times


def _network(address: str) -> str:
    """Return the rate limit's key. Ports, which some proxies append, are ignored. All
    unparsable addresses share one key."""
    host = address.rpartition(":")[0].strip("[]")
    found = _ip(address) or _ip(host)
    if isinstance(found, IPv6Address):
        if found.ipv4_mapped:
            return str(found.ipv4_mapped)
        return f"{int(found) >> _PREFIX_BITS:x}"
    return str(found or "")


def _ip(text: str) -> IPv4Address | IPv6Address | None:
    try:
        return ip_address(text)
    except ValueError:
        return None
