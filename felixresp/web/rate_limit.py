"""How often somebody may try a password."""

from __future__ import annotations

from collections.abc import Callable
from ipaddress import IPv4Address, IPv6Address, ip_address

from felixresp.clock import seconds
from felixresp.web.lru import LRUCache

TRIES = 10  # So many wrong passwords are taken from one address in TRIES_S.
TRIES_S = 600
_ADDRESSES_MAX = 10_000
_PREFIX_BITS = 64  # Who has one address of IPv6 has all that begin with these bits.


class LoginRateLimiter:
    def __init__(self, clock: Callable[[], float] = seconds) -> None:
        self._clock = clock
        self._wrong: LRUCache[list[float]] = LRUCache(_ADDRESSES_MAX)

    def wait_s(self, address: str) -> float:
        """Until the next one is taken."""
        times = self._recent(_network(address))
        return times[0] + TRIES_S - self._clock() if len(times) >= TRIES else 0

    def begin(self, address: str) -> Callable[[], None]:
        """Counts as wrong until it was right: call then what this returns. So it does
        not help to try many at once."""
        house, now = _network(address), self._clock()
        times = self._recent(house)
        times.append(now)
        self._wrong.keep(house, times)
        return lambda: times.remove(now)

    def _recent(self, house: str) -> list[float]:
        times, since = self._wrong.get(house, []), self._clock() - TRIES_S
        times[:] = [time for time in times if time > since]
        return times


def _network(address: str) -> str:
    """Some proxies name the port too, which is another one each time. Whoever has no
    address is in one house with all others like that."""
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
