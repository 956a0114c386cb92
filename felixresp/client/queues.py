"""The streams that a queue's name stands for: its own and its partitions."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from felixresp.client.overview import Stream, exactly, read_overview
from felixresp.engine.partitions import queue_of

STREAMS_MAX = 1024  # Four times the partitions that a queue can have at once.


def stream_requests(name: bytes) -> list[tuple[str | bytes | int, ...]]:
    """A partition's own key stands for that partition alone."""
    patterns = [exactly(name)]
    if b"{" not in name:
        patterns.append(exactly(name) + b":{[0-9]*}")
    count = STREAMS_MAX + 1
    return [("XOVERVIEW", "MATCH", each, "COUNT", count) for each in patterns]


def read_streams(name: bytes, replies: Iterable[Any]) -> tuple[list[Stream], int]:
    """The queue's streams by key, and the server's time. Raises ValueError."""
    overviews = [read_overview(reply) for reply in replies]
    rows = [row for overview in overviews for row in overview.rows]
    streams = [row for row in rows if name in (row.key, queue_of(row.key))]
    if len(streams) > STREAMS_MAX:
        msg = f"the queue has more than {STREAMS_MAX:,} partitions: name one of them"
        raise ValueError(msg)
    return sorted(streams, key=lambda row: (len(row.key), row.key)), overviews[-1].now
