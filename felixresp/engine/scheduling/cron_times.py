"""The times at which a cron line matches, in a time zone."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, tzinfo
from typing import Final

from cronsim import CronSim, CronSimError

from felixresp.engine.scheduling.cron_lines import BadCronLine, plain_words

_LINE_BYTES_MAX: Final = 256
_YEARS_MAX: Final = 50  # As in cronsim: a line without a match by then has none.


def has_seconds(line: bytes) -> bool:
    return len(line.split()) == 6


def next_time(line: bytes, zone: tzinfo, after_ms: int) -> int:
    """Return the line's first time after ``after_ms``. Raises BadCronLine."""
    if len(line) > _LINE_BYTES_MAX:
        msg = f"over {_LINE_BYTES_MAX} bytes"
        raise BadCronLine(msg)
    # XCRON SET refuses such a line, but RESTORE may bring one.
    if zone is not UTC and has_seconds(line):
        msg = "seconds are for UTC only"
        raise BadCronLine(msg)

    # cronsim could take characters outside printable ASCII for separators or digits.
    words = [word.decode("latin-1") for word in line.split()]
    if not all(word.isascii() and word.isprintable() for word in words):
        msg = "not printable ASCII"
        raise BadCronLine(msg)

    try:
        found_s = _next_time_s(plain_words(words), zone, after_ms // 1000)
    except CronSimError as error:
        raise BadCronLine(str(error).lower()) from None
    except OverflowError, ValueError:  # Beyond the year 9999.
        found_s = None
    if found_s is None:
        msg = "it never matches"
        raise BadCronLine(msg)
    return found_s * 1000


def last_time(line: bytes, zone: tzinfo, first_ms: int, until_ms: int) -> int:
    """Return the line's last time up to ``until_ms``, given that ``first_ms`` is one of
    its times. Raises BadCronLine."""
    # Bisect, because a line with seconds has 86,400 times a day.
    last_ms = first_ms
    while until_ms - last_ms >= 1000:
        middle_ms = (last_ms + until_ms) // 2
        if (found_ms := next_time(line, zone, middle_ms)) <= until_ms:
            last_ms = found_ms
        else:
            until_ms = middle_ms
    return last_ms


def _next_time_s(words: list[str], zone: tzinfo, after_s: int) -> int | None:
    line, now = " ".join(words), datetime.fromtimestamp(after_s, zone)
    if zone is UTC or not any(word.startswith("*") for word in words[:2]):
        # If ``now`` is in an hour that daylight saving time repeats, cronsim may first
        # yield times in the past, which must be skipped.
        return _first_after(CronSim(line, now), after_s)

    # The minute or the hour begins with *, so the line follows real time through clock
    # changes. Given a zone, cronsim misses times or loops forever if such a change is
    # not on the hour. So let it match plain local times, and apply the zone here.
    local = now.replace(tzinfo=None)
    found = [_first_after(_matches(line, local, zone, fold=0), after_s)]

    # If ``now`` is in a period that a clock change repeats, also search the second pass
    # through that period.
    repeated = now.replace(fold=1).astimezone(UTC) - now.replace(fold=0).astimezone(UTC)
    if repeated:
        start = local if now.fold else local - repeated
        found.append(_first_after(_matches(line, start, zone, fold=1), after_s))
    return min((time_s for time_s in found if time_s is not None), default=None)


def _matches(
    line: str, start: datetime, zone: tzinfo, *, fold: int
) -> Iterator[datetime]:
    """Yield the line's matches after ``start``, except local times that a clock change
    skips. ``fold`` says which occurrence of a repeated local time is meant."""
    for local in CronSim(line, start):
        if local.year > start.year + _YEARS_MAX:
            return
        time = local.replace(tzinfo=zone, fold=fold)
        if time.astimezone(UTC).astimezone(zone).replace(tzinfo=None) == local:
            yield time


def _first_after(times: Iterator[datetime], after_s: int) -> int | None:
    seconds = (int(time.timestamp()) for time in times)
    return next((time_s for time_s in seconds if time_s > after_s), None)
