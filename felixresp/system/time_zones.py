"""Time zones by their IANA names."""

from __future__ import annotations

from datetime import UTC, tzinfo
from functools import cache
from importlib.resources import files
from zoneinfo import ZoneInfo

UTC_NAME = b"UTC"


def find_zone(name: bytes) -> tzinfo | None:
    """Return the zone, or None. ZoneInfo opens a name as a path, so only the names that
    tzdata lists are accepted."""
    if name == UTC_NAME:
        return UTC
    return _load(name) if name in _names() else None


@cache
def _names() -> frozenset[bytes]:
    # zoneinfo.available_timezones() opens every zone's file, which stalls all clients.
    return frozenset(files("tzdata").joinpath("zones").read_bytes().split())


@cache
def _load(name: bytes) -> tzinfo:
    return ZoneInfo(name.decode())
