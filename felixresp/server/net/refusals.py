"""Log that clients are turned away, without a line for each of them."""

from __future__ import annotations

from typing import Final

from felixresp.clock import seconds
from felixresp.log import log_line

_INTERVAL_S: Final = 60.0


class RefusalLog:
    """At most one line a minute for each cause."""

    def __init__(self) -> None:
        self._quiet_until_s: dict[str, float] = {}

    def too_many(self, connected: int) -> None:
        if self._is_due("too many"):
            log_line(f"clients are refused: {connected} are connected")

    def no_password(self, address: bytes) -> None:
        if self._is_due("no password"):
            log_line(
                f"{address.decode()} is refused, as there is no password: pass"
                " --requirepass, or --protected-mode no"
            )

    def no_primary(self) -> None:
        if self._is_due("no primary"):
            log_line("clients are disconnected: no primary has answered in time")

    def _is_due(self, cause: str) -> bool:
        if seconds() < self._quiet_until_s.get(cause, 0.0):
            return False
        self._quiet_until_s[cause] = seconds() + _INTERVAL_S
        return True
