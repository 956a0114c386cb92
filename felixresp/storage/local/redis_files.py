"""Warn about Redis's data files in the data directory, which are not read."""

from __future__ import annotations

from pathlib import Path

_REDIS_FILES = ("dump.rdb", "appendonlydir", "appendonly.aof")


def describe_redis_files(directory: Path) -> str:
    """Return a log line naming Redis's files in the directory; empty if none."""
    found = [name for name in _REDIS_FILES if (directory / name).exists()]
    if not found:
        return ""
    return (
        f"{directory} has files of a Redis server ({', '.join(found)}), which felixresp"
        " does not read: to have their data here, copy it with a client from a running"
        " Redis"
    )
