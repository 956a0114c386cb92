"""The name that the streams of a partitioned queue share."""

from __future__ import annotations


def queue_of(key: bytes) -> bytes:
    """``mail`` for the partition ``mail:{3}``. Any other key is a queue of its own."""
    if not key.endswith(b"}"):
        return key
    name, _, tag = key[:-1].partition(b":{")
    return name if name and tag.isdigit() and b"{" not in name else key
