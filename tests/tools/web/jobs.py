"""Queues in the states that a test wants to see."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from redis import Redis

Name = bytes | str


def bury(
    redis: Redis,
    key: Name,
    group: Name,
    reasons: Sequence[bytes | str],
    fields: Mapping[bytes | str, bytes | str] | None = None,
) -> list[bytes]:
    """A dead letter for each reason; returns the IDs of their entries."""
    ask = redis.execute_command
    if not redis.exists(key) or group not in _groups(redis, key):
        ask("XGROUP", "CREATE", key, group, "0", "MKSTREAM")
    with redis.pipeline(transaction=False) as pipeline:
        for _ in reasons:
            pipeline.xadd(key, dict(fields or {"job": "resize"}))
        added = pipeline.execute()
        found = [row[0] for row in ask("XPOLL", key, group, "w1", "COUNT", 1000)]
        assert found == added
        for id_, reason in zip(found, reasons, strict=True):
            words = "FATAL", "IDS", 1, id_, "REASON", reason
            pipeline.execute_command("XNACK", key, group, *words)
        pipeline.execute()
    return found


def _groups(redis: Redis, key: Name) -> Sequence[Name]:
    names = [row["name"] for row in redis.xinfo_groups(key)]
    return [*names, *(name.decode("latin-1") for name in names)]


def is_connected(redis: Redis, user: str) -> bool:
    """Whether the user stays connected: the server notices a close a moment later."""
    return all(
        user in {one["user"] for one in redis.client_list()} for _ in range(1000)
    )
