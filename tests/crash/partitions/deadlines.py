"""The run's timeouts and deadlines. They catch what never ends, and measure nothing."""

from __future__ import annotations

import time
from collections.abc import Callable

from felixresp.config import Settings
from tests.crash.faults.cluster import overload
from tests.crash.load import Broken

CONNECT_TIMEOUT_S, REPLY_TIMEOUT_S = 1.0, 5.0  # Of the clients.
LEASE_S = Settings().primary_lease_ms / 1000
_UNREADY_S = 10.0  # Until `ping --ready` fails on a server that is cut off.
# The longest time without service for a client that uses one name. It is twice the sum
# of a failover, the wait for a server to refuse, and the timeouts of one last attempt.
GAP_MAX_S = 2 * (LEASE_S + _UNREADY_S + REPLY_TIMEOUT_S + 2 * CONNECT_TIMEOUT_S)
SETTLE_S = 2 * GAP_MAX_S  # Processes start meanwhile.
_POLL_S = 0.1


def stretched(seconds: float) -> float:
    """Longer on an overloaded machine."""
    return seconds * max(1, overload())


def wait[T](what: str, condition: Callable[[], T]) -> T:
    """The first true result. Raises Broken."""
    began_s = time.monotonic()
    while not (result := condition()):
        if (waited_s := time.monotonic() - began_s) > stretched(SETTLE_S):
            msg = f"waited {waited_s:.0f} s for {what}"
            raise Broken(msg)
        time.sleep(_POLL_S)
    return result
