"""Load an evicted node from its record in the table ``payloads``.

Large entries have one node each, so this runs for each job of a backlog. That is why it
is compiled, unlike image.py.
"""

from __future__ import annotations

from felixresp.engine.evictable import Evictable
from felixresp.engine.streams.cache import NodeCache
from felixresp.storage.base import Unreadable
from felixresp.storage.formats import records


def load_node(
    place: str,
    key: bytes,
    data: bytes | memoryview | None,
    node: Evictable,
    cache: NodeCache,
) -> None:
    """Load a node's payload and index. Raises Unreadable, LaterRelease."""
    try:
        if data is None or not records.checksum_ok(key, data):
            raise ValueError
        if not records.is_known(data[0]):
            records.require_known(data[0], records.place_of(place, key))
        payload, index = records.decode_payload(node, data)
    except ValueError:
        raise Unreadable(records.describe_damage(place, key), node) from None
    cache.load(node, payload, index)
