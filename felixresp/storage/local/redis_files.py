"""Files in the data directory that felixresp did not write."""

from __future__ import annotations

from pathlib import Path

_OF_REDIS = ("dump.rdb", "appendonlydir", "appendonly.aof")


def describe_redis_files(directory: Path) -> str:
    """A line for the operator, who may miss what they hold; empty without any."""
    found = [name for name in _OF_REDIS if (directory / name).exists()]
    if not found:
        return ""
    return (
        f"{directory} has files of a Redis server ({', '.join(found)}), which felixresp"
        " does not read: to have their data here, copy it with a client from a running"
        " Redis"
    )
