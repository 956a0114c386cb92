"""The streams of a partitioned queue, spread evenly over the hash slots."""

from __future__ import annotations

from binascii import crc32
from functools import cache
from itertools import count

from felixresp.slots import SLOT_COUNT, hash_slot

PARTITIONS_MAX = 256


def partition_keys(name: str, partitions: int) -> list[str]:
    """Name the streams of a partitioned queue.

    Args:
        name: The queue's name.
        partitions: The number of partitions, from 1 to 256.

    Returns:
        The streams' keys. The numbers in them are not consecutive, but chosen to spread
        the keys evenly over the hash slots. A single partition is ``name`` itself.

    Raises:
        ValueError: ``partitions`` is out of range, or it is above 1 and the name
            contains ``{``.

    Examples:
        ```pycon
        >>> from felixresp.worker import partition_keys
        >>> partition_keys("mail", 2)
        ['mail:{2}', 'mail:{0}']
        ```
    """
    if not 1 <= partitions <= PARTITIONS_MAX:
        msg = f"partitions is {partitions}: pass 1 to {PARTITIONS_MAX}"
        raise ValueError(msg)
    if partitions == 1:
        return [name]
    if "{" in name:
        msg = f"{name} has a brace, which would decide the slot of every partition"
        raise ValueError(msg)
    return [f"{name}:{{{tag}}}" for tag in _tags(partitions)]


def partition_for(name: str, partitions: int, key: str) -> str:
    """Choose the partition for a key, so that the key's jobs stay in order.

    Args:
        name: The queue's name.
        partitions: The number of partitions, from 1 to 256.
        key: What the jobs have in common, such as a user or a tenant.

    Returns:
        One of the streams of ``partition_keys``, always the same for this key.

    Raises:
        ValueError: ``partition_keys`` refuses the name or the number.
    """
    checksum = crc32(key.encode("utf-8", "surrogateescape"))
    return partition_keys(name, partitions)[checksum % partitions]


@cache
def _tags(partitions: int) -> list[int]:
    """Find the lowest number that hashes into each partition's range of slots."""
    tags: dict[int, int] = {}
    numbers = count()
    while len(tags) < partitions:
        tag = next(numbers)
        slot = hash_slot(b"%d" % tag)
        tags.setdefault(slot * partitions // SLOT_COUNT, tag)
    return [tags[part] for part in range(partitions)]
