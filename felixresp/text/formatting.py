"""Format numbers, rates, durations and times for people."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

_SHORT_FROM = 10_000_000
_UNITS = ((86_400, "d"), (3600, "h"), (60, "min"), (1, "s"))
_LATEST_S = 253_402_300_799  # The end of the year 9999.
_TIME, _DAY = "%H:%M:%S", "%Y-%m-%d"


def number(count: int) -> str:
    """Format as ``48,210``, and from 10 million on as ``12.3 M``."""
    if abs(count) >= _SHORT_FROM:
        return f"{count / 1_000_000:,.1f} M"
    return f"{count:,}"


def counted(count: int, singular: str, plural: str = "") -> str:
    """Format as ``1 entry`` or ``48,210 entries``. The default plural adds an s."""
    noun = singular if count == 1 else plural or f"{singular}s"
    return f"{number(count)} {noun}"


def rate(per_second: float) -> str:
    """Round to two digits below 10, as ``0.98``, and else to a whole number."""
    if 0 < per_second < 10:
        return f"{round(per_second, 2):.2g}" if per_second >= 0.01 else "<0.01"
    return number(round(per_second))


def age(ms: int, units: int = 2) -> str:
    """Format a duration in its largest units, as ``14 min 22 s``, omitting zeros."""
    rest_s = max(0, ms) // 1000
    parts: list[tuple[int, str]] = []
    for seconds, name in _UNITS:
        count, rest_s = divmod(rest_s, seconds)
        if count or parts:
            parts.append((count, name))
    texts = [f"{count} {name}" for count, name in parts[:units] if count]
    return " ".join(texts) or "0 s"


def timestamp(ms: int, now_ms: int) -> str:
    """Format a time in UTC, without the date if it is today."""
    then, now = _utc(ms), _utc(now_ms)
    if then.date() == now.date():
        return then.strftime(_TIME)
    return then.strftime(f"{_DAY} {_TIME}")


def to_minute(ms: int, now_ms: int) -> str:
    """Format a time like ``timestamp``, without its seconds."""
    return timestamp(ms, now_ms)[:-3]


def _utc(ms: int) -> datetime:
    """Convert to a datetime, clamped to the range that it supports."""
    seconds = min(max(0, ms // 1000), _LATEST_S)
    # On Windows, fromtimestamp ends with the year 3000.
    return datetime(1970, 1, 1, tzinfo=UTC) + timedelta(seconds=seconds)


def due(ms: int, now_ms: int) -> str:
    """Format a time to come, as ``14:30:00, in 2 h 5 min``."""
    wait = f", in {age(ms - now_ms)}" if ms >= now_ms + 1000 else ""
    return f"{timestamp(ms, now_ms)}{wait}"


def period(ms: int) -> str:
    """Format a configured duration exactly, as ``90 s`` or ``250 ms``."""
    for seconds, name in _UNITS:
        if ms and not ms % (seconds * 1000):
            return f"{ms // (seconds * 1000):,} {name}"
    return f"{ms:,} ms"
