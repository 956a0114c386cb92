"""How long a backup of two shards pauses writes.

Each round changes every key and begins a checkpoint, and changes them all again just
before the pause. The time is from sending PAUSE until both shards have taken a write.
"""

from __future__ import annotations

import statistics
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

from felixresp.cli.backup_download import Source, ask_together, chunks
from felixresp.cli.shards import snapshots
from felixresp.tools.queries.connection import Client
from tests.shards.nodes import Node, key_in

_TAGS = [f"{{{key_in(shard, 2)}}}" for shard in (0, 1)]
_BATCH = 500


def measure(sizes: Sequence[int], rounds: int, store: str | None) -> Iterator[str]:
    """Lines to print, as they become known."""
    yield "| changed keys of 100 bytes | pause in ms: median | worst |"
    yield "|---|---|---|"
    with tempfile.TemporaryDirectory() as name, Node(Path(name), 2, store) as node:
        for keys in sorted(sizes):
            took = [_pause_ms(node.url, keys) for _ in range(rounds)]
            yield f"| {keys:,} | {statistics.median(took):.0f} | {max(took):.0f} |"


def _pause_ms(url: str, keys: int) -> float:
    with ExitStack() as stack:
        client = Client(url)
        stack.callback(client.close)
        ports = snapshots.shard_ports(client)
        _change(client, keys)
        sources = snapshots.start_all(client, ports, stack)
        _change(client, keys, sources)
        snapshots._prepare(sources)
        began_s = time.monotonic()
        ask_together(sources, "PAUSE")
        assert set(ask_together(sources, "RESUME").values()) == {1}
        client.ask_all(("INCR", tag) for tag in _TAGS)
        took_s = time.monotonic() - began_s
        assert sum(len(chunk) for _, chunk in chunks(sources)) > 100 * keys
    return took_s * 1000


def _change(client: Client, keys: int, held: Sequence[Source] = ()) -> None:
    for first in range(0, keys, _BATCH):
        ask_together(held, "PREPARE")
        tag = _TAGS[first // _BATCH % 2]
        pairs = ((f"{tag}{first + n}", "v" * 100) for n in range(_BATCH))
        client.ask("MSET", *(word for pair in pairs for word in pair))
