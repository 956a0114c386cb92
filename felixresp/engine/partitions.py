"""What makes streams one queue: the name that they share, and its state."""

from __future__ import annotations

_RETRYING_MIN = 10


def queue_of(key: bytes) -> bytes:
    """``mail`` for the partition ``mail:{3}``. Any other key is a queue of its own."""
    if not key.endswith(b"}"):
        return key
    name, _, tag = key[:-1].partition(b":{")
    return name if name and tag.isdigit() and b"{" not in name else key


def many_fail(retrying: int, dead_letters: int, finished_rate: float) -> bool:
    """Whether so many of a queue's jobs are retrying that this is its state, rather
    than active or with new dead letters. A busy queue always has a few."""
    return retrying >= _RETRYING_MIN and retrying > max(finished_rate, dead_letters)
