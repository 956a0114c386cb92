"""Log each reason for a lasting failure once."""

from __future__ import annotations

import re
from typing import Final

_REASONS_MAX: Final = 100
_FIGURES: Final = re.compile(r"\d+")


class LoggedReasons:
    """The reasons logged so far. Those that differ only in their digits count as
    one."""

    def __init__(self) -> None:
        self._kinds: set[str] = set()

    def is_new(self, reason: str) -> bool:
        """Record the reason, and return whether the caller should log it."""
        kind = _FIGURES.sub("", reason)
        if kind in self._kinds or len(self._kinds) >= _REASONS_MAX:
            return False
        self._kinds.add(kind)
        return True

    def forget(self, reason: str) -> None:
        self._kinds.discard(_FIGURES.sub("", reason))

    def clear(self) -> bool:
        """Forget all reasons, as the failure is over. Returns whether there was any."""
        had_any = bool(self._kinds)
        self._kinds.clear()
        return had_any
