"""Refuse a question about a queue that may lie in a shard that is down."""

from __future__ import annotations

from collections.abc import Sequence

from felixresp.client.partitions import PARTITIONS_MAX, partition_keys
from felixresp.client.shards import Shard, ShardDown, down_text, lies_in

_NAMES = 8


def require_whole(name: bytes, keys: Sequence[bytes], down: Sequence[Shard]) -> None:
    """Raise ShardDown unless ``keys``, the streams found on the shards that are up, are
    the whole queue. Else a count would be too low, and a partial change would look
    complete."""
    # A name with a hash tag has no partitions.
    if down and not keys and (b"{" not in name or lies_in(down, name)):
        msg = f"{down_text(down)}, and the other shards do not have this queue"
        raise ShardDown(msg)

    found = [key[len(name) :].decode() for key in keys if key != name]
    if not (found and down):
        return

    # The number of partitions can only be inferred from the keys. The queue is whole if
    # exactly one number fits them, and that is the number of keys found.
    layouts = (partition_keys("", count) for count in range(2, PARTITIONS_MAX + 1))
    fitting = [
        len(layout)
        for layout in layouts
        if set(found) == {key for key in layout if not lies_in(down, key)}
    ]
    if fitting != [len(found)]:
        names = ", ".join(found[:_NAMES]) + (", ..." if len(found) > _NAMES else "")
        msg = (
            f"{down_text(down)}, and partitions of this queue may be missing; for one"
            f" of the others, add its suffix to the name: {names}"
        )
        raise ShardDown(msg)
