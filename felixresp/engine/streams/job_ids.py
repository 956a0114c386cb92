"""Rule out the nodes that lack a job ID, without loading them again.

The first search that reads a sealed node leaves a short hash of each job ID on it. The
hashes outlast an eviction, and are never stored.
"""

from __future__ import annotations

import re
from binascii import crc32
from typing import Final

from felixresp.engine.errors import NotResident
from felixresp.engine.streams.cache import evicted_nodes
from felixresp.engine.streams.nodes import ID_HASH_BYTES, Node
from felixresp.engine.streams.stream import Stream

# An ID is hashed up to its first carriage return, and up to this length.
_ID_BYTES_MAX: Final = 200
# This matches each field ``id``. A value that looks like one only adds a needless hash.
_ID_FIELD: Final = re.compile(
    rb"\$2\r\nid\r(?=\n\$\d+\r\n([^\r]{0,%d}))" % _ID_BYTES_MAX
)
READ_NODES: Final = 16  # Evicted nodes are loaded this many at a time.
_READ_BYTES_MAX: Final = 256 * 1024


def id_hash(job_id: bytes) -> bytes:
    return crc32(job_id[:_ID_BYTES_MAX].partition(b"\r")[0]).to_bytes(ID_HASH_BYTES)


def lacks_id(node: Node, sought_hash: bytes) -> bool:
    """Tell whether the node has hashes, and they rule out the ID."""
    return node.id_hashes is not None and node.id_hashes.find(sought_hash) < 0


def count_lacking(nodes: list[Node], sought_hash: bytes) -> int:
    """Return how many of the leading nodes are ruled out."""
    for count, node in enumerate(nodes):
        if not lacks_id(node, sought_hash):
            return count
    return len(nodes)


def hash_ids(stream: Stream, node: Node) -> None:
    """Give a sealed node in memory its hashes, unless it has them."""
    if node.id_hashes is not None or node.payload is None:
        return
    node.id_hashes = b"".join([id_hash(one) for one in _ID_FIELD.findall(node.payload)])
    stream.has_id_hashes = True
    stream.ledger.resized[stream] = None


def require_first(stream: Stream, nodes: list[Node]) -> None:
    """Raise NotResident if the first node is evicted. The error also names later nodes
    without hashes, since the search will need those next."""
    if not nodes[0].resident:
        unread = [nodes[0], *[node for node in nodes[1:] if node.id_hashes is None]]
        raise NotResident(stream, evicted_nodes(unread, 2**62, _READ_BYTES_MAX))
