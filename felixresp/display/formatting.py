"""How figures and times are written for people, on a page or in a terminal."""

from __future__ import annotations

from datetime import UTC, datetime

_SHORT_FROM = 10_000_000
_UNITS = ((86_400, "d"), (3600, "h"), (60, "min"), (1, "s"))
_LATEST_S = 253_402_300_799  # The year 9999 ends.
_TIME, _DAY = "%H:%M:%S", "%Y-%m-%d"


def number(count: int) -> str:
    """As ``48,210``, and from 10 million on as ``12.3 M``."""
    if abs(count) >= _SHORT_FROM:
        return f"{count / 1_000_000:,.1f} M"
    return f"{count:,}"


def counted(count: int, one: str, many: str = "") -> str:
    """As ``1 entry`` and ``48,210 entries``; without ``many`` it gets an s."""
    return f"{number(count)} {one if count == 1 else many or f'{one}s'}"


def rate(a_second: float) -> str:
    """Whole, and ``<1`` where there is some."""
    if 0 < a_second < 1:
        return "<1"
    return number(round(a_second))


def age(ms: int, units: int = 2) -> str:
    """In the largest units, as ``14 min 22 s``; one that is 0 is left out."""
    left = max(0, ms) // 1000
    parts: list[tuple[int, str]] = []
    for seconds, name in _UNITS:
        count, left = divmod(left, seconds)
        if count or parts:
            parts.append((count, name))
    shown = [f"{count} {name}" for count, name in parts[:units] if count]
    return " ".join(shown) or "0 s"


def moment(ms: int, now_ms: int) -> str:
    """In UTC; of today it is the time alone."""
    then, now = _utc(ms), _utc(now_ms)
    if then.date() == now.date():
        return then.strftime(_TIME)
    return then.strftime(f"{_DAY} {_TIME}")


def _utc(ms: int) -> datetime:
    """What no date can be is the nearest one that can."""
    return datetime.fromtimestamp(min(max(0, ms // 1000), _LATEST_S), UTC)
