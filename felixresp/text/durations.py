"""Read the durations that people type, such as 15m."""

from __future__ import annotations

import re

_UNITS_MS = {"s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_DURATION = re.compile(r"(\d{1,9})([smhd])")
_PAUSE_MAX_MS = 10_000 * 86_400_000  # 10,000 days, a little below the server's limit.


def duration_ms(text: str) -> int | None:
    """Return None if the text is no duration."""
    found = _DURATION.fullmatch(text)
    return int(found[1]) * _UNITS_MS[found[2]] if found else None


def pause_ms(text: str) -> int:
    """Read how long a key is to be paused. Raises ValueError with what to type."""
    for_ms = duration_ms(text)
    if not for_ms or for_ms > _PAUSE_MAX_MS:
        msg = "give a duration from 1s to 10000d, such as 30s, 10m or 2h"
        raise ValueError(msg)
    return for_ms
